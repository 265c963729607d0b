"""A running node as the membership tasks see it, with a scripted engine, log and links."""

from types import SimpleNamespace

from quorate.cluster.local_node import LocalNode
from quorate.cluster.members import Members
from quorate.cluster.node_ids import MemberRows
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import (
    ChangeMembership,
    ChangeOutcome,
    MembershipAnswer,
    TransferLeadership,
)
from quorate.protocol.peer import Hello
from quorate.replication.controls import NoteIncarnation
from quorate.replication.incarnations import era_of
from support.tasks import Script

OWN = Hello("c1", 1, "01" * 16, 1, 1, "a:1")
THREE = Configuration.of((1, 2, 3), addresses={1: "a:1", 2: "b:2", 3: "c:3"})


class ScriptedNode:
    """Node 1 leads, and node 3 is silent. It is its own replica, engine and link table."""

    def __init__(self, configuration=THREE, *, met=None, founders=None, own=OWN, files_id="c1"):
        self.now, self.leader, self.can_commit, self.level = configuration, 1, True, 0
        self.membership = SimpleNamespace(index=7, is_committed=True, in_progress="", standing="")
        self.peers = [SimpleNamespace(node_id=node, is_active=node != 3) for node in (2, 3)]
        self.outcomes = [ChangeOutcome.ACCEPTED]  # of each change
        self.rows = {}  # what the log knows of node ids
        self.linked = {}  # node id -> link
        self.controls, self.changes, self.tasks = [], [], []
        self.engine = self.log_state = self
        self.script = Script()
        peers = tuple((met or {}).items())
        self.local = LocalNode(
            own=own,
            identity=lambda: SimpleNamespace(
                peers=peers, files_id=bytes.fromhex(files_id), founding="joined"
            ),
            replica=self,
            control=self.control,
            can_commit=lambda: self.can_commit,
            status=dict,
            links=self,
            rows=MemberRows(era_of(own.incarnation), own.node_id, configuration),
            founders=founders or {},
            election_timeout_ms=1,
            start=self.tasks.append,
            audit=lambda _: None,
        )
        self.members = Members(self.local, {}, lambda _: None)

    def ask(self, request):
        """The answer to a request."""
        return self.script.run(self.members.requests.answer(request))

    def control(self, event):
        self.controls.append(event)
        match event:
            case NoteIncarnation(node, incarnation):
                self.note(node, incarnation)
            case TransferLeadership(to):
                self.leader = to or 2
            case ChangeMembership(token, change):
                self.changes.append(change)
                for index, outcome in enumerate(self.outcomes, 8):
                    self.members.answered(MembershipAnswer(token, outcome, index, "for a reason"))

    def note(self, node, incarnation):
        self.rows[node] = max(incarnation, self.incarnation_of(node))

    def incarnation_of(self, node):
        return self.rows.get(node, 0)

    def configuration(self):
        return self.now

    def statistics(self):
        return self

    def why_not_member(self, level_max, who):
        return "" if level_max >= self.level else f"{who} can apply {level_max} at most"

    def link(self, node, address, **more):
        """Establish a link."""
        self.linked[node] = SimpleNamespace(node_id=node, address=address, **more)

    def established(self):
        return list(self.linked.values())

    members_linked = established

    def address_of(self, node):
        return self.linked[node].address if node in self.linked else None

    def set_members(self, addresses):
        pass
