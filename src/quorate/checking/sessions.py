"""Checker for ZooKeeper's session guarantees: linearizable writes and FIFO client order.

A follower serves reads from its own state, so they may be stale. The guarantee (Hunt et al. 2010,
section 2.3) is one total order of writes, in which each session's position never moves backwards:

    * a write moves its session to the write's place, after the session's previous position (read
      your writes, monotonic writes)
    * a read sees the state at or after the session's position (monotonic reads, across all keys)
    * a write that returned before another was called precedes it (writes are linearizable)
    * every write up to a read's position was called before the read returned
    * a sync moves its session past every write that had returned when the sync was called

Operations report their *place* in the order (a positive integer: zxid or log index), so one pass
suffices. A read moves its session to the earliest position it allows. This is sound: whatever is
reachable from a later position is reachable from an earlier one. Each process is a session:

    write   argument: the new value (null: deleted); result: the place
    read    result: [value, place of the write that stored it]; [null, 0] when never written
    sync    no argument, no result

A write of unknown outcome gets its place from a read that returns its value. A node that keeps no
places for deleted keys returns [null, 0]. That counts as the earliest matching deletion, possibly
one of unknown outcome, whose place then stays unknown.
"""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

from quorate.checking.history import History, Operation
from quorate.checking.verdict import Answer
from quorate.errors import BadInput

FUNCTIONS: Final = ("read", "write", "sync")
FIELDS_OF_READ: Final = 2
NEVER_WRITTEN: Final = 0


@dataclass(frozen=True, slots=True)
class SessionVerdict:
    """The result of ``check_sessions``.

    Attributes:
        answer: LINEARIZABLE means that the session guarantees hold; never UNDECIDED.
        operations: how many were checked.
        sessions: how many sessions they belong to.
        problem: description of the violation; empty if there is none.
        pair: the two operations that contradict each other, the earlier one first; the earlier
            one is None when an operation is wrong by itself.
    """

    answer: Answer
    operations: int
    sessions: int
    problem: str = ""
    pair: tuple[Operation | None, Operation] | None = None


class _ContradictionError(Exception):
    """Two operations that cannot both be right."""

    def __init__(self, earlier: Operation | None, later: Operation, problem: str) -> None:
        super().__init__(problem)
        self.earlier = earlier
        self.later = later


def check_sessions(history: History) -> SessionVerdict:
    """Check the session guarantees.

    Raises:
        BadInput: an operation is none of read, write and sync as described above, named by line.
    """
    for operation in history.operations:
        wrong = _wrong_shape(operation)
        if wrong is not None:
            raise BadInput(history.source or "history", operation.line, wrong)
    sessions: dict[int | str, list[Operation]] = {}
    for operation in history.operations:
        sessions.setdefault(operation.process, []).append(operation)
    answer, problem, pair = Answer.LINEARIZABLE, "", None
    try:
        order = _Order(history.operations)
        for operations in sessions.values():
            _walk(order, operations)
    except _ContradictionError as found:
        answer, problem = Answer.NOT_LINEARIZABLE, str(found)
        pair = (found.earlier, found.later)
    return SessionVerdict(answer, len(history.operations), len(sessions), problem, pair)


class _Order:
    """The writes by place; rejects duplicate places and violations of real-time order."""

    def __init__(self, operations: list[Operation]) -> None:
        self.writes: dict[int, Operation] = {}
        self._lost: dict[tuple[Any, Any], list[Operation]] = {}
        for operation in operations:
            if operation.function != "write":
                continue
            if operation.is_unknown:
                self._lost.setdefault((operation.key, operation.argument), []).append(operation)
            else:
                self._put(operation.result, operation)
        reads = [
            operation
            for operation in operations
            if operation.function == "read" and not operation.is_unknown
        ]
        for read in sorted(reads, key=_place_read):
            self._learn(read)
        self.places: dict[Any, list[int]] = {}
        for place in sorted(self.writes):
            self.places.setdefault(self.writes[place].key, []).append(place)
        self._check_real_time()
        self._sorted = sorted(self.writes)
        self._latest_calls: list[Operation] = []
        for place in self._sorted:
            write = self.writes[place]
            if self._latest_calls and self._latest_calls[-1].invoked > write.invoked:
                write = self._latest_calls[-1]
            self._latest_calls.append(write)
        self._returned = sorted(
            (write.returned, place)
            for place, write in sorted(self.writes.items())
            if not write.is_unknown
        )
        self._highest: list[int] = []
        for _, place in self._returned:
            self._highest.append(max(place, self._highest[-1] if self._highest else 0))

    def _put(self, place: int, write: Operation) -> None:
        other = self.writes.get(place)
        if other is not None:
            raise _ContradictionError(
                other,
                write,
                f"{_show(write)} and {_show(other)} have the same place {place}",
            )
        self.writes[place] = write

    def _learn(self, read: Operation) -> None:
        """Infer the place of a write of unknown outcome from a read.

        Among equal writes, the one called first gets the first place. That is the weakest
        assumption, since each may take effect at any time after its call.
        """
        value, place = read.result
        if place == NEVER_WRITTEN or place in self.writes:
            return
        candidates = self._lost.get((read.key, value), [])
        if not candidates:
            raise _ContradictionError(
                None, read, f"{_show(read)}, but no client wrote that at place {place}"
            )
        self._put(place, candidates.pop(0))

    def _check_real_time(self) -> None:
        """Check that no write returned before a write with an earlier place was called."""
        earliest: Operation | None = None
        for place in sorted(self.writes, reverse=True):
            write = self.writes[place]
            if earliest is not None and earliest.returned < write.invoked:
                problem = (
                    f"{_show(earliest)} had returned when {_show(write)} was called, "
                    f"but has the later place"
                )
                raise _ContradictionError(earliest, write, problem)
            if earliest is None or write.returned < earliest.returned:
                earliest = write

    def next_of(self, key: Any, place: int) -> int | None:
        """The place of the next write of this key after a place."""
        places = self.places.get(key, [])
        index = bisect_right(places, place)
        return places[index] if index < len(places) else None

    def called_last(self, point: int) -> Operation:
        """The write called last among those up to ``point``, which must be a write's place."""
        return self._latest_calls[bisect_right(self._sorted, point) - 1]

    def may_be_deleted(self, key: Any, moment: int) -> bool:
        """Whether a deletion with an unknown place was called before ``moment``."""
        return any(lost.invoked < moment for lost in self._lost.get((key, None), ()))

    def returned_before(self, moment: int) -> int:
        """The highest place of a write that had returned."""
        index = bisect_left(self._returned, (moment, NEVER_WRITTEN))
        return self._highest[index - 1] if index else 0


def _walk(order: _Order, operations: list[Operation]) -> None:
    """Move one session through its operations."""
    ordered = sorted(operations, key=lambda operation: operation.invoked)
    for earlier, later in pairwise(ordered):
        if earlier.returned > later.invoked and not earlier.is_unknown:
            problem = f"{_show(later)} was called before {_show(earlier)} returned"
            raise _ContradictionError(earlier, later, f"one session, two calls at once: {problem}")
    point = 0
    mover: Operation | None = None
    for operation in ordered:
        if operation.is_unknown:
            continue
        if operation.function == "sync":
            reached = order.returned_before(operation.invoked)
        elif operation.function == "write":
            reached = operation.result
            if reached <= point:
                problem = f"{_show(operation)}, but its session was at place {point} already"
                raise _ContradictionError(mover, operation, problem + _because(mover))
        else:
            reached = _read(order, operation, point, mover)
        if reached > point:
            point, mover = reached, operation


def _read(order: _Order, read: Operation, point: int, mover: Operation | None) -> int:
    """Check a read and return the session's new position."""
    value = read.result[0]
    place: int = read.result[1]
    if place == NEVER_WRITTEN:
        return _read_nothing(order, read, point, mover)
    write = order.writes[place]
    if write.key != read.key or write.argument != value:
        raise _ContradictionError(write, read, f"{_show(read)}, but that is {_show(write)}")
    overwritten = order.next_of(read.key, place)
    if overwritten is not None and overwritten <= point:
        problem = f"{_show(read)}, but its session had gone past {_show(order.writes[overwritten])}"
        raise _ContradictionError(mover, read, problem + _because(mover))
    return _reject_future_read(order, read, max(point, place))


def _reject_future_read(order: _Order, read: Operation, point: int) -> int:
    """Return ``point``; raise if it includes a write called after the read returned."""
    latest = order.called_last(point)
    if latest.invoked > read.returned:
        problem = (
            f"{_show(read)}, so it saw everything up to place {point}; but {_show(latest)} was "
            f"called only after it returned"
        )
        raise _ContradictionError(read, latest, problem)
    return point


def _read_nothing(order: _Order, read: Operation, point: int, mover: Operation | None) -> int:
    """A read that found no key: never written yet, or deleted."""
    places = order.places.get(read.key, [])
    index = bisect_right(places, point)
    if index == 0 or order.writes[places[index - 1]].argument is None:
        return point
    if order.may_be_deleted(read.key, read.returned):
        return point
    for place in places[index:]:
        write = order.writes[place]
        if write.argument is None and write.invoked < read.returned:
            return _reject_future_read(order, read, place)
    problem = (
        f"{_show(read)}, but its session had gone past {_show(order.writes[places[index - 1]])}"
    )
    raise _ContradictionError(mover, read, problem + _because(mover))


def _place_read(read: Operation) -> int:
    place: int = read.result[1]
    return place


def _because(mover: Operation | None) -> str:
    return "" if mover is None else f" (since {_show(mover)})"


def _show(operation: Operation) -> str:
    who = f"{operation.process}'s"
    if operation.function == "sync":
        return f"{who} sync"
    key = "" if operation.key is None else f" {operation.key}"
    if operation.function == "write":
        what = f"write of{key} = {operation.argument!r}"
        return f"{who} {what}" + ("" if operation.is_unknown else f" at place {operation.result}")
    value, place = operation.result
    return f"{who} read of{key} returned {value!r} of place {place}"


def _wrong_shape(operation: Operation) -> str | None:
    """What is wrong with the operation, or None."""
    function, result = operation.function, operation.result
    if function not in FUNCTIONS:
        return f"sessions support read, write and sync, not {function!r}"
    if operation.is_unknown or function == "sync":
        return None
    if function == "write":
        if isinstance(result, int) and result > 0:
            return None
        return f"write returns its place, a whole number above 0, not {result!r}"
    if isinstance(result, tuple) and len(result) == FIELDS_OF_READ:
        place = result[1]
        is_nothing = place == NEVER_WRITTEN and result[0] is None
        if isinstance(place, int) and (is_nothing or place > 0):
            return None
    return f"read returns [value, place], or [null, 0] when never written, not {result!r}"
