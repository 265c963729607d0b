"""Takes *cuts*, consistent instants of all groups, for snapshots.

One procedure serves all callers of a client. It asks the root group for a turn, and either takes a
cut or is given another client's. Turns only avoid collisions; safety does not depend on them.

The root recommends a short commit wait. A client that is too far from a group for that measures its
round trip, and asks for a *long wait* that covers it.

Invariants:
    * a cut counts only if every group of its own map has accepted it within the window
    * a caller gets a cut that the root accepted after the call began, or one as young as it asks

See docs/internals/groups-protocol.md.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from quorate.client.core import cuts
from quorate.client.core.cuts import NAME, Cut
from quorate.client.core.groups import messages
from quorate.client.core.groups.commit import end_ms_of
from quorate.client.core.groups.procedure import (
    Await,
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    SessionIn,
    Signal,
)
from quorate.client.core.requests import Request
from quorate.client.errors import (
    AuthFailed,
    ClientClosed,
    SnapshotLost,
    TimedOutBefore,
    Unreachable,
)
from quorate.errors import QuorateError, Refused, UsageError
from quorate.protocol.cut_turns import AGE_UNKNOWN_MS, NO_FLOOR, Turn
from quorate.protocol.cuts import (
    GAP_FACTOR,
    GAP_MS_MIN,
    SHORT_WAIT_MS,
    WAIT_MS_MAX,
    CutAnswer,
    wait_to_cover,
)
from quorate.protocol.shards import ROOT_GROUP, ShardMap

T = TypeVar("T")

FIRST_WAIT_MS: Final = 10

_STEP_MS: Final = 1_000  # the timeout of a request to near groups; then the attempt starts again
_RETRY_MS: Final = 50
_TICK_POLL_MS: Final = 5


def is_in_window(took_ms: int, wait_ms: int) -> bool:
    """Whether all groups took a cut before any ended its commit wait, allowing 10 % drift."""
    return (took_ms + 1) * 11 <= wait_ms * 10  # whole milliseconds hide up to one


def next_wait_ms(took_ms: int, wait_ms: int) -> int:
    """Return the next cut's commit wait: twice ``took_ms``, limited to a range near ``wait_ms``."""
    return min(max(2 * (took_ms + 1), wait_ms * 3 // 4), 4 * wait_ms, SHORT_WAIT_MS)


class _Waiter:
    """A caller that waits for a cut (a consistent instant of all groups) to take a snapshot.

    Attributes:
        oldest_ms: it accepts a cut that was made after this time; None: it has no ``max_age_ms``.
        floor: it accepts a cut above this number; None until that is known.
    """

    def __init__(self, request: Request[Any], begun_ms: int, max_age_ms: int) -> None:
        self.request, self.begun_ms = request, begun_ms
        self.oldest_ms = begun_ms - max_age_ms if max_age_ms else None
        self.floor: int | None = None
        self.result: Cut | QuorateError | None = None
        self.signal = Signal()

    def accepts(self, number: int, since_ms: int) -> bool:
        is_young = self.oldest_ms is not None and since_ms >= self.oldest_ms
        return is_young or self.precedes(number)

    def precedes(self, number: int) -> bool:
        return self.floor is not None and number > self.floor

    def end(self, result: Cut | QuorateError) -> None:
        self.result = result
        self.signal.set()


class Cutter:
    """Obtains cuts (consistent instants of all groups) for the snapshots of one client."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._waiters: list[_Waiter] = []
        self._is_working = False
        self._latest: tuple[Cut, int] | None = None  # with a lower bound on the time it was taken
        self._offered = (0, 0, 0)  # the last cut that the root has shared, its age, and when asked
        self._lost = 0  # the newest cut whose view was missing
        self._mark = 0  # the highest cut number that a group has reported
        self._sessions: dict[int, int] = {}  # by group, as of the present attempt
        self._trip_ms = 0  # to the slowest group, if a short wait was too short
        self._awaited: list[Send] | SessionIn = []
        self._awaited_ms = 0
        self._failure = ""  # why the last attempt has failed

    def cut(self, caller: Request[Any], max_age_ms: int) -> Procedure[Cut]:
        """Return a cut that includes every write acknowledged ``max_age_ms`` before this call."""
        context = self._context
        waiter = _Waiter(caller, context.now_ms, max_age_ms)
        if self._latest is not None and waiter.accepts(self._latest[0].number, self._latest[1]):
            return self._latest[0]
        self._waiters.append(waiter)
        if not self._is_working:
            self._is_working, self._failure, self._mark = True, "", 0
            context.spawn(self._work())
        yield Await(waiter.signal, end_ms_of(caller))
        if isinstance(waiter.result, Cut):
            return waiter.result
        if waiter.result is not None:
            raise waiter.result
        if context.is_closing:
            raise ClientClosed(f"{NAME}: the client was closed")
        if end_ms_of(caller) == caller.due_ms:
            raise TimedOutBefore(f"{NAME}: no cut within timeout_ms; {self._reason()}")
        raise Unreachable(f"{NAME}: no cut within request_timeout_ms; {self._reason()}")

    def forget(self, number: int) -> None:
        """Stop handing out this cut, because a node has discarded the data to read at it."""
        self._lost = max(self._lost, number)
        if self._latest is not None and self._latest[0].number == number:
            self._latest = None

    def _reason(self) -> str:
        awaited = self._awaited
        if isinstance(awaited, SessionIn):
            silent = [awaited.group]
        else:
            silent = [send.group for send in awaited if not send.request.is_settled]
        is_overdue = self._context.now_ms - self._awaited_ms > SHORT_WAIT_MS + 2 * self._trip_ms
        if silent and (is_overdue or not self._failure):
            return f"group {', '.join(map(str, silent))} has not answered, and all groups must"
        return self._failure or "the groups rest between cuts, and other clients had the turn"

    # ---- the work for all callers --------------------------------------------------------------

    def _work(self) -> Procedure[None]:
        while self._has_waiters():
            try:
                yield from self._attempt()
            except (Refused, UsageError, AuthFailed, ClientClosed) as error:
                for waiter in self._waiters:
                    waiter.end(error)
            except QuorateError as error:
                self._failure = str(error).removeprefix(f"{NAME}: ")
                yield Pause(_RETRY_MS)
        self._is_working = False

    def _has_waiters(self) -> bool:
        waiters = [] if self._context.is_closing else self._waiters
        self._waiters = [each for each in waiters if not (each.result or each.request.is_settled)]
        return bool(self._waiters)

    def _attempt(self) -> Procedure[None]:
        context = self._context
        groups = context.shards.groups
        for group in groups:  # a handshake must delay neither a cut nor another client's turn
            self._awaited = SessionIn(group, context.now_ms + _STEP_MS)
            self._awaited_ms = context.now_ms
            if isinstance(session := (yield self._awaited), QuorateError):
                raise session
            self._sessions[group] = session
        asked_ms = context.now_ms
        turn = yield from self._ask_for_turn()
        if turn.shared:
            yield from self._take_shared(turn, asked_ms)
        elif turn.pause_ms:
            yield Pause(turn.pause_ms + context.rng.randrange(1 + turn.pause_ms // 8))
        else:
            wait_ms = (turn.wait_ms or FIRST_WAIT_MS) if len(groups) > 1 else 0
            yield from self._take_turn(groups, max(turn.mark, self._mark) + 1, wait_ms)

    def _ask_for_turn(self) -> Procedure[Turn]:
        waiters, now_ms = list(self._waiters), self._context.now_ms
        floors = [each.floor for each in waiters if each.floor is not None]
        ages_ms = [now_ms - each.oldest_ms for each in waiters if each.oldest_ms is not None]
        if self._lost:  # the root does not know that this cut is unreadable
            floors, ages_ms = [max(floor, self._lost) for floor in floors], []
        request = cuts.turn(
            min(floors, default=NO_FLOOR), max(ages_ms, default=0), self._long_wait_ms
        )
        turn = yield from self._ask_root(Role.COMMIT, request)
        if turn.mark < self._lost:  # the groups were restored from a backup
            self._lost = 0
        for waiter in waiters:
            if waiter.floor is None:
                waiter.floor = turn.mark
        return turn

    def _take_shared(self, turn: Turn, asked_ms: int) -> Procedure[None]:
        """Give another client's cut to the callers for whom it is recent enough, or pause.

        The reported age is trusted only once it has grown: that proves that the leader's log time
        has advanced since the previous request.
        """
        number, age_ms, before_ms = self._offered
        self._offered = (turn.shared, turn.age_ms, asked_ms)
        has_ticked = number == turn.shared and age_ms < turn.age_ms
        since_ms = before_ms - (turn.age_ms if has_ticked else AGE_UNKNOWN_MS)
        since_ms = max([since_ms, *(w.begun_ms for w in self._waiters if w.precedes(turn.shared))])
        if any(waiter.accepts(turn.shared, since_ms) for waiter in self._waiters):
            self._share(Cut(turn.shared, (yield from self._map_at(turn.shared))), since_ms)
        else:
            yield Pause(_TICK_POLL_MS)

    def _take_turn(self, groups: list[int], number: int, advice_ms: int) -> Procedure[None]:
        wait_ms = advice_ms and (self._long_wait_ms or advice_ms)
        begun_ms, counted, rest_ms = self._context.now_ms, 0, 0
        waiters = list(self._waiters)
        try:
            answers, took_ms = yield from self._cut_all(groups, number, wait_ms)
            self._mark = max(answer.mark for answer in answers)
            rest_ms = max(answer.retry_ms for answer in answers)
            slowest = max(groups, key=took_ms.__getitem__)
            if wait_ms:
                yield from self._measure(groups, took_ms[slowest], wait_ms)
            if not self._long_wait_ms:  # else the advice is for nearer clients
                advice_ms = next_wait_ms(took_ms[slowest], wait_ms)
            if not all(answer.is_accepted for answer in answers):
                self._failure = "the cuts of other clients were in the way"
                if not any(answer.is_accepted for answer in answers):  # it caused no long rest
                    wait_ms = min(wait_ms, SHORT_WAIT_MS)
            elif wait_ms and not is_in_window(took_ms[slowest], wait_ms):
                self._failure = (
                    f"group {slowest} is slow: it took {took_ms[slowest]} ms to accept a cut, and "
                    f"had {wait_ms * 10 // 11}. That grows with round trips, but all must do so "
                    f"within {WAIT_MS_MAX * 10 // 11 - 1} ms at most"
                )
            else:
                shards = yield from self._map_at(number)
                if set(shards.groups) <= set(groups):
                    counted = number
                    for waiter in waiters:  # they all began before this cut
                        waiter.floor = 0
                    self._share(Cut(number, shards), begun_ms)
        except QuorateError:
            yield from self._end_turn(counted, advice_ms, wait_ms, rest_ms)
            raise
        yield from self._end_turn(counted, advice_ms, wait_ms, rest_ms)

    def _cut_all(
        self, groups: list[int], number: int, wait_ms: int
    ) -> Procedure[tuple[list[CutAnswer], dict[int, int]]]:
        """Send a cut to all groups at once; return their answers, and each one's latency."""
        context, took_ms = self._context, dict[int, int]()
        begun_ms = context.now_ms

        def timed(group: int, decode: Callable[[bytes, int], T], frame: bytes, at: int) -> T:
            took_ms[group] = context.now_ms - begun_ms
            return decode(frame, at)

        sends = [Send(group, Role.COMMIT, cuts.cut(number, wait_ms)) for group in groups]
        for group, _, request in sends:
            request.decode = partial(timed, group, request.decode)
        return (yield from self._send(sends)), took_ms

    @property
    def _long_wait_ms(self) -> int:
        """The wait that covers this client's round trips; 0 if a short one does, or none."""
        wait_ms = min(wait_to_cover(self._trip_ms), WAIT_MS_MAX)
        return wait_ms if wait_ms > SHORT_WAIT_MS and is_in_window(self._trip_ms, wait_ms) else 0

    def _measure(self, groups: list[int], took_ms: int, wait_ms: int) -> Procedure[None]:
        """Learn the round trip from a cut. An empty write tells a far group from a single stall."""
        if is_in_window(took_ms, max(wait_ms, SHORT_WAIT_MS)):
            is_long = wait_ms > SHORT_WAIT_MS
            self._trip_ms = min(self._trip_ms, (self._trip_ms + took_ms) // 2) if is_long else 0
            return
        begun_ms = self._context.now_ms
        yield from self._send(
            [Send(g, Role.COMMIT, messages.forget(self._sessions[g], [], 0)) for g in groups]
        )
        self._trip_ms = min(took_ms, max(self._context.now_ms - begun_ms, self._trip_ms * 3 // 2))

    def _end_turn(
        self, counted: int, advice_ms: int, wait_ms: int, rest_ms: int
    ) -> Procedure[None]:
        gap_ms = max(rest_ms, GAP_FACTOR * wait_ms, GAP_MS_MIN)
        # A snapshot's requests cost writers as much again as its wait. A clock may be 10 % slow.
        rest_ms = gap_ms + (min(gap_ms, GAP_FACTOR * SHORT_WAIT_MS) if counted else gap_ms // 10)
        yield from self._ask_root(Role.COMMIT, cuts.end_turn(counted, advice_ms, rest_ms))

    def _map_at(self, number: int) -> Procedure[ShardMap]:
        try:
            return (yield from self._ask_root(Role.MAIN, cuts.map_at(number)))
        except SnapshotLost:
            self.forget(number)
            raise

    def _share(self, cut: Cut, since_ms: int) -> None:
        self._latest, self._lost, self._failure = (cut, since_ms), 0, ""
        for waiter in self._waiters:
            if waiter.accepts(cut.number, since_ms):
                waiter.end(cut)

    def _ask_root(self, role: Role, request: Request[T]) -> Procedure[T]:
        answers: list[T] = yield from self._send([Send(ROOT_GROUP, role, request)])
        return answers[0]

    def _send(self, sends: list[Send]) -> Procedure[list[Any]]:
        self._awaited, self._awaited_ms = sends, self._context.now_ms
        for send in sends:
            send.request.due_ms = self._awaited_ms + _STEP_MS + 3 * self._trip_ms
        answers: list[Any] = yield sends
        for answer in answers:
            if isinstance(answer, QuorateError):
                raise answer
        return answers
