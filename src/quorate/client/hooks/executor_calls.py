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

anyio, and so FastAPI, has its own threads. If it is installed, the first block imports it and wraps
the function that submits its calls in the same way. The block itself might import it otherwise.

This relies on details of CPython and anyio:
    * ``to_thread`` calls ``loop.run_in_executor``, which an instance attribute can override.
    * anyio looks up ``run_sync_in_worker_thread`` on its backend at every call. If a later version
      has no such function, its threads are not waited for, and the client logs a warning.

Rejected alternatives:
    * Setting a default executor would replace the program's, and miss calls to other executors.
    * Waiting for all of a pool's calls would keep the lock for the work of unrelated tasks.
    * A ``to_thread`` of our own would miss the calls that libraries make inside the block.
    * Inspecting the stacks of anyio's threads would miss a call that is still queued, which anyio
      4.17 runs even after a cancellation.
"""

import asyncio
import socket
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future
from contextvars import ContextVar
from functools import cache, partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from quorate.client.log import work_logger
from quorate.late_imports import late_import

_CANCELLATION_ROUNDS: Final = 16
"""Iterations of the event loop for a cancellation to reach a call; each nested task takes one."""
_OPEN: Final[ContextVar[tuple[ExecutorCalls, ...]]] = ContextVar("quorate_calls", default=())
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class ExecutorCalls:
    """Records the executor calls of the current task, and of tasks it starts, until ``end``."""

    def __init__(self, running: asyncio.AbstractEventLoop | None = None) -> None:
        self.is_open = True
        self._calls: dict[Future[Any], Callable[[], bool]] = {}  # the arguments of ``add``
        self._loop = running or asyncio.get_running_loop()
        loop: Any = self._loop
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.run_in_executor = partial(_run_in_executor, loop, loop.run_in_executor)
            _wrap_anyio()
        _OPEN.set((*_open_calls(), self))

    def end(self, *, has_failed: bool = False) -> asyncio.Future[None] | None:
        """Stop recording; return a future for the end of all abandoned calls; None if none runs.

        A call is abandoned if the wait for it was cancelled but the executor still runs it. After a
        failure every call counts, because a ``gather`` that raises does not cancel its other calls.
        """
        self.is_open = False
        if not self._calls or self._loop.is_closed():
            return None
        ended = self._loop.create_future()

        def collect(rounds: int) -> None:  # no task: a loop that shuts down would cancel it
            if rounds:
                self._loop.call_soon(collect, rounds - 1)
                return
            calls = self._calls.copy().items()
            ends = [end for end, is_abandoned in calls if has_failed or is_abandoned()]
            waits = asyncio.gather(*map(asyncio.wrap_future, ends), return_exceptions=True)
            waits.add_done_callback(lambda _: ended.set_result(None))

        collect(_CANCELLATION_ROUNDS)
        return ended

    def add(self, end: Future[Any], is_abandoned: Callable[[], bool]) -> None:
        """Track one call until ``end`` is done: it has returned, or will never start."""
        self._calls[end] = is_abandoned
        end.add_done_callback(self._calls.pop)


def _open_calls() -> list[ExecutorCalls]:
    return [calls for calls in _OPEN.get() if calls.is_open]


@cache
def _wrap_anyio() -> None:
    try:
        with late_import():
            module = import_module("anyio._backends._asyncio") if find_spec("anyio") else None
        if module is not None:
            backend: Any = getattr(module, "backend_class", module)  # anyio 3 has no class
            wrapper = partial(_run_in_anyio, backend.run_sync_in_worker_thread)
            backend.run_sync_in_worker_thread = staticmethod(wrapper)
    except Exception as error:  # the program may not use anyio at all
        work_logger.warning("locks will not wait for cancelled calls in anyio's threads: %r", error)


async def _run_in_anyio(
    original: Callable[..., Awaitable[object]], func: Callable[..., Any], *args: Any, **options: Any
) -> object:
    blocks, task = _open_calls(), asyncio.current_task()
    if not blocks or task is None:
        return await original(func, *args, **options)
    end: Future[Any] = Future()
    has_left, cancellations = False, task.cancelling()
    for calls in blocks:  # a cancelled task leaves later: with anyio 4.17, after the call's end
        calls.add(end, lambda: has_left or task.cancelling() > cancellations)
    try:
        return await original(partial(_call, end, func), *args, **options)
    finally:
        has_left = True
        end.cancel()  # succeeds only if it has not started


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
        calls.add(end, waiter.cancelled)
    return waiter


def _call(end: Future[None], func: Callable[..., object], *args: object) -> object:
    if not end.set_running_or_notify_cancel():
        return None
    try:
        return func(*args)
    finally:
        end.set_result(None)
