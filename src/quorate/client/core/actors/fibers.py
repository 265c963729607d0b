"""Runs generators as *fibers*. Each yields a *wait*: a function that takes a resume callback.

A stopped fiber is never resumed, so none may rely on ``finally``.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeAlias, TypeVar

T = TypeVar("T")

Wait: TypeAlias = Callable[[Callable[..., None]], object]
Steps: TypeAlias = Generator[Wait, Any, T]


class Fibers:
    """Runs generators as coroutines that stop together; ``on_error`` gets their exceptions."""

    def __init__(self, on_error: Callable[[Exception], None]) -> None:
        self.is_stopped = False
        self._on_error = on_error

    def advance(self, steps: Steps[object], value: object = None) -> None:
        """Start or resume a generator, and run it until it waits."""
        while not self.is_stopped:
            resume = _Resume(self, steps)
            try:
                steps.send(value)(resume)
            except StopIteration:
                return
            except Exception as error:
                self._on_error(error)
                return
            if not resume.was_called:
                resume.is_late = True
                return
            value = resume.value


class _Resume:
    """The callback that resumes a waiting generator. Calls after the first are ignored."""

    __slots__ = ("_fibers", "_steps", "is_late", "value", "was_called")

    def __init__(self, fibers: Fibers, steps: Steps[object]) -> None:
        self._fibers, self._steps = fibers, steps
        self.was_called = self.is_late = False
        self.value: object = None

    def __call__(self, value: object = None) -> None:
        if not self.was_called:
            self.was_called, self.value = True, value
            if self.is_late:
                self._fibers.advance(self._steps, value)
