"""What the core needs of an actor's class. It says what to run, and is told the outcome."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeAlias

from quorate.client.core.actors.host import Stop
from quorate.protocol.actor_records import Reminder, State

if TYPE_CHECKING:
    from quorate.actors.core.turn import Turn


class Outcome(NamedTuple):
    """How a method has ended.

    Attributes:
        answer: for the caller, as in ``objects/wire.py``; empty if the method was cancelled.
        state: after a method that has succeeded; else None.
        reason: why it has not, in words.
        is_refusal: it has raised ``Refused``, so another run would not help.
    """

    answer: bytes
    state: State | None = None
    reason: str = ""
    is_refusal: bool = False


Done: TypeAlias = Callable[[Outcome], None]


class Instance(Protocol):
    """The object of one activation. Each method calls ``done`` once, perhaps before it returns."""

    def enter(self, state: State, turn: Turn, done: Done) -> Stop | None:
        """Make the object, and run its ``__aenter__``."""

    def command(self, state: State, turn: Turn, done: Done) -> Stop | None:
        """Run the turn's command on this state."""

    def query(self, state: State, turn: Turn, done: Done) -> Stop | None:
        """Run the turn's query on a copy of this state."""

    def exit(self, turn: Turn, done: Done) -> Stop | None:
        """Run its ``__aexit__``."""


class Code(Protocol):
    """An actor's class. A state that equals ``blank`` needs no record."""

    name: str
    version: int
    blank: State | None

    def awaits(self, asked: bytes) -> bool:
        """Whether the method of this call can suspend."""
        ...

    def fit(self, stored: State | None) -> State | str:
        """A stored state, or a new one, as this class has it; or why it cannot."""
        ...

    def following(self, reminder: Reminder, after_ms: int) -> int | None:
        """The first occurrence of a reminder after this date."""

    def instance(self) -> Instance:
        """For a new activation."""
        ...
