"""Finds out whether a failed command has left tasks behind.

When one branch of ``asyncio.gather`` raises, the others go on. They would change fields after the
undo, and the next command would save that. Neither they nor their threads can be stopped for
certain, so the activation ends, and they keep an object that nobody saves.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from quorate.client.actors.handles import RUNNING

_INTERVAL_FACTOR: Final = 10
"""The least interval between two scans of all tasks, as a multiple of the time that a scan took."""


class TaskCounter:
    """Counts the tasks of each running method. That scans all tasks, so callers share one scan."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._next: asyncio.Future[dict[object, int]] | None = None
        self._now_ms, self._due_ms = now_ms, 0

    async def has_leaked_tasks(self) -> bool:
        """Whether a task that the calling actor method has started is still running."""
        await asyncio.sleep(0)  # lets cancelled tasks end first
        if self._next is None:
            loop = asyncio.get_running_loop()
            self._next = loop.create_future()
            loop.call_later(max(self._due_ms - self._now_ms(), 0) / 1000, self._count, self._next)
        return (await asyncio.shield(self._next)).get(RUNNING.get(), 0) > 1

    def _count(self, result: asyncio.Future[dict[object, int]]) -> None:
        began_ms, counts = self._now_ms(), dict[object, int]()
        for task in asyncio.all_tasks():
            running = task.get_context().get(RUNNING)
            counts[running] = counts.get(running, 0) + 1
        self._next, self._due_ms = None, began_ms + _INTERVAL_FACTOR * (self._now_ms() - began_ms)
        result.set_result(counts)


def is_awaited_by(method: object) -> bool:
    """Whether the current task is a method's own, or one for which asyncio waits, as in gather."""
    task = asyncio.current_task()
    callbacks = [getattr(it, "func", it) for it, _ in getattr(task, "_callbacks", None) or ()]
    return task is method or any(
        isinstance(getattr(each, "__self__", None), asyncio.Task)
        or str(getattr(each, "__module__", "")).startswith("asyncio.")
        for each in callbacks
    )
