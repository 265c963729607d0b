"""Linearization search over one object: depth-first and just-in-time.

Backtracking follows Wing & Gong (1993): an operation may come next if no pending operation returned
before it was called. Lowe (2017) adds memoization of (operations linearized, state).

Operations of known outcome are ranked by return. Ranks below ``head`` are linearized, and ``mask``
marks which of ``head``, ``head + 1`` ... are (its lowest bit is never set). The return of ``head``
is the deadline: any operation called before it may come next. Both numbers stay small however long
the history is. A configuration is (head, mask, state, used), where ``used`` marks the operations of
unknown outcome that took effect. Both searches traverse the same graph of configurations:

    depth-first      newest first, by deadline; fast when a linearization exists
    just-in-time     one return at a time (Lowe); discards earlier levels, and uses as few
                     unknown outcomes as possible

Every pruning rule preserves this: *if a configuration can be completed, then one of its explored
successors can, in no more steps, or one at least as good was explored before.* So an exhausted
search proves that no linearization exists.

* Reads first. A read-only operation that may come next and is legal is taken at once. Proof: move
  it to the front of any completion. It is legal there, was called early enough, and affects no
  other operation.
* Reads of unknown outcome are dropped: they may never have happened.
* An operation of unknown outcome must change the state. Proof: otherwise remove it from the
  completion.
* Symmetry. Of two *twins* (equal in function, argument and result), the one that was both called
  and returned first goes first. Proof: let a be called before b and return before b; if b precedes
  a, swap them. a's new point is after b's call, hence after its own, and before its old point,
  hence before its return. b's new point is after its old one, and before a's return, hence before
  its own. Unknown outcomes never return, so the call alone decides.
* Look-ahead. A configuration is abandoned if a pending operation is illegal now and no remaining
  operation enables it. Proof: some operation must change the state to one in which it is legal.
  That operation is pending, was called before the waiting one returns, and satisfies
  ``Model.enables``. Only operations open now are examined, so the two overlap.
* Dominance. If two configurations differ only in ``used``, the one that used a subset has every
  completion that the other has.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Generator, Hashable, Sequence
from copy import copy
from operator import itemgetter
from typing import Any, Final

from quorate.checking.history import UNKNOWN_RETURN, Operation
from quorate.checking.model import ILLEGAL, Model
from quorate.checking.pace import Pace

Configuration = tuple[int, int, int, int]
Search = Generator[None, int, bool]
"""Yields after visiting the number of configurations sent to it; returns whether it succeeded."""

Level = tuple[dict[int, Any], list[Configuration]]

STATE_BITS: Final = 32
_CHECKPOINT_LEVELS: Final = 256
_CHECKPOINTS_MAX: Final = 8
NO_TWIN: Final = -1
LOST: Final[Configuration] = (-1, 0, 0, 0)


class Problem:
    """One object's operations, numbered and ready to be searched.

    Args:
        model: says what each operation does.
        operations: of one object, each known or unknown, in any order.
        starts: the possible initial states.
        goal: the search succeeds once the first ``goal`` returns are linearized; None means all.
        pace: interrupts the preparation and every search with LimitReached.
    """

    def __init__(
        self,
        model: Model,
        operations: Sequence[Operation],
        starts: Sequence[Hashable],
        goal: int | None = None,
        *,
        look_ahead: bool = False,
        pace: Pace | None = None,
    ) -> None:
        self.pace = pace or Pace()
        self.known: list[Operation] = []
        self.unknown: list[Operation] = []
        self.kinds: list[int] = []
        self.twins: list[int] = []
        self.unknown_kinds: list[int] = []
        self.readers: list[bool] = []
        self.visited = 0
        self.furthest = 0
        self.lost_rank = 0  # the highest rank for which look-ahead abandoned a configuration
        # Left by just-in-time search: starts for ``resumed``, with their least valid goal.
        self.checkpoints: deque[tuple[int, list[Configuration]]] = deque(maxlen=_CHECKPOINTS_MAX)
        self._returns: list[int] = []
        self._model = model
        self._examples: list[Operation] = []
        self._states: list[Hashable] = []
        self._state_ids: dict[Hashable, int] = {}
        self._rows: list[dict[int, int]] = []
        self._number(operations)
        self.goal = len(self.known) if goal is None else goal
        self._open_at_each_deadline()
        self.look_ahead = look_ahead
        self._enablers: list[tuple[int, int, int] | None] = [None] * len(self.known)
        self.starts: list[Configuration] = [(0, 0, self._state_id(it), 0) for it in starts]

    def resumed(self, starts: list[Configuration], goal: int) -> Problem:
        """The same problem with another goal, from the ``frontier`` of a goal that is not later."""
        problem = copy(self)
        problem.starts, problem.goal = starts, goal
        problem.visited = problem.furthest = problem.lost_rank = 0
        return problem

    def _number(self, operations: Sequence[Operation]) -> None:
        """Rank the operations by return, and give equal operations the same kind."""
        model = self._model
        numbers: dict[tuple[Any, ...], int] = {}
        readers: list[bool] = []
        last: dict[int, int] = {}
        unknown: list[tuple[int, int, Operation]] = []
        for operation in self.pace.each(sorted(operations, key=itemgetter(6))):
            _, function, key, argument, result, invoked, returned, *_ = operation
            if returned == UNKNOWN_RETURN:
                name: tuple[Any, ...] = (function, key, argument)
            else:
                # 0 and False are equal, and models tell them apart by identity.
                name = (function, key, argument, result, result.__class__)
            number = numbers.get(name)
            if number is None:
                number = numbers[name] = len(readers)
                readers.append(model.only_reads(operation))
                self._examples.append(operation)
            if returned == UNKNOWN_RETURN:
                if not readers[number]:
                    unknown.append((number, invoked, operation))
                continue
            twin = NO_TWIN
            if not readers[number]:
                twin = last.get(number, NO_TWIN)
                if twin != NO_TWIN and self.known[twin].invoked > invoked:
                    twin = NO_TWIN
                last[number] = len(self.known)
            self.known.append(operation)
            self._returns.append(returned)
            self.kinds.append(number)
            self.twins.append(twin)
            self.readers.append(readers[number])
        unknown.sort(key=lambda entry: entry[:2])
        self.unknown = [operation for _, _, operation in unknown]
        self.unknown_kinds = [number for number, _, _ in unknown]

    def _open_at_each_deadline(self) -> None:
        """For each head, compute masks (relative to it) of operations called before its return."""
        known = self.known
        readers = self.readers
        self.open_changers: list[int] = []
        self.open_readers: list[int] = []
        self.open_unknown: list[int] = []
        calls = [operation.invoked for operation in self.pace.each(known)]
        by_call = sorted(range(len(known)), key=calls.__getitem__)
        unknown_by_call = sorted(
            range(len(self.unknown)), key=lambda index: self.unknown[index].invoked
        )
        position = unknown_position = changers = reading = unknown = 0
        for head, operation in enumerate(self.pace.each(known)):
            deadline = operation[6]
            while position < len(by_call) and calls[by_call[position]] < deadline:
                rank = by_call[position]
                if rank >= head:
                    if readers[rank]:
                        reading |= 1 << (rank - head)
                    else:
                        changers |= 1 << (rank - head)
                position += 1
            while unknown_position < len(unknown_by_call):
                index = unknown_by_call[unknown_position]
                if self.unknown[index][5] > deadline:
                    break
                unknown |= 1 << index
                unknown_position += 1
            self.open_changers.append(changers)
            self.open_readers.append(reading)
            self.open_unknown.append(unknown)
            changers >>= 1
            reading >>= 1
        self.first_of_kind = sum(
            1 << index
            for index, kind in enumerate(self.pace.each(self.unknown_kinds))
            if index == 0 or self.unknown_kinds[index - 1] != kind
        )

    def _state_id(self, state: Hashable) -> int:
        number = self._state_ids.get(state)
        if number is None:
            number = self._state_ids[state] = len(self._states)
            self._states.append(state)
            self._rows.append({})
        return number

    def remaining(
        self, ends: Sequence[Configuration], goal: int
    ) -> tuple[list[Operation], list[Operation]]:
        """The operations done in none of the configurations, and those done in some only.

        Both lists are by order of calls, and end before the last of the first ``goal`` returns.
        """
        first = min(end[0] for end in ends)
        last = goal - 1
        stop = last + (self.open_changers[last] | self.open_readers[last]).bit_length()
        done = [((mask + 1 << head - first) - 1, used) for head, mask, _, used in ends]
        never: list[Operation] = []
        sometimes: list[Operation] = []
        for field, operations in ((0, self.known[first:stop]), (1, self.unknown)):
            in_all, in_some = -1, 0
            for entry in done:
                in_all &= entry[field]
                in_some |= entry[field]
            for number, operation in enumerate(self.pace.each(operations)):
                if operation.invoked < self._returns[last] and not in_all >> number & 1:
                    (sometimes if in_some >> number & 1 else never).append(operation)
        return sorted(never, key=itemgetter(5)), sorted(sometimes, key=itemgetter(5))

    def state(self, number: int) -> Hashable:
        """The state that a configuration's number stands for."""
        return self._states[number]

    def _step(self, number: int, kind: int) -> int:
        """Run the model's step and cache the new state's number; -1 for ILLEGAL."""
        self.pace.step()
        after = self._model.step(self._states[number], self._examples[kind])
        answer = -1 if after is ILLEGAL else self._state_id(after)
        self._rows[number][kind] = answer
        return answer

    def _find_enablers(self, rank: int) -> tuple[int, int, int]:
        """Find the overlapping operations that can make the one of this rank legal.

        Returns:
            A rank, the known ones as a mask relative to it, and the unknown ones as a mask.
        """
        waiting = self.known[rank]
        enables = self._model.enables
        first = bisect_right(self._returns, waiting.invoked)
        overlapping = [other for other in range(first, rank) if not self.readers[other]]
        later = self.open_changers[rank] & ~1
        while later:
            overlapping.append(rank + later.bit_length() - 1)
            later ^= 1 << later.bit_length() - 1
        known = unknown = 0
        for other in overlapping:
            self.pace.step()
            if enables(self.known[other], waiting):
                known |= 1 << other - first
        pending = self.open_unknown[rank]
        self.pace.step(pending.bit_count())
        while pending:
            index = pending.bit_length() - 1
            pending ^= 1 << index
            if enables(self.unknown[index], waiting):
                unknown |= 1 << index
        answer = self._enablers[rank] = (first, known, unknown)
        return answer

    def _is_lost(self, rank: int, head: int, mask: int, used: int) -> bool:
        """Whether an operation that is illegal now can never become legal."""
        first, known, unknown = self._enablers[rank] or self._find_enablers(rank)
        if known >> head - first & ~mask or unknown & ~used:
            return False
        if rank > self.lost_rank:
            self.lost_rank = rank
        return True

    def beginning(self) -> list[Configuration]:
        """Where a search starts."""
        settle = self.settler()
        settled = [settle(*start) for start in self.starts]
        return [configuration for configuration in settled if configuration is not LOST]

    def settler(self) -> Callable[[int, int, int, int], Configuration]:
        """Return a function that takes every legal read and advances the head."""
        open_readers = self.open_readers
        kinds = self.kinds
        rows = self._rows
        step = self._step
        goal = self.goal
        look_ahead = self.look_ahead
        is_lost = self._is_lost
        count_step = self.pace.step

        def settle(head: int, mask: int, state: int, used: int) -> Configuration:
            while True:
                count_step()
                if mask & 1:
                    done = (~mask & (mask + 1)).bit_length() - 1
                    mask >>= done
                    head += done
                if head >= goal:
                    return head, mask, state, used
                reading = open_readers[head] & ~mask
                if not reading:
                    return head, mask, state, used
                row = rows[state]
                while reading:
                    bit = reading & -reading
                    reading ^= bit
                    kind = kinds[head + bit.bit_length() - 1]
                    after = row.get(kind)
                    if after is None:
                        after = step(state, kind)
                    if after >= 0:
                        mask |= bit
                    elif look_ahead:
                        rank = head + bit.bit_length() - 1
                        if rank < goal and is_lost(rank, head, mask, used):
                            return LOST
                if not mask & 1:
                    return head, mask, state, used

        return settle

    def expander(self) -> Callable[[int, int, int, int], list[Configuration]]:
        """Return a function that lists the successors of a settled configuration, best one last."""
        settle = self.settler()
        open_changers, open_unknown = self.open_changers, self.open_unknown
        kinds, twins, unknown_kinds = self.kinds, self.twins, self.unknown_kinds
        rows = self._rows
        step = self._step
        first_of_kind = self.first_of_kind
        goal = self.goal
        look_ahead = self.look_ahead
        is_lost = self._is_lost
        count_step = self.pace.step

        def expand(head: int, mask: int, state: int, used: int) -> list[Configuration]:
            count_step()
            following = []
            row = rows[state]
            pending = open_unknown[head] & ~used
            if pending:
                pending &= (used << 1) | first_of_kind
                while pending:
                    index = pending.bit_length() - 1
                    pending ^= 1 << index
                    kind = unknown_kinds[index]
                    after = row.get(kind)
                    if after is None:
                        after = step(state, kind)
                    if after >= 0 and after != state:
                        following.append(settle(head, mask, after, used | 1 << index))
            changers = open_changers[head] & ~mask
            while changers:
                offset = changers.bit_length() - 1
                bit = 1 << offset
                changers ^= bit
                rank = head + offset
                kind = kinds[rank]
                after = row.get(kind)
                if after is None:
                    after = step(state, kind)
                if after >= 0:
                    twin = twins[rank] - head
                    if twin < 0 or mask >> twin & 1:
                        following.append(settle(head, mask | bit, after, used))
                elif look_ahead and rank < goal and is_lost(rank, head, mask, used):
                    return []
            return following

        return expand


def is_new(memo: dict[int, Any], key: int, used: int) -> bool:
    """Remember a configuration, unless one at least as good is known."""
    seen = memo.get(key)
    if seen is None:
        memo[key] = used
        return True
    if type(seen) is int:
        if not seen & ~used:
            return False
        memo[key] = used if not used & ~seen else (seen, used)
        return True
    for other in seen:
        if not other & ~used:
            return False
    memo[key] = (*[other for other in seen if used & ~other], used)
    return True


def depth_first(problem: Problem) -> Search:
    """Newest configuration first; the memo keeps all that were visited."""
    goal = problem.goal
    head_bits = len(problem.known).bit_length()
    expand = problem.expander()
    memo: dict[int, Any] = {}
    stack: list[Configuration] = []
    for configuration in problem.beginning():
        if configuration[0] >= goal:
            return True
        stack.append(configuration)
    visited = 0
    furthest = max((configuration[0] for configuration in stack), default=0)
    allowed = yield
    while stack:
        if visited >= allowed:
            problem.visited += visited
            problem.furthest = furthest
            visited = 0
            allowed = yield
        for configuration in expand(*stack.pop()):
            head, mask, state, used = configuration
            if head < 0:
                continue
            if head > furthest:
                furthest = head
                if head >= goal:
                    problem.visited += visited
                    return True
            key = (mask << STATE_BITS | state) << head_bits | head
            if key not in memo:
                memo[key] = used
            elif not is_new(memo, key, used):
                continue
            visited += 1
            stack.append(configuration)
    problem.visited += visited
    problem.furthest = furthest
    return False


def frontier(problem: Problem, visited_max: int) -> list[Configuration] | None:
    """The configurations that reach the goal; None after more than ``visited_max`` visits."""
    goal = problem.goal
    head_bits = len(problem.known).bit_length()
    expand = problem.expander()
    memo: dict[int, Any] = {}
    arrived: list[Configuration] = []
    waiting = sorted(problem.beginning(), key=_fewest_unknown, reverse=True)
    while waiting:
        problem.pace.step()
        configuration = waiting.pop()
        head, mask, state, used = configuration
        if head < 0 or not is_new(memo, (mask << STATE_BITS | state) << head_bits | head, used):
            continue
        problem.visited += 1
        if problem.visited > visited_max:
            return None
        if head >= goal:
            arrived.append(configuration)
        else:
            waiting.extend(expand(head, mask, state, used))
    return arrived


def just_in_time(problem: Problem) -> Search:
    """Search level by level, one return at a time; the memo keeps no finished levels."""
    goal = problem.goal
    expand = problem.expander()
    levels: dict[int, Level] = {}
    for configuration in problem.beginning():
        head, mask, state, used = configuration
        if head >= goal:
            return True
        memo, entries = levels.setdefault(head, ({}, []))
        if is_new(memo, mask << STATE_BITS | state, used):
            entries.append(configuration)
    allowed = yield
    visited = saved = 0
    while levels:
        level = min(levels)
        problem.furthest = level
        if level >= saved + _CHECKPOINT_LEVELS:
            # Look-ahead has pruned for operations that a smaller goal would not require.
            saved = level
            waiting = [it for _, entries in levels.values() for it in entries]
            problem.checkpoints.append((max(problem.lost_rank, *levels) + 1, waiting))
        memo, here = levels.pop(level)
        here.sort(key=_fewest_unknown)
        for configuration in here:
            if visited >= allowed:
                problem.visited += visited
                visited = 0
                allowed = yield
            for following in expand(*configuration):
                head, mask, state, used = following
                if head < 0:
                    continue
                if head == level:
                    if is_new(memo, mask << STATE_BITS | state, used):
                        visited += 1
                        here.append(following)
                    continue
                if head >= goal:
                    problem.visited += visited
                    return True
                ahead = levels.get(head)
                if ahead is None:
                    ahead = levels[head] = ({}, [])
                if is_new(ahead[0], mask << STATE_BITS | state, used):
                    visited += 1
                    ahead[1].append(following)
    problem.visited += visited
    return False


def _fewest_unknown(configuration: Configuration) -> int:
    return configuration[3].bit_count()
