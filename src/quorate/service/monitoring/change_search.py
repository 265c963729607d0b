"""Finds who changed a subtree, while a rewind applies the log (``quorate log find``).

Changes are taken from the tree's watch events, and from the audit trail where there is no event.
So a request that was refused, undone or answered from a stored reply is never reported.
"""

from collections.abc import Mapping
from typing import Any, Final

from quorate.objects.host import Host
from quorate.protocol.shards import ShardMap, is_within
from quorate.protocol.zookeeper import EventType
from quorate.service.monitoring.audit_trail import AuditingTree
from quorate.tree.access.acl import Acl, Identities
from quorate.tree.groups.ledger import Prepared
from quorate.tree.paths import ROOT, parent_of
from quorate.tree.state import State
from quorate.tree.store.table import DEFAULT_PACKING
from quorate.tree.watching.watch_events import NullWatches

PAUSE_MS: Final = 2_000
"""A longer pause ends a series."""
RETURN_MS: Final = 60_000
"""So long a delete may stall after the move that it has caused."""
NEWEST: Final = 20
LARGEST: Final = 10
"""So many series of each kind are kept: routine changes must not hide a large delete."""

DELETED: Final = "deleted"
CREATED: Final = "created"
MOVED: Final = "moved"
HARMFUL: Final = (DELETED, "changed", "acl")
"""The kinds that an import from a backup undoes."""
_KINDS: Final = {
    int(EventType.CREATED): CREATED,
    int(EventType.DELETED): DELETED,
    int(EventType.DATA_CHANGED): "changed",
}


class Series:
    """Changes of one kind by one session, without a pause.

    Attributes:
        number: rises with the order in which they began.
        path: the lowest one that has them all at or below it.
        session_id: 0 if the cluster made them.
        has_top: the last of them was of the searched path itself.
    """

    def __init__(
        self, number: int, kind: str, path: bytes, session_id: int, identities: Identities
    ) -> None:
        self.number = number
        self.kind = kind
        self.path = path
        self.session_id = session_id
        self.identities = identities
        self.count = self.first_index = self.last_index = self.first_ms = self.last_ms = 0
        self.has_top = False


class Findings:
    """Sums up the changes at and below ``top``.

    Attributes:
        total: the number of series, with those that were dropped.
        has_moves: some of the subtree has been in another group.
    """

    def __init__(self, top: bytes) -> None:
        self.top = top
        self.total = 0
        self.has_moves = False
        self._returned: list[bytes] = []
        self._returns: dict[bytes, tuple[int, int]] = {}  # index and date of the recent ones
        self._open: dict[tuple[str, int], Series] = {}  # the least recently changed is first
        self._ended: dict[str, list[Series]] = {}
        self._of_entry: list[tuple[str, bytes, int, Identities]] = []

    def add(self, kind: str, path: bytes, session_id: int, identities: Identities) -> None:
        """Note a change by the entry that is being applied."""
        if is_within(path, self.top):
            self._of_entry.append((kind, path, session_id, identities))

    def end_entry(self, index: int, date_ms: int) -> None:
        """That entry had this index and date."""
        while self._open:
            key = next(iter(self._open))
            if abs(date_ms - self._open[key].last_ms) <= PAUSE_MS:
                break
            self._end(self._open.pop(key))
        if self._returns or self._returned:
            self._date_returns(index, date_ms)
        for kind, path, session_id, identities in self._of_entry:
            series = self._open.pop((kind, session_id), None)
            if series is None:
                self.total += 1
                series = Series(self.total, kind, path, session_id, identities)
                series.first_index, series.first_ms = index, date_ms
            if kind == DELETED and path in self._returns:
                first = series.first_index, series.first_ms
                series.first_index, series.first_ms = min(first, self._returns.pop(path))
            self.has_moves |= kind == MOVED
            series.count += 1
            series.last_index, series.last_ms = index, date_ms
            while not is_within(path, series.path):
                series.path = parent_of(series.path)
            if path == self.top:  # so a search for one znode lists each of its changes
                series.has_top = True
                self._end(series)
            else:
                self._open[kind, session_id] = series
        self._of_entry.clear()

    def note_return(self, path: bytes) -> None:
        """The entry that is being applied has brought an empty path back from other groups.

        A recursive delete does that once it has emptied a placed or spread path. The row of that
        delete begins before the move, since no later map says that a part was elsewhere.
        """
        self._returned.append(path)

    def _date_returns(self, index: int, date_ms: int) -> None:
        returns = self._returns.items()
        self._returns = {path: it for path, it in returns if abs(date_ms - it[1]) <= RETURN_MS}
        self._returns |= dict.fromkeys(self._returned, (index, date_ms))
        self._returned.clear()

    def finish(self) -> list[Series]:
        """The series that were kept, oldest first."""
        while self._open:
            self._end(self._open.popitem()[1])
        return sorted([each for kept in self._ended.values() for each in kept], key=_number)

    def _end(self, series: Series) -> None:
        kept = self._ended.setdefault(series.kind, [])
        kept.append(series)
        if len(kept) > NEWEST + LARGEST:
            kept.sort(key=_number)
            kept.remove(min(kept[:-NEWEST], key=_count))


def evident_mistake(found: list[Series]) -> Series | None:
    """The series to undo, if only one can be meant. A wrong guess would bring back stale data.

    That is the only harmful one, or a delete of the searched path after all the others. One that
    overlaps with other work may have begun as routine. One that follows an unfinished delete by
    its session may be the rest of that, after a stall.
    """
    harmful = [each for each in found if each.kind in HARMFUL]
    if not harmful:
        return None
    last = harmful[-1]
    for each in found:
        overlaps = each.first_index <= last.last_index and each.last_index >= last.first_index
        if each is not last and overlaps and (each.kind == CREATED or each.kind in HARMFUL):
            return None
        is_unfinished = each.kind == DELETED and not each.has_top
        if each is not last and is_unfinished and each.session_id == last.session_id:
            return None
    return last if len(harmful) == 1 or (last.kind == DELETED and last.has_top) else None


def _number(series: Series) -> int:
    return series.number


def _count(series: Series) -> int:
    return series.count


class _AllEvents(NullWatches):
    """Watches the whole tree, and blames ``author``; a ``cause`` replaces the kind of event."""

    def __init__(self, findings: Findings) -> None:
        super().__init__()
        self.recursive[ROOT] = {}
        self.hears_all = True
        self.findings = findings
        self.author: tuple[int, Identities] = (0, ())
        self.cause = ""
        self._state: State | None = None
        self._owners: dict[bytes, int] = {}  # of ephemeral znodes, which are gone at their events

    def follow(self, state: State) -> None:
        """Begin with this state, once its base is loaded."""
        if state is not self._state:
            self._state = state
            sessions = state.sessions.values()
            self._owners = {path: it.session_id for it in sessions for path in it.ephemerals}

    def fire(
        self,
        table: Mapping[bytes, Any],  # noqa: ARG002 - only one is watched
        event_type: int,
        path: bytes,
        zxid: int,  # noqa: ARG002 - the signature of an ``EventSink``
        acl: Acl,  # noqa: ARG002 - likewise
    ) -> None:
        if event_type in _KINDS:
            kind = _KINDS[event_type]
            if kind == CREATED and self._state is not None:
                znode = self._state.znodes.shown(path)
                if znode is not None and znode.ephemeral_owner > 0:
                    self._owners[path] = znode.ephemeral_owner
            elif kind == DELETED and self._owners.pop(path, -1) == self.author[0]:
                kind = "released"
            self.findings.add(self.cause or kind, path, self.author[0], self.author[1])


class SearchedTree(AuditingTree):
    """A tree that tells ``findings`` of its changes, and of who made them."""

    __slots__ = ("_events", "_shards")

    def __init__(self, host: Host, findings: Findings) -> None:
        events = _AllEvents(findings)
        super().__init__(
            events, exists_needs_read=True, host=host, packing=DEFAULT_PACKING, with_data=False
        )
        self._events = events
        self._shards: ShardMap | None = None  # as before the present request

    def apply_frames(
        self,
        session_id: int,
        owner: tuple[int, int, int],
        frames: bytes,
        time_ms: int,
        out: list[bytes] | None,
    ) -> tuple[int, bytes] | None:
        """Apply them one by one, since a ``finish`` among them has another author."""
        at = 0
        blocked: tuple[int, bytes] | None = None
        while at < len(frames) and blocked is None:
            stop = at + 4 + int.from_bytes(frames[at : at + 4], "big")
            self._blame(session_id, "")
            blocked = super().apply_frames(session_id, owner, frames[at:stop], time_ms, out)
            if blocked is None:
                at = stop
        self._blame(0, "")
        return None if blocked is None else (at, blocked[1])

    def expire_session(self, session_id: int) -> bool:
        """Report its ephemeral znodes as expired."""
        self._blame(session_id, "expired")
        has_ended = super().expire_session(session_id)
        self._blame(0, "")
        return has_ended

    def reap(self, path: bytes, time_ms: int) -> bool:
        """Report the znode as reaped."""
        self._blame(0, "reaped")
        is_reaped = super().reap(path, time_ms)
        self._blame(0, "")
        return is_reaped

    def _blame(self, session_id: int, cause: str) -> None:
        session = self.sessions.get(session_id)
        self._events.author = (session_id, () if session is None else session.identities)
        self._events.cause = cause
        self._events.follow(self.state)
        self._shards = None if self.state.group is None else self.state.group.shards

    def _has_returned_empty(self, path: bytes) -> bool:
        group, znode = self.state.group, self.state.znodes.shown(path)
        if group is None or self._shards is None or znode is None or znode.children:
            return False
        before, after = self._shards.groups_within(path), group.shards.groups_within(path)
        return before != after == [group.number]

    def _finished_by(self, body: bytes) -> Prepared | None:
        prepared = super()._finished_by(body)
        if prepared is not None:
            self._events.author = (prepared.session_id, prepared.identities)
        return prepared

    def _note(
        self,
        changes: list[tuple[str, bytes, bytes]],
        date_ms: int,  # noqa: ARG002 - ``end_entry`` has it
        session_id: int,
        identities: Identities,
    ) -> None:
        findings = self._events.findings
        for operation, path, _ in changes:
            if operation == "set_acl":
                findings.add("acl", path, session_id, identities)
            elif operation == "hand_over":
                moved = findings.top if is_within(findings.top, path) else path
                findings.add(MOVED, moved, session_id, identities)
                if self._has_returned_empty(path):
                    findings.note_return(path)
