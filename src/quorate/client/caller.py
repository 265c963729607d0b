"""The task that runs the block of a lock: it is cancelled when the hold is lost.

This follows ``asyncio.timeout``, so that a cancellation from outside is never taken for ours.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import TypeVar

from quorate.client.executor_calls import ExecutorCalls
from quorate.client.log import work_logger
from quorate.client.recipes.hold import Hold
from quorate.errors import UsageError

T = TypeVar("T")

CALLS_OVERLAP: bool = True
"""A caller can make a call before its last one has returned."""


def current() -> object:
    """Identifies the caller."""
    return asyncio.current_task()


def checked_work(result: Awaitable[T], name: str = "work") -> Awaitable[T]:
    """Check what a caller's function has returned."""
    found: object = result
    if not inspect.isawaitable(found):
        raise UsageError(f"{name} must be an `async def`; for a plain function use connect_sync")
    return result


def check_decorated(function: Callable[..., object]) -> None:
    """Check what a lock decorates."""
    if not inspect.iscoroutinefunction(function):
        raise UsageError(
            f"this lock decorates an `async def` without `yield`, not {function!r}; "
            "for a plain function use connect_sync"
        )


class Interruption:
    """Cancels the current task if a hold is lost before ``end``.

    Attributes:
        was_sure_at_exit: the block ended with a sure hold, which was then kept for its threads.
    """

    def __init__(self, hold: Hold) -> None:
        self._task = asyncio.current_task()
        self._cancelling = self._task.cancelling() if self._task is not None else 0
        self._has_cancelled = self.was_sure_at_exit = False
        self._hold, self._calls = hold, ExecutorCalls()
        # Always from the event loop: Python 3.11 cannot take back a task's cancellation of itself.
        hold.on_lost(self._cancel)

    def _cancel(self) -> None:
        if self._task is not None:
            self._has_cancelled = self._task.cancel("the hold was lost")

    def end(self, error: BaseException | None) -> bool:
        """Stop interrupting; return whether the block's error is this cancellation alone."""
        task, self._task = self._task, None
        if task is None or not self._has_cancelled:
            return False
        return task.uncancel() <= self._cancelling and isinstance(error, asyncio.CancelledError)

    def give_up(self) -> None:
        """Release without waiting, because the exit was cancelled. A begun release goes on."""
        if self._calls.is_open:
            hold = self._hold
            if (running := self._calls.end()) is None:
                hold.engine.abandon(hold.contender)
            else:
                running.add_done_callback(lambda _: hold.engine.abandon(hold.contender))

    async def wait_for_threads(self) -> None:
        """Keep others out while a thread runs on that the block has stopped waiting for."""
        running = self._calls.end()
        hold = self._hold
        if running is None or hold.engine.is_forked:
            return
        self.was_sure_at_exit = hold.is_sure
        await hold.engine.release_after(hold.contender, running)
        if not running.done():
            text = "%s: a thread of a block that has ended still runs after a lease; releasing"
            work_logger.warning(text, hold.contender.parent)
