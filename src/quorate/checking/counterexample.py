"""Counterexample shrinking: reduce a non-linearizable history to a small window of operations.

1. **End.** Find the first return that no order explains. Requiring more returns never makes a
   search succeed, so exponential and binary search find the boundary.
2. **Start.** Find the latest earlier return such that the operations open then or called later have
   no valid order from any state possible then. An operation that took effect earlier in only some
   orders becomes optional. This only allows more orders, so it causes no false violation.
3. **Prune.** Drop a read if the rest has no valid order without it. Drop a write if the rest has
   none even when the write may take effect at any time after its call, or never. (Simply removing a
   write would prove nothing: a valid order may need it.) The rest must keep a valid order up to the
   last return, so that the end does not move.
4. **Report** the longest partial order of the window, and the operations that cannot follow it.

All searches are bounded. At a bound the window stays larger than necessary, but correct. If it is
then too large to read, the report is an excerpt of the history from where the search failed.

A long history is traversed once, to save checkpoints: all configurations possible after some number
of returns. The searches of steps 1 and 2 resume from these, at a cost independent of length.
"""

from collections import deque
from collections.abc import Hashable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.checking.history import UNKNOWN_RETURN, Operation
from quorate.checking.model import ILLEGAL, Model
from quorate.checking.pace import LimitReached, Pace
from quorate.checking.search import Configuration, Problem, depth_first, frontier, just_in_time
from quorate.checking.verdict import Counterexample

SEARCH_MAX: Final = 40_000
"""Maximum number of configurations for one search while shrinking."""

TOTAL_MAX: Final = 50_000
"""Maximum number of configurations for all searches on one object."""

STATES_MAX: Final = 4
"""Maximum number of start states; a window with more is hard to read, so a longer one is tried."""

Place = tuple[int, Any]  # bit mask of the window's linearized operations; the state

SHORT: Final = 60
"""Maximum number of operations up to which a window is extended to show context."""

LONGEST_ORDER_MAX: Final = 20_000
"""Maximum number of configurations visited to find the longest order."""

WINDOW_MAX: Final = 500
"""Maximum number of operations in a window that is pruned and reported."""

EXCERPT: Final = 12
"""Number of operations in an excerpt."""

CHECKPOINT_RETURNS: Final = 32
"""Returns between two checkpoints."""


def counterexample(model: Model, key: Hashable, problem: Problem) -> Counterexample:
    """Shrink the non-linearizable history of one object to a window.

    Args:
        model: the model that cannot explain it.
        key: the object.
        problem: after the search that failed. Once its ``pace`` reaches a limit, the current window
            is the result.
    """
    shrinker = _Shrinker(model, key, problem)
    shrinker.run()
    last = shrinker.last if shrinker.is_end_exact else None
    if len(shrinker.window) > WINDOW_MAX:
        end = shrinker.possible + (1 if last else EXCERPT // 2)
        excerpt = _by_call(problem.known[max(0, end - EXCERPT) : end])
        return Counterexample(key, excerpt, "", [], [], last, is_excerpt=True)
    window, states = _by_call(shrinker.window), shrinker.states
    longest, stuck = _longest_order(model, window, states, problem.pace)
    return Counterexample(
        key=key,
        operations=window,
        before=" or ".join([model.describe_state(state) for state in states]),
        longest=longest,
        stuck=stuck,
        last=last,
    )


class _Candidate(NamedTuple):
    """A candidate window."""

    window: list[Operation]
    loose: list[Operation]
    states: list[Hashable]


class _Shrinker:
    """Shrinks a window. Operations in ``loose`` may take effect any time after the call, or
    never.
    """

    def __init__(self, model: Model, key: Hashable, problem: Problem) -> None:
        self.model = model
        self.states: list[Hashable] = [model.initial(key)]
        self.window = problem.known + problem.unknown
        self.loose: list[Operation] = []
        self.last = problem.known[-1]
        self.is_end_exact = False
        self.possible = problem.furthest  # this many returns have a valid order
        self._impossible = len(problem.known)
        self._problem = problem
        self._checkpoints: deque[tuple[int, list[Configuration]]] = deque(
            maxlen=WINDOW_MAX // CHECKPOINT_RETURNS + 2
        )
        self._left = TOTAL_MAX

    def run(self) -> None:
        """Shrink as far as the limits allow; the window is correct after every step."""
        with suppress(LimitReached):
            if self.possible > WINDOW_MAX:
                self.save_checkpoints()
            self.find_end()
            self.find_start()
            if len(self.window) <= WINDOW_MAX:
                self.prune()

    def save_checkpoints(self) -> None:
        """Traverse the valid part once more, from a checkpoint of the search if it left one."""
        left = TOTAL_MAX + 4 * (self._problem.visited + self.possible)
        usable = [it for it in self._problem.checkpoints if it[0] <= self.possible - WINDOW_MAX]
        self._checkpoints.extend(usable[-1:])
        start = usable[-1][0] if usable else 0
        for goal in range(start + CHECKPOINT_RETURNS, self.possible, CHECKPOINT_RETURNS):
            problem = self._up_to(goal)
            ends = frontier(problem, left)
            if ends is None:
                return
            left -= problem.visited
            self._checkpoints.append((goal, ends))

    def _up_to(self, goal: int) -> Problem:
        """The problem of the first ``goal`` returns, from the nearest checkpoint."""
        earlier = (ends for returns, ends in reversed(self._checkpoints) if returns <= goal)
        return self._problem.resumed(next(earlier, self._problem.starts), goal)

    def find_end(self) -> None:
        """Drop what was called after the first inexplicable return."""
        stride = 1
        while self._impossible - self.possible > 1:
            middle = min(self.possible + stride, (self.possible + self._impossible + 1) // 2)
            stride *= 2
            answer = self._solve(self._up_to(middle))
            if answer is None:
                break
            if answer:
                self.possible = middle
            else:
                self._impossible = middle
        self.last = self._problem.known[self._impossible - 1]
        self.is_end_exact = self._impossible - self.possible <= 1
        end = self.last.returned
        self.window = [it for it in self._problem.pace.each(self.window) if it.invoked < end]

    def find_start(self) -> None:
        """Extend the window backwards, doubling each step, until it has no valid order.

        Extend a short window further, to a state in which the last operation is legal, so that it
        shows what happened in between.
        """
        last = self._impossible - 1
        back = 0
        best: _Candidate | None = None
        while back < min(last, WINDOW_MAX) and self._left > 0:
            begin = last - back
            back = back * 2 + 1
            found = self._begin_at(begin)
            if found is None:
                continue
            if len(found.states) > STATES_MAX:
                self.window, self.loose, self.states = found  # until a better one is found
                continue
            if best is None or (len(found.window) <= SHORT and self._fits(found.states)):
                best = found
                self.window, self.loose, self.states = best
            if self._fits(best.states) or len(found.window) > SHORT:
                break

    def _begin_at(self, begin: int) -> _Candidate | None:
        """The window after ``begin`` returns, if it has no valid order from any state then."""
        problem = self._up_to(begin)
        ends = frontier(problem, min(SEARCH_MAX, self._left))
        self._left -= problem.visited
        if not ends:
            return None
        states = list(dict.fromkeys([problem.state(end[2]) for end in ends]))
        if len(states) > (STATES_MAX if len(self.window) <= WINDOW_MAX else WINDOW_MAX):
            return None
        firm, loose = problem.remaining(ends, self._impossible)
        if self.last not in firm:
            return None
        goal = self._goal(firm)
        if self._has_order(firm + _loosened(loose), states, goal) is not False:
            return None
        if not self._has_order(firm, states, goal - 1):
            return None
        return _Candidate(firm, loose, states)

    def _fits(self, states: Sequence[Hashable]) -> bool:
        step = self.model.step
        return any(step(state, self.last) is not ILLEGAL for state in states)

    def prune(self) -> None:
        """Drop each operation that the violation does not depend on, reads first."""
        model = self.model
        order = sorted(self.window, key=lambda operation: operation.invoked)
        order.sort(key=lambda operation: not model.only_reads(operation))
        for operation in order:
            if operation is self.last:
                continue
            if self._left <= 0:
                return
            rest = [other for other in self.window if other is not operation]
            loose = self.loose if model.only_reads(operation) else [*self.loose, operation]
            goal = self._goal(rest)
            if self._has_order(rest + _loosened(loose), self.states, goal) is not False:
                continue
            if self._has_order(rest, self.states, goal - 1):
                self.window, self.loose = rest, loose

    def _goal(self, operations: Sequence[Operation]) -> int:
        """How many returns there are up to the last one."""
        end = self.last.returned
        return sum(1 for operation in operations if operation.returned <= end)

    def _has_order(
        self, operations: Sequence[Operation], states: Sequence[Hashable], goal: int
    ) -> bool | None:
        """Whether the first ``goal`` returns have a valid order; None if undecided."""
        pace = self._problem.pace
        return self._solve(
            Problem(self.model, operations, states, goal, look_ahead=True, pace=pace)
        )

    def _solve(self, problem: Problem) -> bool | None:
        for search in (depth_first, just_in_time):
            if self._left <= 0:
                return None
            problem.visited = 0
            running = search(problem)
            try:
                next(running)
                running.send(min(SEARCH_MAX, self._left))
            except StopIteration as end:
                self._left -= problem.visited
                return bool(end.value)
            self._left -= problem.visited
        return None


def _by_call(operations: Sequence[Operation]) -> list[Operation]:
    return sorted(operations, key=lambda operation: operation.invoked)


def _loosened(operations: Sequence[Operation]) -> list[Operation]:
    """The same operations with unknown outcomes."""
    return [operation._replace(returned=UNKNOWN_RETURN, result=None) for operation in operations]


def _longest_order(
    model: Model, window: list[Operation], states: Sequence[Hashable], pace: Pace
) -> tuple[list[tuple[Operation, str]], list[tuple[Operation, str]]]:
    """The longest order found, with the state after each, and what could not come next.

    A plain search on its own: it shares no code with the searches whose verdict it illustrates.
    """
    origin: dict[Place, tuple[Place, int] | None] = {}
    stack: list[Place] = []
    for state in states:
        origin[0, state] = None
        stack.append((0, state))
    best = stack[0]
    while stack and len(origin) < LONGEST_ORDER_MAX:
        try:
            pace.step()
        except LimitReached:
            break
        place = stack.pop()
        done, state = place
        if done.bit_count() > best[0].bit_count():
            best = place
        for index in reversed(_next(window, done)):
            after = model.step(state, window[index])
            following = (done | 1 << index, after)
            if after is ILLEGAL or following in origin:
                continue
            if after == state and window[index].is_unknown:
                continue
            origin[following] = (place, index)
            stack.append(following)
    longest: list[tuple[Operation, str]] = []
    place = best
    while (step := origin[place]) is not None:
        longest.append((window[step[1]], model.describe_state(place[1])))
        place = step[0]
    longest.reverse()
    stuck = [
        (window[index], _why(model, best[1], window[index]))
        for index in _next(window, best[0])
        if not window[index].is_unknown
    ]
    return longest, stuck


def _next(window: list[Operation], done: int) -> list[int]:
    """Indexes of the operations that real-time order allows next."""
    waiting = [index for index in range(len(window)) if not done >> index & 1]
    deadline = min([window[index].returned for index in waiting], default=UNKNOWN_RETURN)
    return [index for index in waiting if window[index].invoked < deadline]


def _why(model: Model, state: Any, operation: Operation) -> str:
    if model.step(state, operation) is ILLEGAL:
        return f"it does not fit: the state is {model.describe_state(state)}"
    return "it fits, but the order that takes it was not followed to its end"
