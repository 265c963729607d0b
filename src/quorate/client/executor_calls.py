"""Finds the threads that the block of a lock has started, and that its cancellation left running.

Cancelling ``await asyncio.to_thread(step)`` ends the wait, but not the step, and asyncio has no way
to learn when the step ends. So the first block on an event loop wraps that loop's
``run_in_executor``. Calls from outside a block pass through unchanged.

anyio, and so FastAPI, has threads of its own and no hook. The main loop of such a thread holds the
caller's future and a copy of its context, and a context shows whether a thread runs in it.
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
from typing import Any, Final

_ANYIO: Final = "anyio._backends._asyncio"
_POLL_SECONDS: Final = 0.01
_OPEN: Final[ContextVar[tuple[ExecutorCalls, ...]]] = ContextVar("quorate_calls", default=())
_WRAPPED: Final[weakref.WeakSet[asyncio.AbstractEventLoop]] = weakref.WeakSet()


class ExecutorCalls:
    """The calls that the current task, and tasks that it starts, give to executors from now on."""

    def __init__(self) -> None:
        self.is_open = True
        self.waiters: dict[Future[Any], asyncio.Future[Any]] = {}  # by the call's real end
        loop: Any = asyncio.get_running_loop()
        if loop not in _WRAPPED:
            _WRAPPED.add(loop)
            loop.run_in_executor = partial(_run_in_executor, loop, loop.run_in_executor)
        _OPEN.set((*_open_calls(), self))

    def end(self) -> asyncio.Future[Any] | None:
        """Stop recording. Return the end of the calls that run on after a cancellation, if any."""
        self.is_open = False
        ends = [end for end, waiter in self.waiters.copy().items() if waiter.cancelled()]
        waits: list[Awaitable[Any]] = [*map(asyncio.wrap_future, ends)]
        waits += [
            _until_unused(each) for each in _abandoned_in_anyio() if self in each.get(_OPEN, ())
        ]
        return asyncio.gather(*waits, return_exceptions=True) if waits else None

    def add(self, end: Future[Any], waiter: asyncio.Future[Any]) -> None:
        """Record a call until it has ended."""
        self.waiters[end] = waiter
        end.add_done_callback(self.waiters.pop)


def _open_calls() -> list[ExecutorCalls]:
    return [calls for calls in _OPEN.get() if calls.is_open]


def _abandoned_in_anyio() -> Iterator[Context]:
    """The contexts of the calls that anyio's threads are running for a cancelled caller."""
    if "anyio" not in sys.modules:
        return
    for innermost in sys._current_frames().values():  # noqa: SLF001
        for frame, _ in walk_stack(innermost):
            if frame.f_code.co_name == "run" and frame.f_globals.get("__name__") == _ANYIO:
                values = list(frame.f_locals.values())
                if any(asyncio.isfuture(each) and each.cancelled() for each in values):
                    yield from (each for each in values if type(each) is Context)


async def _until_unused(context: Context) -> None:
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
    if not blocks or func is socket.getaddrinfo:  # a slow name server changes nothing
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
