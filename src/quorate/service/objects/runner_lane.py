"""A node's view of one of its runners: the copies that it has, and the work that it is given.

Invariant: a copy counts as known only if the runner surely has it, and in that very state.
"""

from typing import Any, Final, NamedTuple

from quorate.objects import work as w
from quorate.objects.active import ActiveClass
from quorate.objects.work import ClassRow, Moment, Opening, Work
from quorate.service.objects.parked_requests import Need
from quorate.tree.objects.outcomes import needs_conversion
from quorate.tree.objects.parked_calls import calls_to_try
from quorate.tree.objects.queries import Held, Query, row_of
from quorate.tree.objects.znodes import method_key, size_limit
from quorate.tree.state import State

ITEMS_MAX: Final = 2_000
WORK_BYTES_MAX: Final = 4 << 20
COPY_BYTES: Final = 200
"""What a copy counts besides its state."""
SETS: Final = b"set"
"""Stands for the method of every setData: those of one request must go to the same runner."""
TRIALS: Final = b"upgrade"
"""The same for conversions on trial: the object itself, with the old code, is not slow."""


class Known(NamedTuple):
    """A copy in a runner. Without a ``chain`` its state is unknown; see ``Held`` for that."""

    chain: list[bytes] | None
    changes: int
    version: int
    size_bytes: int


class Lane:
    """One runner.

    Attributes:
        flight: the work that it is doing.
        failures: how often in a row it has ended outside any request.
        resume_ms: it gets no work before this time.
        works: how many it has been given.
        suspect: that of its last work.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.flight: Flight | None = None
        self.failures = self.resume_ms = self.works = self.suspect = self._size_bytes = 0
        self.known: dict[tuple[bytes, bool], Known] = {}  # the least recently used first

    def remember(self, slot: tuple[bytes, bool], known: Known) -> None:
        """Note what the runner has of an object, for commands or for queries."""
        self.forget(slot)
        self.known[slot] = known
        self._size_bytes += COPY_BYTES + known.size_bytes

    def forget(self, slot: tuple[bytes, bool]) -> None:
        """The runner has no such copy."""
        old = self.known.pop(slot, None)
        self._size_bytes -= 0 if old is None else COPY_BYTES + old.size_bytes

    def doubt(self, slot: tuple[bytes, bool]) -> None:
        """The runner may have a copy in any state."""
        old = self.known.get(slot)
        self.remember(slot, Known(None, 0, 0, 0 if old is None else old.size_bytes))

    def clear(self) -> None:
        """The runner has ended."""
        self.known, self._size_bytes = {}, 0

    def evict(self, size_max: int) -> list[w.Item]:
        """The items that drop the oldest copies, until the others have this size."""
        drops: list[w.Item] = []
        while self._size_bytes > size_max:
            slot = next(iter(self.known))
            self.forget(slot)
            drops.append((w.DROP, slot[0], slot[1]))
        return drops


class Flight:
    """One work, from its planning until the runner answers or the log has its outcome.

    Attributes:
        epoch: in which this node led when it was planned; 0 if it did not.
        sessions, opened, woken: each with the index of its first item.
        names: the class of each opened object.
        suspect: the only session that it is for; or 0.
        queries: by key.
        refusals: for the outcome.
        trial: whose conversions it tries.
    """

    def __init__(self, state: State, lane: Lane, moment: Moment, epoch: int, size_max: int) -> None:
        self.lane, self.moment, self.epoch = lane, moment, epoch
        self.items: list[w.Item] = lane.evict(size_max)
        self.sessions: dict[int, int] = {}
        self.opened: dict[bytes, int] = {}
        self.woken: dict[bytes, int] = {}
        self.names: dict[bytes, bytes] = {}
        self.suspect = 0
        self.queries: dict[int, Query] = {}
        self.refusals: dict[int, bytes] = {}
        self.trial: Any = None
        self._state = state
        self._rows: dict[ClassRow, int] = {}
        self._size_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether it should get no more requests."""
        return len(self.items) >= ITEMS_MAX or self._size_bytes >= WORK_BYTES_MAX

    def encode(self, verdicts: dict[int, str]) -> bytes:
        """The message for the runner."""
        return w.encode(Work(self.moment, list(self._rows), self.items, verdicts))

    def _class(self, row: ClassRow) -> int:
        return self._rows.setdefault(row, len(self._rows))

    def _send(self, path: bytes, is_for_queries: bool, row: ClassRow, held: Held | None) -> None:
        """Bring the runner's copy to this state."""
        lane, slot = self.lane, (path, is_for_queries)
        known = lane.known.get(slot)
        if held is None:
            self.items.append((w.LOAD, path, is_for_queries, 0, None))
            lane.forget(slot)
            return
        is_same = known is not None and known.chain is held.chain and known.version == row.version
        if known is None or not is_same or known.changes > held.count:
            self.items.append((w.LOAD, path, is_for_queries, self._class(row), held.whole()))
            self._size_bytes += held.size_bytes
        elif known.changes < held.count:
            changes = held.chain[known.changes : held.count]
            self.items.append((w.FOLLOW, path, is_for_queries, changes))
        else:
            lane.known[slot] = lane.known.pop(slot)
            return
        lane.remember(slot, Known(held.chain, held.count, row.version, held.size_bytes))

    def add_query(self, query: Query) -> None:
        """Add a query."""
        key = len(self.items) + 1
        self._send(query.path, True, query.row, query.held)
        self.queries[key] = query
        number = self._class(query.row)
        self.items.append((w.QUERY, query.path, key, number, query.call, query.is_present))
        self._size_bytes += len(query.call)

    def open(self, path: bytes, active: ActiveClass, wakes_first: bool) -> None:
        """Begin the transcript of an object."""
        state, row = self._state, row_of(active)
        znode = state.objects.get(path)
        self._send(path, False, row, None if znode is None else Held(znode.instance))
        self.lane.doubt((path, False))  # until the log has its effects
        kinds, waiting = calls_to_try(state, znode) if znode and znode.children else ([], [])
        self._size_bytes += sum(map(len, kinds))
        opening = Opening(
            size_limit(state, path),
            state.quotas is not None and state.quotas.covers(path),
            znode is not None and needs_conversion(znode.instance),
            kinds,
            waiting,
            wakes_first and bool(kinds),
        )
        self.opened[path], self.names[path] = len(self.items), active.name
        if wakes_first:
            self.woken[path] = len(self.items)
        self.items.append((w.OPEN, path, self._class(row), opening))

    def add_need(self, need: Need) -> None:
        """Add a command, whose object is open, or a setData."""
        self._size_bytes += len(need.data)
        if not need.is_set:
            self.items.append((w.COMMAND, need.path, need.key, need.data))
            return
        znode, offset_ms = self._state.objects.get(need.path), 0  # an import may create it
        if znode is not None and znode.instance.is_audited:
            offset_ms = znode.instance.clock_offset_ms
        number = self._class(row_of(need.active))
        self.items.append((w.SET, need.path, need.key, number, need.data, offset_ms, need.has_more))

    def add_trial(self, path: bytes, new: ActiveClass) -> None:
        """Add the conversion of an object to code that is not active yet."""
        instance, row = self._state.objects[path].instance, row_of(new)
        held = Held(instance, is_saved=True)
        self._size_bytes += held.size_bytes
        self.items.append((w.TRY, path, w.conversion_key(path) ^ 1, self._class(row), held.whole()))

    def mark_of(self, index: int, key: int) -> bytes:
        """What to call slow if this request was: its method, or else its object."""
        item = self.items[index]
        path: bytes = item[1]
        if item[0] == w.QUERY:
            return self.queries[item[2]].method
        if item[0] == w.COMMAND and item[2] == key:
            return method_key(self.names[path], item[3])
        return {w.SET: SETS, w.TRY: TRIALS}.get(item[0], path)

    def session_of(self, index: int) -> int:
        """The session that has asked for this item; 0 if none has."""
        item = self.items[index]
        if item[0] == w.QUERY:
            return self.queries[item[2]].session_id
        before = [(at, session_id) for session_id, at in self.sessions.items() if at <= index]
        return max(before)[1] if item[0] in (w.COMMAND, w.SET) else 0

    def class_name_of(self, index: int) -> bytes:
        """The class whose code runs for this item."""
        item = self.items[index]
        if item[0] in (w.SET, w.QUERY, w.TRY):
            number: int = item[3]
            return list(self._rows)[number].name
        return self.names[item[1]]

    def method_of(self, index: int, key: int) -> str:
        """The class and the method of a request, for the log."""
        item, name = self.items[index], self.class_name_of(index)
        method = self.mark_of(index, key)
        if item[0] in (w.SET, w.TRY):
            method = name + b"." + method
        elif method == item[1]:
            asked = [each[3] for each in self.items if each[0] == w.COMMAND]
            asked += self.items[self.opened[item[1]]][3].kinds
            waiting = [each for each in asked if w.waiting_key(item[1], each) == key]
            method = method_key(name, waiting[0] if waiting else b"upgrade")
        return method.decode(errors="replace")

    def keep_only(self, count: int) -> None:
        """The runner has done only so many items."""
        if count < len(self.items):
            self.sessions = {key: at for key, at in self.sessions.items() if at < count}
            self.opened = {key: at for key, at in self.opened.items() if at < count}
            self.woken = {key: at for key, at in self.woken.items() if at < count}
