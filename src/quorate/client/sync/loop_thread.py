"""An event loop in a daemon thread, and the passing of results from it.

A signal handler runs between any two instructions of the main thread, and may use the client. So
callers never hold a lock that the handler or the loop needs, as ``concurrent.futures`` would.
"""

from __future__ import annotations

import _thread
import asyncio
import os
import selectors
import threading
from functools import cache
from types import BuiltinFunctionType
from typing import Generic, TypeVar

T = TypeVar("T")


class Outcome(Generic[T]):
    """A future that the loop's thread completes and one other thread waits for."""

    __slots__ = ("_error", "_gate", "_is_done", "_value")
    _value: T

    def __init__(self) -> None:
        self._error: BaseException | None = None
        self._is_done = False
        self._gate = threading.Lock()
        self._gate.acquire()

    def done(self) -> bool:
        """Whether it has a value or an error."""
        return self._is_done

    def set_result(self, value: T) -> None:
        """Complete it with a value."""
        self._value, self._is_done = value, True
        self._gate.release()

    def set_exception(self, error: BaseException) -> None:
        """Complete it with an error."""
        self._error, self._is_done = error, True
        self._gate.release()

    def result(self) -> T:
        """Wait; return the value or raise the error."""
        self._gate.acquire()
        if self._error is not None:
            raise self._error
        return self._value


class LoopThread:
    """A running event loop."""

    def __init__(self, *, is_shared: bool) -> None:
        self.loop = _greenlet_loop() if is_shared else asyncio.new_event_loop()
        self._is_shared = is_shared
        self._thread = threading.Thread(target=self._run, name="quorate-client", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        self.loop.run_forever()
        self.loop.close()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return threading.get_ident() == self._thread.ident

    def release(self) -> None:
        """End the thread, unless other clients use it."""
        if not self._is_shared:
            self.loop.call_soon_threadsafe(self.loop.stop)
            self._thread.join()


def loop_thread() -> LoopThread:
    """A loop for one more client.

    Under gevent's patches all threads are greenlets of one real thread, in which asyncio runs only
    one loop; there the clients of a process share it.
    """
    start: object = _thread.start_new_thread
    if isinstance(start, BuiltinFunctionType):
        return LoopThread(is_shared=False)
    lock, threads = _shared(os.getpid())
    with lock:  # starting a thread switches greenlets
        if not threads:
            threads.append(LoopThread(is_shared=True))
    return threads[0]


def _greenlet_loop() -> asyncio.AbstractEventLoop:
    """A loop that stands still in a forked child, as that of a real thread does.

    A greenlet survives a fork. It would resume the parent's session, and take its wake-ups.
    """
    selector, pid = selectors.DefaultSelector(), os.getpid()
    select = selector.select

    def select_in_parent(timeout: float | None = None) -> object:
        events = select(timeout)
        if os.getpid() != pid:
            threading.Event().wait()
        return events

    vars(selector)["select"] = select_in_parent
    return asyncio.SelectorEventLoop(selector)


@cache
def _shared(_pid: int) -> tuple[threading.Lock, list[LoopThread]]:
    return threading.Lock(), []
