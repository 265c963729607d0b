"""Ends the tasks that a failed command leaves at work on its actor.

When one branch of ``asyncio.gather`` raises, the others go on. They would change fields after the
undo, and the next command would save that. A library's task that the command happened to start,
such as the reader of a connection pool, has no reference to the actor and is left alone.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Collection
from contextvars import Context
from typing import Any

from quorate.client.actor_handles import RUNNING


def current_task() -> object:
    """The asyncio task that is running; None in the simulator."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


async def end_strays(it: object, kept: Collection[object]) -> bool:
    """Cancel the current method's other tasks that refer to ``it``, and wait for them.

    Returns:
        Whether it has a task among ``kept``, which is meant to outlive it and goes on.
    """
    if (current := current_task()) is None:
        return False
    tasks, running = asyncio.all_tasks() - {current}, RUNNING.get()
    own = [task for task in tasks if _context_of(task).get(RUNNING) is running]
    meant = [task for task in own if any(task is each for each in kept)]
    if strays := [task for task in own if task not in meant and _refers_to(task, it)]:
        for task in strays:
            task.cancel()
        await asyncio.wait(strays)
    return bool(meant)


def _context_of(task: Any) -> Context:
    if hasattr(task, "get_context"):  # from Python 3.12
        return task.get_context() or Context()
    found = [*gc.get_referents(task), getattr(task, "_context", None)]
    return next((each for each in found if isinstance(each, Context)), Context())


def _refers_to(task: Any, it: object) -> bool:
    work = task.get_coro()
    while (frame := getattr(work, "cr_frame", None)) is not None:
        if any(each is it for each in frame.f_locals.values()):
            return True
        work = work.cr_await
    return False
