"""The threads in which jobs run: how one is stopped at its time limit, and what gevent changes."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from functools import partial
from importlib import import_module
from typing import Any, TypeVar

from quorate.late_imports import late_import

T = TypeVar("T")


class Cancellable:
    """One call of a plain function, in which another thread may raise ``CancelledError`` once.

    Python raises it between two instructions, so a thread that waits in a system call gets it only
    when that returns. Under gevent it is raised where the greenlet waits.
    """

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._raise: Callable[[], object] | None = None

    def call(self, function: Callable[[], T]) -> T:
        """Call ``function``. A cancellation comes out of this call, or not at all."""
        try:
            self._raise = self._raiser()
            return function()
        finally:
            with self._mutex:
                self._raise = None
            for _ in range(2):  # Python raises a pending exception at a loop's jump at the latest
                pass

    def cancel(self) -> None:
        """Raise in the call's thread, if the call is in progress. Call this only once."""
        with self._mutex:
            if self._raise is not None:
                self._raise()

    def _raiser(self) -> Callable[[], object]:
        if (gevent := _gevent()) is not None:
            greenlet = gevent.getcurrent()

            def throw() -> None:
                if self._raise is not None:
                    greenlet.throw(asyncio.CancelledError())

            return partial(gevent.get_hub().loop.run_callback_threadsafe, throw)
        with late_import():
            ctypes = import_module("ctypes")
        thread = ctypes.c_ulong(threading.get_ident())
        error = ctypes.py_object(asyncio.CancelledError)
        return partial(ctypes.pythonapi.PyThreadState_SetAsyncExc, thread, error)


def run_on_new_loop(coroutine: Coroutine[Any, Any, T]) -> T:
    """``asyncio.run``; under gevent in a real thread, since greenlets share a running loop."""
    if _gevent() is None:
        return asyncio.run(coroutine)
    with late_import():
        pool = import_module("gevent.threadpool").ThreadPool(1)
    try:
        result: T = pool.spawn(copy_context().run, asyncio.run, coroutine).get()
    finally:
        pool.kill()
    return result


def _gevent() -> Any:
    """The module ``gevent`` if it has turned threads into greenlets; else None."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_module_patched("threading") else None
