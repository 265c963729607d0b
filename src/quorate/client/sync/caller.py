"""The blocking client's counterpart of ``client/caller.py``: a caller is a thread, not a task."""

import inspect
import threading

from quorate.client.driver import abandoning
from quorate.client.hooks.statements import Action
from quorate.client.sync.recipes.hold import Hold
from quorate.errors import UsageError

CALLS_OVERLAP: bool = False


def current() -> object:
    """The identifier of the calling thread."""
    return threading.get_ident()


def checked_work[T](result: T, name: str = "work") -> T:
    """Return the result of a user's function; refuse a coroutine, which nothing would await."""
    if inspect.iscoroutine(result):
        result.close()
        raise UsageError(f"{name} must be a plain function; for an `async def` use quorate.connect")
    return result


def check_decorated(function: object) -> None:
    """Refuse to decorate a coroutine or generator function: its body would run without the lock."""
    if isinstance(function, (classmethod, staticmethod)):
        raise UsageError(f"put the lock below @{type(function).__name__}")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise UsageError(f"{function!r} is an `async def`; use a lock of quorate.connect")
    if not callable(function) or inspect.isgeneratorfunction(inspect.unwrap(function)):
        raise UsageError(
            f"a lock decorates a function without `yield`, not {function!r}; use `with` inside it"
        )


class Interruption:
    """Stands in for the asyncio class that cancels a block; a thread cannot be cancelled safely."""

    was_sure_at_exit = False

    def __init__(self, hold: Hold) -> None:
        self._hold = hold

    def end(self, _error: BaseException | None) -> bool:
        """Return False: a lost hold never interrupts a thread, so no error comes from that."""
        return False

    def give_up(self) -> None:
        """Release without waiting, because a signal handler has raised during the release."""
        self._hold.engine.abandon(self._hold.contender)

    def giving_up(self) -> Action:
        """``give_up`` as the action of a ``Statement``."""
        return self._hold.engine.posting(abandoning(self._hold.contender))

    def wait_for_threads(self) -> None:
        """Do nothing: only a cancelled asyncio task leaves executor calls running."""
