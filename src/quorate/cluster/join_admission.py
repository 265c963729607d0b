"""At the leader: decides whether a node may join, reserves its id, and adds it.

``joining.py`` is the other side. The request is idempotent::

    {"ask": "join", "node_id": 4, "address": "HOST:PORT", "directory_id": "...", "incarnation": 1,
     "cluster_id": "...", "role": "voter", "dry_run": false, "level": 3}

A dry run for a new directory (incarnation 0) also returns its ``first_incarnation`` and
``files_id``, which must be equal on nodes that exchange snapshots. With ``"node_id": "auto"`` the
leader reserves a fresh id and returns it with them.

The engine cannot know which directory owns a node id (``node_ids.py``), so that is checked and
logged here. A node that joins at the address of a dead member replaces it (``seats.py``).
"""

from quorate.cluster.change_json import parse_change
from quorate.cluster.local_node import LocalNode
from quorate.cluster.member_changes import NOT_ESTABLISHED, MemberChanges, response
from quorate.cluster.node_ids import Claim, check_claim
from quorate.cluster.seats import ANY_ID, NO_ID, Seat, check_seat, fresh_id
from quorate.cluster.steps import Message, Signal, Task, log, poll, wait
from quorate.consensus.member_change import Change, NewMember
from quorate.errors import SettingsError
from quorate.events import REPLACING
from quorate.replication.controls import NoteIncarnation
from quorate.replication.incarnations import INCARNATION_MAX, era_of, first_incarnation

_NOTE_SECONDS = 5.0

_ANOTHER = "choose another --id"
_LOST = (
    "node id {node} belongs to a member with another data directory. If this is that node and its "
    "disk was lost or wiped: it must not come back under its old id, because it has forgotten "
    "what it promised; run `quorate cluster remove {node}`, then let it join with a new --id. If "
    "it is another node: " + _ANOTHER
)
_USED = (
    "node id {node} was used before, with another data directory; ids are never used twice, "
    "because others may remember what the old node promised: " + _ANOTHER
)
_CLOSED = (
    "node id {node} belongs to a member that was removed; ids are never used twice, because "
    "others may remember what the old node promised: start with an empty data directory and "
    + _ANOTHER
)


class JoinAdmission:
    """Handles requests to join, one at a time: two nodes may claim the same id."""

    def __init__(self, node: LocalNode, changes: MemberChanges) -> None:
        self._node = node
        self._changes = changes
        self._era = era_of(node.own.incarnation)
        self._files_id = node.identity().files_id.hex() or node.own.cluster_id
        self._idle = Signal()
        self._idle.set()

    def answer(self, request: Message) -> Task[Message]:
        """Handle a request to join.

        Raises:
            SettingsError: it is malformed.
        """
        cluster_id, is_dry_run = self._node.own.cluster_id, bool(request.get("dry_run"))
        if not is_dry_run and request.get("cluster_id") != cluster_id:
            return response(409, f"this is cluster {cluster_id[:8]}, not the node's")
        level = request.get("level")
        level_max, who = level if isinstance(level, int) else 0, f"node {request.get('node_id')}"
        if reason := self._node.replica.log_state.why_not_member(level_max, who):
            return response(409, reason)
        directory, incarnation = _directory(request.get("directory_id")), _incarnation(request)
        member = {key: request.get(key) for key in ("node_id", "address", "role")}
        wants_id = member["node_id"] == ANY_ID and not is_dry_run
        (new,) = parse_change({"add": [(member | {"node_id": NO_ID}) if wants_id else member]}).add
        if not self._node.leads():
            return response(503, NOT_ESTABLISHED)
        if is_dry_run:
            return self._dry_run(new, directory, incarnation) | self._absence(new.node_id)
        while not self._idle.is_set:
            yield from wait(self._idle)
        self._idle.clear()
        try:
            if wants_id:
                return (yield from self._reserve_id(new, directory))
            return (yield from self._admit(new, directory, incarnation))
        finally:
            self._idle.set()

    def _dry_run(self, new: NewMember, directory: bytes, incarnation: int) -> Message:
        if refusal := self._refusal(new, directory, incarnation):
            return refusal
        answer = response(200, f"node {new.node_id} may join")
        if not incarnation:
            answer["first_incarnation"] = first_incarnation(self._era, directory)
            answer["files_id"] = self._files_id
        return answer

    def _absence(self, node: int) -> Message:
        """``absent_at``: the index of the committed configuration, if that lacks the node."""
        membership = self._node.engine().membership
        if node in self._node.configuration().members or not membership.is_committed:
            return {}
        return {"absent_at": membership.index}

    def _reserve_id(self, new: NewMember, directory: bytes) -> Task[Message]:
        """Choose an id for a new directory, and log whose it is; that takes a quorum."""
        local, met = self._node, dict(self._node.identity().peers)
        members = local.configuration().members
        node = fresh_id(members, lambda node: local.is_id_used(node) or node in met)
        if refusal := self._refusal(new._replace(node_id=node), directory, 0):
            return refusal
        first = first_incarnation(self._era, directory)
        is_noted = yield from self._note(node, first - 1)
        if not is_noted or local.replica.incarnation_of(node) >= first:
            return response(503, f"the claim to node id {node} is not committed; ask again")
        answer = response(200, f"node id {node} is reserved")
        return {**answer, "node_id": node, "first_incarnation": first, "files_id": self._files_id}

    def _admit(self, new: NewMember, directory: bytes, incarnation: int) -> Task[Message]:
        """Log the owner of the node id, then add the node unless it is already a member."""
        node = new.node_id
        if refusal := self._refusal(new, directory, incarnation):
            return refusal
        if incarnation and not (yield from self._note(node, incarnation - 1)):
            return response(503, f"the claim to node id {node} is not committed yet; ask again")
        configuration = self._node.configuration()
        if node in configuration.members:
            return response(200, f"node {node} is a member ({configuration.role(node)})")
        if reason := self._why_not_its_id(new, directory, incarnation):  # removed meanwhile
            return response(409, reason, is_id_used=True)
        seat = self._seat(new)  # again: its holder may have come back meanwhile
        if seat.refusal:
            return response(409, seat.refusal, retry=True)
        answer = yield from self._changes.submit(Change(add=(new,), remove=seat.replaces))
        for old in seat.replaces if answer["code"] in (200, 202) else ():
            yield from log(REPLACING, new=node, old=old, address=new.address)
        return answer

    def _note(self, node: int, incarnation: int) -> Task[bool]:
        """Log that an incarnation was in use; False if that is not applied in time."""
        if node == self._node.own.node_id:
            return True  # its own batches record that
        row_of = self._node.replica.incarnation_of
        if row_of(node) < incarnation:
            self._node.control(NoteIncarnation(node, incarnation))
        return (yield from poll(lambda: row_of(node) >= incarnation, _NOTE_SECONDS))

    def _refusal(self, new: NewMember, directory: bytes, incarnation: int) -> Message | None:
        """The answer to a node that may not join; None if it may."""
        if reason := self._why_not_its_id(new, directory, incarnation):
            return response(409, reason, is_id_used=self._node.is_id_used(new.node_id))
        seat = self._seat(new)
        if seat.refusal:
            return response(409, seat.refusal, retry=seat.is_temporary)
        if new.node_id in self._node.configuration().members:
            return None
        reason = self._changes.why_unreachable(Change(add=(new,), remove=seat.replaces))
        return response(409, reason) if reason else None

    def _seat(self, new: NewMember) -> Seat:
        """Whom a joining node would replace, or why it may not."""
        local, own = self._node, self._node.own.node_id
        return check_seat(
            new,
            local.configuration(),
            {node: str(address) for node, address in local.member_addresses().items()},
            answering=[own, *(peer.node_id for peer in local.engine().peers if peer.is_active)],
            linked=[own, *(link.node_id for link in local.links.established())],
        )

    def _why_not_its_id(self, new: NewMember, directory: bytes, incarnation: int) -> str:
        """Why this directory may not have the node id, or nothing."""
        local, node, configuration = self._node, new.node_id, self._node.configuration()
        met = dict(local.identity().peers).get(node)
        if node == local.own.node_id:
            met = bytes.fromhex(local.own.directory_id)
        is_member, known = node in configuration.members, configuration.address(node)
        if is_member and known != new.address and met in (None, directory):
            return f"node id {node} belongs to the member at {known}: {_ANOTHER}"
        claim = check_claim(
            local.replica.incarnation_of(node),
            self._era,
            incarnation,
            is_known=None if met is None else met == directory,
            has_left=local.rows.has_left(node),
        )
        if claim is Claim.GRANTED:
            return ""
        if is_member:
            return _LOST.format(node=node)
        return (_USED if claim is Claim.USED else _CLOSED).format(node=node)


def _incarnation(request: Message) -> int:
    """The requester's incarnation: 0 for a new directory."""
    found = request.get("incarnation")
    if not isinstance(found, int) or isinstance(found, bool) or not 0 <= found <= INCARNATION_MAX:
        raise SettingsError("a malformed incarnation")
    return found


def _directory(text: object) -> bytes:
    try:
        found = bytes.fromhex(str(text))
    except ValueError:
        found = b""
    if len(found) != 16:
        raise SettingsError("a malformed directory id")
    return found
