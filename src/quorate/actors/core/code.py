"""The interface through which the core runs users' classes; ``instance.py`` implements it."""

from typing import Protocol

from quorate.actors.core.method_run import Done, MethodRun, Outcome
from quorate.client.core.actors.host import Stop
from quorate.protocol.actor_records import Reminder, State


class Instance(Protocol):
    """A user's object. A method with ``done`` calls it once, and may return how to cancel it."""

    def load(self, state: State) -> Outcome | None:
        """Create the user's object with the fields of ``state``; None if ``enter`` must follow."""

    def enter(self, run: MethodRun, done: Done) -> Stop | None:
        """Run the ``__aenter__`` of the user's object."""

    def prepare(self, state: State, run: MethodRun) -> bool:
        """Give the fields the values of ``state``; False if that takes a new object."""
        ...

    def known_answer(self, state: State | None, asked: bytes) -> bytes:
        """The answer of a query that only returns fields, if it has run on ``state``."""
        ...

    def needs_turn(self, state: State | None, asked: bytes) -> bool:
        """Whether a query on ``state`` may see the unsaved changes of commands beside it."""
        ...

    def is_undone(self, state: State | None) -> bool:
        """Whether such a query may have seen changes that ``state``, the latest, lacks."""
        ...

    def command(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the method of ``run.job`` after ``prepare``; if it fails, undo its changes."""

    def query(self, state: State, run: MethodRun, done: Done) -> Stop | None:
        """Run the query of ``run.job`` on a copy of ``state``."""

    def exit(self, run: MethodRun, done: Done) -> Stop | None:
        """Run the ``__aexit__`` of the user's object, if it has one."""


class Code(Protocol):
    """A user's actor class."""

    name: str
    version: int
    has_fields: bool

    def awaits(self, asked: bytes) -> bool:
        """Whether the method that the encoded call ``asked`` names can suspend."""
        ...

    def fingerprint(self, asked: bytes) -> bytes:
        """What the receipt of that call compares (``receipts.fingerprint_of``)."""
        ...

    def fit(self, stored: State | None) -> State | str:
        """Convert a stored state (None: a new actor) for this class; a string says why not."""
        ...

    def next_occurrence(self, reminder: Reminder, after_ms: int) -> int | None:
        """The date at which a reminder is next due after ``after_ms``; None if never again.

        Raises:
            QuorateError: this process cannot compute its schedule.
        """

    def instance(self) -> Instance:
        """Make the ``Instance`` for a new activation; no user's code runs yet."""
        ...
