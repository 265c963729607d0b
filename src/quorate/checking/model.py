"""The Model interface: a sequential specification of an object.

Given a state and an operation, a model decides whether the result is legal and which state follows.
It is independent of concurrency, histories and search.

Invariants that the checker relies on:
    * states are hashable and immutable; equal states behave equally
    * ``step`` is deterministic
    * ``step`` accepts any result for an unknown outcome; the checker covers the case that the
      operation never took effect
"""

from collections.abc import Hashable
from typing import Any, Final, Protocol

from quorate.checking.history import Operation


class _Illegal:
    """A sentinel that differs from every state."""

    def __repr__(self) -> str:
        return "ILLEGAL"


ILLEGAL: Final = _Illegal()
"""Returned by ``step`` when the operation's result is impossible in this state."""


class Model(Protocol):
    """A sequential specification.

    Attributes:
        name: as on the command line: "register", "cas-map", "lock" ...
        functions: help text on the argument and result of each supported function.
    """

    name: str
    functions: dict[str, str]

    def initial(self, key: Hashable) -> Hashable:
        """The state of the object ``key`` before any operation."""

    def step(self, state: Any, operation: Operation) -> Hashable:
        """The state after the operation, or ILLEGAL."""

    def only_reads(self, operation: Operation) -> bool:
        """Whether ``step`` returns the same state or ILLEGAL, in *every* state.

        True for reads and no-ops such as a failed cas. The search linearizes these as early as
        possible and drops those of unknown outcome. False is always safe, only slower.
        """

    def enables(self, change: Operation, waiting: Operation) -> bool:
        """Whether ``waiting`` can be legal right after ``change``, in some state.

        The search prunes a branch when an operation is illegal and no remaining operation enables
        it. True is always safe, only slower.
        """

    def partition(self, operation: Operation) -> Hashable:
        """The key of the operation's object; different objects are checked separately.

        Sound because linearizability is local (Herlihy & Wing 1990, theorem 1). Never separate
        objects that one operation touches together (Horn & Kroening 2015: P-compositionality).
        """

    def check_operation(self, operation: Operation) -> str | None:
        """An error message if the operation is malformed, else None."""

    def describe_operation(self, operation: Operation) -> str:
        """A short label for reports: ``write 3``, ``cas 1 -> 2: refused``."""

    def describe_state(self, state: Any) -> str:
        """A short description of the state, for reports."""
