"""Runs generators as *fibers*. Each yields a *wait*: a function that takes a resume callback.

A stopped fiber is never resumed, so none may rely on ``finally``.
"""

from collections.abc import Callable, Generator
from typing import Any, TypeAlias, TypeVar

from msgspec import Struct

T = TypeVar("T")

Wait: TypeAlias = Callable[[Callable[..., None]], object]
Steps: TypeAlias = Generator[Wait, Any, T]


class Fibers:
    """Runs generators as coroutines that stop together; ``on_error`` gets their exceptions."""

    def __init__(self, on_error: Callable[[Exception], None]) -> None:
        self.is_stopped = False
        self._on_error = on_error

    def close(self) -> None:
        """Stop, and drop ``on_error``, which forms a cycle with an owner whose method it is."""
        self.is_stopped, self._on_error = True, lambda _: None

    def advance(self, steps: Steps[object], value: object = None) -> None:
        """Start or resume a generator, and run it until it waits."""
        while not self.is_stopped:
            try:
                steps.send(value)((resume := _Resume()).call)
            except StopIteration:
                return
            except Exception as error:
                self._on_error(error)
                return
            if not resume.was_called:
                resume.waiting = resume, self, steps
                return
            value = resume.value


class _Resume(Struct, eq=False):
    """Its ``call`` resumes a waiting generator. Calls after the first are ignored.

    An inner generator may have the only other reference to it, through a request. If the collector
    closed that one first, the outer one would be freed during the close, and Python would print
    "generator already executing". So it refers to itself for as long as it refers to the fiber.
    """

    waiting: tuple[_Resume, Fibers, Steps[object]] | None = None
    was_called: bool = False
    value: object = None

    def call(self, value: object = None) -> None:
        if not self.was_called:
            self.was_called, self.value = True, value
            if self.waiting is not None:
                (_, fibers, steps), self.waiting = self.waiting, None
                fibers.advance(steps, value)
