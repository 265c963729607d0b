"""Result types of the checker: verdict, counterexample and search budget.

``linearizability.py`` produces verdicts.
``explain.py`` and ``timeline.py`` render them as text and HTML.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from enum import Enum

from quorate.checking.history import Operation


class Answer(Enum):
    """Whether an order of the operations exists that explains every result."""

    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    UNDECIDED = "undecided"  # the budget ran out


@dataclass(frozen=True, slots=True)
class Budget:
    """Limits of a search; reaching one makes the verdict undecided.

    Attributes:
        configurations_max: maximum number of (operations done, state) pairs over all partitions.
            Bounds both time and memory and, unlike a timeout, gives the same verdict everywhere. A
            million take a few seconds and up to 200 MB.
        is_over: optional callback, polled periodically; True ends the search. Lets the caller limit
            time or memory without the checker reading a clock.
    """

    configurations_max: int = 5_000_000
    is_over: Callable[[], bool] | None = None


@dataclass(frozen=True, slots=True)
class Counterexample:
    """The shortest window that has no explanation.

    Attributes:
        key: the object concerned.
        operations: the operations of the window: no order of them explains their results, and
            without the last return one exists. By order of calls.
        before: state in which the window begins, as text.
        longest: the longest order found of a part of the window, with the state after each
            operation, as text.
        stuck: the operations that could have come next, and why none can.
        last: the operation whose return made the window inexplicable; None when not known.
        is_excerpt: no short window was found within the limits. ``operations`` are then only those
            where the search failed, and ``before``, ``longest`` and ``stuck`` are empty.
    """

    key: Hashable
    operations: list[Operation]
    before: str
    longest: list[tuple[Operation, str]]
    stuck: list[tuple[Operation, str]]
    last: Operation | None = None
    is_excerpt: bool = False


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a checker found.

    Attributes:
        answer: see Answer.
        model: name of the model.
        operations: how many were checked.
        partitions: how many objects they were about.
        configurations: how many (done, state) pairs the search visited.
        search: which search decided: "depth-first" or "just-in-time".
        counterexample: only when not linearizable.
        undecided: keys of the objects for which the budget ran out.
    """

    answer: Answer
    model: str
    operations: int
    partitions: int
    configurations: int
    search: str
    counterexample: Counterexample | None = None
    undecided: list[Hashable] = field(default_factory=list)
