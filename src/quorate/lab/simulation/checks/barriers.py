"""Safety of barriers: compares what parties are told with what the tree has done to their znodes.

A znode can be counted and deleted within one turn of a node, so the checker does not sample the
tree. It hears of every change through a recursive watch, from whichever node applies it first. It
identifies a znode by a user in its ACL, so it shares no code with the recipe.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.client.core.recipes.parties import PartyCore
from quorate.errors import OutcomeUnknown, QuorateError
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.properties import safety
from quorate.protocol.extensions import OWN_SESSION_PREFIX
from quorate.protocol.handshake import PASSWORD_BYTES
from quorate.protocol.zookeeper import EventType, decode_event
from quorate.tree.sessions.sessions import Owner, Session
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches, Kind


@dataclass(slots=True, eq=False)
class Party:
    """One wait at a barrier.

    Attributes:
        user: is named in the ACL of its znodes; unique in the run.
        has_given_up: it began to withdraw before it knew that it had passed.
        counted_zxid: the transaction that let it pass; 0 if none has.
        is_answered: the call has returned, or raised ``failure``.
    """

    user: str
    process: ClientProcess
    core: PartyCore
    size: int
    has_given_up: bool = False
    counted_zxid: int = 0
    is_answered: bool = False
    failure: QuorateError | None = None

    def __str__(self) -> str:
        return f"{self.process.name} at {self.core.parent} ({self.core.stage.value})"


class Listener:
    """A ``Watcher`` without a connection."""

    def __init__(self, listen: Callable[[int, bytes, int], None]) -> None:
        password = OWN_SESSION_PREFIX.ljust(PASSWORD_BYTES)
        self.session = Session(1, password, 0, Owner(0, 0, 0), (("super", ""),))
        self._listen = listen

    def notify(self, frame: bytes) -> None:
        self._listen(*decode_event(frame))

    def refuse_watch(self) -> None:
        raise AssertionError("a node has refused its first watch")


class BarrierChecker:
    """Checks all barriers of a run.

    Attributes:
        parties: by user.
        znodes: the parties' znodes that exist, oldest first.
        is_replay: the nodes apply the log of a lost cluster, which may end in entries of no effect.
            Only the counting of a party that still waits is noted then.
        floor: zxids up to this one are of that cluster; a node that lags applies them later.
    """

    def __init__(self) -> None:
        self.parties: dict[str, Party] = {}
        self.znodes: dict[bytes, Party] = {}
        self.is_replay, self.floor = False, 0
        self._heard: set[tuple[int, bytes, int]] = set()
        self._groups: dict[int, list[Party]] = {}  # by zxid, until they are checked

    def listen_to(self, tree: Tree, watches: ClientWatches) -> None:
        """Follow the changes of one node's tree."""
        watches.arm(Kind.RECURSIVE, b"/", Listener(partial(self._on_change, tree)))

    def _on_change(self, tree: Tree, event_type: int, path: bytes, zxid: int) -> None:
        if (event_type, path, zxid) in self._heard:
            return
        if self.is_replay or 0 < zxid <= self.floor:
            if event_type == EventType.DATA_CHANGED and path in self.znodes:
                self.znodes[path].counted_zxid = zxid  # a recovery commits what was in flight
            return
        self._heard.add((event_type, path, zxid))
        if event_type == EventType.CREATED:
            znode = tree.znodes.get(path)
            user = znode.acl.entries[-1].id if znode and path.count(b"/") > 1 else ""
            if user in self.parties:
                self.znodes[path] = self.parties[user]
        elif event_type == EventType.DELETED:
            self.znodes.pop(path, None)
        elif path in self.znodes:
            self._groups.setdefault(zxid, []).append(self.znodes[path])

    def on_turn(self) -> None:
        """Check the groups that a node has let pass, before its replies leave."""
        groups, self._groups = self._groups, {}
        for zxid, group in groups.items():
            self.barriers_open_for_whole_groups(group)
            for party in group:
                party.counted_zxid = zxid
                self.parties_pass_all_or_none(party)

    # ---- properties ----------------------------------------------------------------------------

    @safety("documentation: locks")
    def barriers_open_for_whole_groups(self, group: list[Party]) -> str | None:
        """A barrier counts exactly its number of parties at a time, and none of them twice."""
        new = {party.user for party in group if not party.counted_zxid}
        if len(new) == len(group) == group[0].size:
            return None
        return (
            f"a barrier for {group[0].size} counted {len(new)} new of {', '.join(map(str, group))}"
        )

    @safety("documentation: locks")
    def parties_pass_all_or_none(self, party: Party) -> str | None:
        """A party that is counted passes or is told that it may have; no other party passes."""
        if not party.is_answered or isinstance(party.failure, OutcomeUnknown):
            return None
        if party.failure is None:
            return None if party.counted_zxid else f"{party} passed, but was not counted"
        return f"{party} was counted, but told {party.failure!r}" if party.counted_zxid else None
