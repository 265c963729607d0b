"""Linearizability checker: finds an order that explains every result and respects real time.

``check`` partitions a history by object (linearizability is local: Herlihy & Wing 1990, theorem 1;
Horn & Kroening 2015) and searches each partition (``search.py``). If depth-first search does not
finish soon, a second search races it, like Knossos' "competition". They alternate in one thread, so
the result is deterministic. ``counterexample.py`` shrinks a violation.

The checker reads no clock: the budget counts configurations, and a caller with a deadline passes
``Budget.is_over``. If the budget runs out, the verdict is *undecided*. A violation in any object
decides the whole history, even while other objects are undecided.

Cost: about 3 microseconds per operation and 3 to 7 per configuration visited. An object whose
results determine their order needs about one configuration per operation. Memory: 100 to 200 bytes
per memoized configuration.
"""

from collections.abc import Hashable, Sequence
from typing import Final

from quorate.checking.counterexample import counterexample
from quorate.checking.history import History, Operation
from quorate.checking.model import Model
from quorate.checking.pace import LimitReached, Pace
from quorate.checking.pairing import freeze
from quorate.checking.search import Problem, Search, depth_first, just_in_time
from quorate.checking.verdict import Answer, Budget, Counterexample, Verdict
from quorate.errors import BadInput, UsageError

DEPTH_FIRST: Final = "depth-first"
JUST_IN_TIME: Final = "just-in-time"
SEARCHES: Final = {DEPTH_FIRST: depth_first, JUST_IN_TIME: just_in_time}
AUTO: Final = "auto"

SLICE: Final = 4096
"""Number of configurations between two budget checks."""

DEFAULT_BUDGET: Final = Budget()

HEAD_START: Final = 4 * SLICE
"""Configurations that depth-first search visits on one object before the second search starts."""

LONG: Final = 50_000
"""Number of operations on one object from which a search keeps its turn while it advances fast."""

FAST: Final = 16
"""Configurations per return up to which a search counts as fast; racing it doubles the work."""


class _Racer:
    """One search over one object."""

    def __init__(self, name: str, problem: Problem) -> None:
        self.name = name
        self.problem = problem
        self._search: Search = SEARCHES[name](self.problem)
        self._is_started = False

    def run(self, configurations: int) -> Answer:
        """Visit about ``configurations`` more; UNDECIDED means that the search is not finished."""
        try:
            if not self._is_started:
                self._is_started = True
                next(self._search)
            self._search.send(configurations)
        except StopIteration as end:
            return Answer.LINEARIZABLE if end.value else Answer.NOT_LINEARIZABLE
        return Answer.UNDECIDED


class _Check:
    """State of one ``check`` call."""

    def __init__(self, history: History, model: Model, budget: Budget, search: str) -> None:
        self.history = history
        self.pace = Pace(budget.is_over)
        self.model = model
        self.budget = budget
        self.first, self.second = (
            (DEPTH_FIRST, JUST_IN_TIME) if search == AUTO else (search, search)
        )
        self.operations = len(history.operations)
        self.objects: dict[Hashable, list[Operation]] = {}
        self.undecided: dict[Hashable, list[_Racer]] = {}
        self.visited = 0
        self.decided_by = self.first

    def run(self) -> Verdict:
        """Check until there is a verdict or the budget runs out."""
        try:
            self.objects = _split(self.history, self.model, self.pace)
            self.undecided = {key: [] for key in self.pace.each(self.objects)}
            return self._search()
        except LimitReached:
            return self._verdict(Answer.UNDECIDED, undecided=list(self.undecided))

    def _search(self) -> Verdict:
        """Run the first search briefly on every object, then alternate both on undecided ones."""
        model = self.model
        for key, operations in self.objects.items():
            starts = [model.initial(key)]
            problem = Problem(model, operations, starts, look_ahead=True, pace=self.pace)
            racer = _Racer(self.first, problem)
            answer = self._advance(racer, HEAD_START)
            if answer is Answer.NOT_LINEARIZABLE:
                return self._broken(key, racer)
            if answer is Answer.LINEARIZABLE:
                del self.undecided[key]
                continue
            self.undecided[key].append(racer)
            if self.second != self.first:
                second = _Racer(self.second, problem.resumed(problem.starts, problem.goal))
                self.undecided[key].append(second)
        quota = HEAD_START
        while self.undecided:
            for key, racers in list(self.undecided.items()):
                for racer in reversed(racers):
                    answer = self._advance(racer, quota)
                    if answer is Answer.NOT_LINEARIZABLE:
                        return self._broken(key, racer)
                    if answer is Answer.LINEARIZABLE:
                        self.decided_by = racer.name
                        del self.undecided[key]
                        break
            quota *= 2
        return self._verdict(Answer.LINEARIZABLE)

    def _advance(self, racer: _Racer, quota: int) -> Answer:
        """Run a search in slices for its quota; raise LimitReached if the budget runs out."""
        while quota > 0:
            if self._is_spent():
                raise LimitReached
            left = self.budget.configurations_max - self.visited
            before, furthest = racer.problem.visited, racer.problem.furthest
            answer = racer.run(min(SLICE, left))
            spent = racer.problem.visited - before
            self.visited += spent
            if racer.problem.goal < LONG or spent >= FAST * (racer.problem.furthest - furthest):
                quota -= max(spent, 1)
            if answer is not Answer.UNDECIDED:
                return answer
        return Answer.UNDECIDED

    def _is_spent(self) -> bool:
        budget = self.budget
        if self.visited >= budget.configurations_max:
            return True
        return budget.is_over is not None and budget.is_over()

    def _broken(self, key: Hashable, racer: _Racer) -> Verdict:
        self.decided_by = racer.name
        shown = counterexample(self.model, key, racer.problem)
        return self._verdict(Answer.NOT_LINEARIZABLE, shown=shown)

    def _verdict(
        self,
        answer: Answer,
        *,
        shown: Counterexample | None = None,
        undecided: Sequence[Hashable] = (),
    ) -> Verdict:
        return Verdict(
            answer=answer,
            model=self.model.name,
            operations=self.operations,
            partitions=len(self.objects),
            configurations=self.visited,
            search=self.decided_by,
            counterexample=shown,
            undecided=list(undecided),
        )


def _split(history: History, model: Model, pace: Pace) -> dict[Hashable, list[Operation]]:
    """The operations of each object; raises BadInput for one that the model does not know."""
    objects: dict[Hashable, list[Operation]] = {}
    partition = model.partition
    check_operation = model.check_operation
    hashed: set[Operation] = set()
    for recorded in pace.each(history.operations):
        operation = recorded
        try:
            hashed.clear()
            hashed.add(operation)
        except TypeError:
            operation = _with_tuples(operation, history.source)
        wrong = check_operation(operation)
        if wrong is not None:
            raise BadInput(history.source or "history", operation.line, wrong)
        key = partition(operation)
        found = objects.get(key)
        if found is None:
            objects[key] = [operation]
        else:
            found.append(operation)
    return objects


def _with_tuples(operation: Operation, source: str) -> Operation:
    """Replace lists by tuples; raises BadInput for any other value that cannot be hashed."""
    try:
        (values,) = {freeze((operation.key, operation.argument, operation.result))}
    except TypeError, ValueError:
        raise BadInput(
            source or "history",
            operation.line,
            f"key {operation.key!r}, argument {operation.argument!r} or result "
            f"{operation.result!r} cannot be hashed; use immutable values, or lists of them",
        ) from None
    return operation._replace(key=values[0], argument=values[1], result=values[2])


def check(
    history: History, model: Model, *, budget: Budget = DEFAULT_BUDGET, search: str = AUTO
) -> Verdict:
    """Decide whether the history is linearizable.

    Args:
        history: the clients' calls and results.
        model: the sequential specification.
        budget: when to give up; the verdict is then undecided, never a guess.
        search: "depth-first", "just-in-time", or "auto": the first alone for a while, then both
            alternately, each turn twice as long as the one before.

    Returns:
        The verdict; with a counterexample when the history is not linearizable.

    Raises:
        BadInput: an operation that the model does not know, named by file and line.
        UsageError: an unknown ``search``.
    """
    if search != AUTO and search not in SEARCHES:
        known = ", ".join([AUTO, *sorted(SEARCHES)])
        raise UsageError(f"there is no search {search!r}; there are {known}")
    return _Check(history, model, budget, search).run()
