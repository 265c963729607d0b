"""The threads in which jobs run: how one is stopped at its time limit, and what gevent changes."""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from importlib import import_module
from types import FrameType
from typing import Any, Final, TypeVar

from quorate.client.hooks.frame_traps import raise_in_frames
from quorate.late_imports import late_import

T = TypeVar("T")

GRACE_SECONDS: Final = 0.25
"""How long work that watches its hold has to return by itself."""

_RETRY_SECONDS: Final = 0.005
_LOCKING: Final = frozenset({"importlib", "logging", "queue", "threading"})
"""An exception between two instructions of these modules can leave a lock held for ever."""
_WAITING: Final = frozenset({"wait", "join", "flush"})
"""Their functions that clean up after an exception in the call in which they block."""


class Cancellable:
    """One call of a plain function, in which ``CancelledError`` can be raised once.

    Python raises it between two instructions, so a thread that waits in a system call gets it only
    when that returns. Under gevent it is raised where the greenlet waits.
    """

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._try_raise: Callable[[], bool] = bool  # before the call, it fails
        self._is_over = False
        self._seen: object = None

    def call(self, function: Callable[[], T]) -> T:
        """Call ``function``. A cancellation comes out of this call, or not at all."""
        try:
            if (gevent := _gevent()) is None:
                self._try_raise = partial(self._raise_in_thread, threading.get_ident())
            else:
                self._try_raise = partial(self._raise_in_greenlet, gevent, gevent.getcurrent())
            return function()
        finally:
            with self._mutex:
                self._is_over, self._try_raise = True, bool  # its own method would form a cycle
            for _ in range(2):  # Python raises a pending exception at a loop's jump at the latest
                pass

    def forgo(self) -> None:
        """Record that there will be no call, so that ``cancel`` does not wait for one."""
        self._is_over = True

    def cancel(self) -> None:
        """Start a thread that raises in the call as soon as that is safe. Call this only once."""
        if self._is_over:
            return
        with suppress(RuntimeError):  # too many threads
            threading.Thread(target=self._cancel, name="quorate-job-limit", daemon=True).start()

    def _cancel(self) -> None:
        time.sleep(GRACE_SECONDS)
        while True:
            with self._mutex:
                if self._is_over or self._try_raise():
                    return
            time.sleep(_RETRY_SECONDS)

    def _raise_in_thread(self, ident: int) -> bool:
        with late_import():
            ctypes = import_module("ctypes")
        thread, error = ctypes.c_ulong(ident), ctypes.py_object(asyncio.CancelledError)
        if (frame := self._safe_frame(ident)) is None:
            return False
        # In its caller, if the frame is about to return from a block.
        frames = [it for it in (frame, frame.f_back) if it and (it is frame or not _is_locking(it))]
        if raise_in_frames(frames, asyncio.CancelledError, _RETRY_SECONDS):
            return True
        if self._safe_frame(ident) is None:  # the thread may have moved on
            return False
        return bool(ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, error))

    def _safe_frame(self, ident: int) -> FrameType | None:
        """The frame in which a thread stands, unless an exception there could leave a lock held."""
        if (frame := sys._current_frames().get(ident)) is None:  # noqa: SLF001 - it is documented
            return None
        before, self._seen = self._seen, (frame.f_code, frame.f_lasti)
        is_waiting = frame.f_code.co_name in _WAITING and before == self._seen
        return frame if is_waiting or not _is_locking(frame) else None

    def _raise_in_greenlet(self, gevent: Any, greenlet: Any) -> bool:
        def throw() -> None:
            if not self._is_over:
                greenlet.throw(asyncio.CancelledError())

        gevent.get_hub().loop.run_callback(throw)
        return True


def _is_locking(frame: FrameType) -> bool:
    """An exception from a trap's own frames would arrive at any instruction of the work."""
    module = str(frame.f_globals.get("__name__"))
    return module == raise_in_frames.__module__ or module.split(".", maxsplit=1)[0] in _LOCKING


def run_on_new_loop[T](coroutine: Coroutine[Any, Any, T]) -> T:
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
