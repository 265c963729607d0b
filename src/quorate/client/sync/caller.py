"""The thread that runs the block of a lock. Unlike a task, it cannot be interrupted safely."""

from __future__ import annotations

import inspect
import threading
from typing import TypeVar

from quorate.client.sync.recipes.hold import Hold
from quorate.errors import UsageError

T = TypeVar("T")

CALLS_OVERLAP: bool = False


def current() -> object:
    """Identifies the caller."""
    return threading.get_ident()


def checked_work(result: T, name: str = "work") -> T:
    """Check what a caller's function has returned: a coroutine would run too late, or never."""
    if inspect.iscoroutine(result):
        result.close()
        raise UsageError(f"{name} must be a plain function; for an `async def` use quorate.connect")
    return result


def check_decorated(function: object) -> None:
    """Check what a lock decorates: the body of a coroutine or generator would run without it."""
    if isinstance(function, (classmethod, staticmethod)):
        raise UsageError(f"put the lock below @{type(function).__name__}")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise UsageError(f"{function!r} is an `async def`; use a lock of quorate.connect")
    if not callable(function) or inspect.isgeneratorfunction(inspect.unwrap(function)):
        raise UsageError(
            f"a lock decorates a function without `yield`, not {function!r}; use `with` inside it"
        )


class Interruption:
    """The counterpart of ``quorate.client.caller.Interruption``: the block runs to its end."""

    was_sure_at_exit = False

    def __init__(self, hold: Hold) -> None:
        self._hold = hold

    def end(self, _error: BaseException | None) -> bool:
        """No error of the block is an interruption."""
        return False

    def give_up(self) -> None:
        """Release without waiting, because a signal handler has raised during the release."""
        self._hold.engine.abandon(self._hold.contender)

    def wait_for_threads(self) -> None:
        """A thread has ended its own work."""
