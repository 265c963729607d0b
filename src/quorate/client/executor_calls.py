"""Tracks executor calls made under a lock, so that the lock is kept until their threads finish.

Cancelling ``await asyncio.to_thread(step)`` ends the wait but not ``step``, and asyncio cannot tell
when ``step`` ends. So the first ``async with lock`` block on an event loop wraps that loop's
``run_in_executor``. Calls from outside such a block pass through unchanged. For example:

    1. Inside the block, a task awaits ``to_thread(step)``. The wrapper records two futures:
       ``waiter``, which the task awaits, and ``end``, which the pool's thread completes.
    2. A timeout cancels ``waiter``, and the task reaches ``__aexit__`` while ``step`` still runs. A
       release at this point would let the next holder run at the same time as ``step``.
    3. ``__aexit__`` finds the cancelled ``waiter``, and waits for ``end``, at most for one lease.
    4. ``step`` returns, its thread completes ``end``, and the client releases the lock.

anyio, and so FastAPI, has its own threads and no hook, so their stacks are inspected instead.

This relies on details of CPython and anyio:
    * ``to_thread`` calls ``loop.run_in_executor``, which an instance attribute can override.
    * A function of anyio's worker thread has the caller's future and a copy of its context in local
      variables. If anyio changes that, its threads are silently not waited for.
    * The waiting task has that context in a local variable too. Its future tells nothing of a
      cancellation: from version 4.17 on, anyio does not cancel it.
    * ``Context.run`` raises ``RuntimeError`` while another thread runs in that context.

Rejected alternatives:
    * Setting a default executor would replace the program's, and miss calls to other executors.
    * Waiting for all of a pool's calls would keep the lock for the work of unrelated tasks.
    * A ``to_thread`` of our own would miss the calls that libraries make inside the block.
"""

from __future__ import annotations

import asyncio
import socket
import sys
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import suppress
from contextvars import Context, ContextVar
from functools import partial
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

_ANYIO: Final = "anyio._backends._asyncio"
_POLL_SECONDS: Final = 0.01
_OPEN: Final[ContextVar[tuple[ExecutorCalls, ...]]] = ContextVar("quorate_calls", default=())
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class ExecutorCalls:
    """Records the executor calls of the current task, and of tasks it starts, until ``end``."""

    def __init__(self) -> None:
        self.is_open = True
        self.waiters: dict[Future[Any], asyncio.Future[Any]] = {}  # {end: waiter}; see ``add``
        loop: Any = asyncio.get_running_loop()
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.run_in_executor = partial(_run_in_executor, loop, loop.run_in_executor)
        _OPEN.set((*_open_calls(), self))

    def end(self) -> asyncio.Future[Any] | None:
        """Stop recording; return a future for the end of all abandoned calls, or None if none.

        A call is abandoned if the wait for it was cancelled but the executor still runs it.
        """
        self.is_open = False
        ends = [end for end, waiter in self.waiters.copy().items() if waiter.cancelled()]
        waits: list[Awaitable[Any]] = [*map(asyncio.wrap_future, ends)]
        own = [each for each in _running_in_anyio() if self in each.get(_OPEN, ())]
        waits += [_until_unused(each) for each in own if not _is_awaited(each)]
        return asyncio.gather(*waits, return_exceptions=True) if waits else None

    def add(self, end: Future[Any], waiter: asyncio.Future[Any]) -> None:
        """Track one call: the executor completes ``end``, and the task awaits ``waiter``."""
        self.waiters[end] = waiter
        end.add_done_callback(self.waiters.pop)


def _open_calls() -> list[ExecutorCalls]:
    return [calls for calls in _OPEN.get() if calls.is_open]


def _running_in_anyio() -> Iterator[Context]:
    """The contexts of the calls for which anyio's threads have not delivered a result."""
    if "anyio" not in sys.modules:
        return
    for innermost in sys._current_frames().values():  # noqa: SLF001
        for frame, _ in walk_stack(innermost):
            values = _anyio_locals(frame)
            if any(asyncio.isfuture(it) and (it.cancelled() or not it.done()) for it in values):
                yield from (each for each in values if type(each) is Context)


def _is_awaited(context: Context) -> bool:
    """Whether a task that nobody has cancelled waits for the call of anyio with this context."""
    for task in asyncio.all_tasks():
        step: Any = None if task.cancelling() else task.get_coro()
        while frame := getattr(step, "cr_frame", None):
            if any(each is context for each in _anyio_locals(frame)):
                return True
            step = step.cr_await
    return False


def _anyio_locals(frame: FrameType) -> list[Any]:
    return list(frame.f_locals.values()) if frame.f_globals.get("__name__") == _ANYIO else []


async def _until_unused(context: Context) -> None:
    """Poll until no thread runs in ``context``, which means that anyio's call has returned."""
    while True:
        await asyncio.sleep(_POLL_SECONDS)  # first, since a thread may be about to enter
        with suppress(RuntimeError):  # a context cannot be entered twice
            context.run(int)
            return


def _run_in_executor(
    loop: asyncio.AbstractEventLoop,
    original: Callable[..., asyncio.Future[Any]],
    executor: Executor | None,
    func: Callable[..., Any],
    *args: object,
) -> asyncio.Future[Any]:
    blocks = _open_calls()
    if not blocks or func is socket.getaddrinfo:  # a lookup has no effect to protect
        return original(executor, func, *args)
    if executor is None:
        end: Future[Any] = Future()
        waiter = original(None, _call, end, func, *args)
        waiter.add_done_callback(lambda _: end.cancel())  # succeeds only if it has not started
    else:  # a process pool could not pickle ``_call``
        end = executor.submit(func, *args)
        waiter = asyncio.wrap_future(end, loop=loop)
    for calls in blocks:
        calls.add(end, waiter)
    return waiter


def _call(end: Future[None], func: Callable[..., object], *args: object) -> object:
    if not end.set_running_or_notify_cancel():
        return None
    try:
        return func(*args)
    finally:
        end.set_result(None)
