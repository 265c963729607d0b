"""Cancels the task inside ``async with lock`` if the lock is lost; checks users' functions.

Cancellations are counted as in ``asyncio.timeout``, so one from outside is never mistaken for ours.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable

from quorate.client.hooks.executor_calls import ExecutorCalls
from quorate.client.hooks.statements import Action
from quorate.client.log import work_logger
from quorate.client.recipes.hold import Hold
from quorate.errors import UsageError

CALLS_OVERLAP: bool = True
"""Whether one caller can have several calls in progress, as with ``asyncio.gather``."""


def current() -> object:
    """The current task, which identifies the caller."""
    return asyncio.current_task()


def checked_work[T](result: Awaitable[T], name: str = "work") -> Awaitable[T]:
    """Return the result of a user's function; raise ``UsageError`` unless it is awaitable."""
    found: object = result
    if not inspect.isawaitable(found):
        raise UsageError(f"{name} must be an `async def`; for a plain function use connect_sync")
    return result


def check_decorated(function: Callable[..., object]) -> None:
    """Raise ``UsageError`` unless the function that a lock decorates is a coroutine function."""
    if not inspect.iscoroutinefunction(function):
        raise UsageError(
            f"this lock decorates an `async def` without `yield`, not {function!r}; "
            "for a plain function use connect_sync"
        )


class Interruption:
    """Cancels the current task if a hold is lost before ``end``.

    Attributes:
        was_sure_at_exit: the block has left threads running, and still had its hold when it exited.
    """

    def __init__(self, hold: Hold) -> None:
        self._task = asyncio.current_task()
        self._cancelling = self._task.cancelling() if self._task is not None else 0
        self._has_cancelled = self._has_failed = self.was_sure_at_exit = False
        self._hold, self._calls = hold, ExecutorCalls()
        self._running: asyncio.Future[None] | None = None
        hold.on_lost(self._cancel)  # always called from the event loop

    def _cancel(self) -> None:
        if self._task is not None:
            self._has_cancelled = self._task.cancel("the hold was lost")

    def end(self, error: BaseException | None) -> bool:
        """Stop watching the hold; return whether ``error`` is a cancellation by its loss alone."""
        task, self._task, self._has_failed = self._task, None, error is not None
        if task is None or not self._has_cancelled:
            return False
        return task.uncancel() <= self._cancelling and isinstance(error, asyncio.CancelledError)

    def give_up(self) -> None:
        """After an interrupted exit: release in the background, once the block's threads end."""
        hold, self._task = self._hold, None
        if self._calls.is_open:
            self._running = self._calls.end(has_failed=True)
        if self._running is None:
            hold.engine.abandon(hold.contender)
        else:
            self._running.add_done_callback(lambda _: hold.engine.abandon(hold.contender))

    def giving_up(self) -> Action:
        """``give_up`` as the action of a ``Statement``."""
        return self._hold.engine.posting(lambda _: self.give_up())

    async def wait_for_threads(self) -> None:
        """Delay the release, by at most a lease, while abandoned executor calls still run."""
        running = self._running = self._calls.end(has_failed=self._has_failed)
        hold = self._hold
        if running is None or hold.engine.is_forked:
            return
        self.was_sure_at_exit = hold.is_sure
        await hold.engine.release_after(hold.contender, running)
        if not running.done():
            text = "%s: a thread of a block that has ended still runs after a lease; releasing"
            work_logger.warning(text, hold.contender.parent)
