"""A small event loop in a daemon thread, and futures that pass its results to other threads.

It is not asyncio's: under gevent all threads are greenlets of one real thread, in which asyncio
runs only one loop, and that one belongs to the program.

A signal handler runs between any two instructions of the main thread, and may use the client. So
callers never hold a lock that the handler or the loop needs, as ``concurrent.futures`` would.
"""

import errno
import math
import os
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Container, Coroutine, Generator
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any, Final, TypeAlias, TypeVar

from quorate.client.errors import ClientClosed
from quorate.client.hooks.pairing import JOB_CONTENDER
from quorate.client.log import work_logger

T = TypeVar("T")
Call: TypeAlias = Callable[[], object]

_GRACE_SECONDS: Final = 1
"""How long the tasks of other threads may take to end, once the loop is told to stop."""
_SLEEP_SECONDS_MAX: Final = 3_600
_FULL_OR_CLOSED: Final = (
    errno.EWOULDBLOCK,
    errno.EBADF,
    errno.EPIPE,
    errno.ECONNRESET,
    errno.ENOTSOCK,
)


class Cancelled(BaseException):
    """Raised in a task whose caller has stopped waiting."""


class Outcome[T]:
    """A future on which one thread blocks until the result of its call is set."""

    __slots__ = ("_error", "_gate", "_is_done", "_value")
    _value: T

    def __init__(self) -> None:
        self._error: BaseException | None = None
        self._is_done = False
        self._gate = threading.Lock()
        self._gate.acquire()

    def done(self) -> bool:
        """Whether a result or an exception has been set."""
        return self._is_done

    def set_result(self, value: T) -> None:
        """Store the result, and unblock the waiting thread."""
        self._value, self._is_done = value, True
        self._gate.release()

    def set_exception(self, error: BaseException) -> None:
        """Store an exception, and unblock the waiting thread."""
        self._error, self._is_done = error, True
        self._gate.release()

    def result(self) -> T:
        """Block until completion; return the result or raise the exception. Call it only once."""
        if JOB_CONTENDER.get() is None:
            self._gate.acquire()
        else:  # Python raises the exception of a job's time limit only between waits
            while not self._gate.acquire(timeout=0.1):
                pass
        if self._error is not None:
            raise self._error
        return self._value


class Future:
    """A minimal ``asyncio.Future`` that one ``Task`` can await. Not thread-safe."""

    __slots__ = ("_result", "resume")

    def __init__(self) -> None:
        self._result: tuple[object, BaseException | None] | None = None
        self.resume: Call | None = None

    def done(self) -> bool:
        """Whether a result or an exception has been set."""
        return self._result is not None

    def set_result(self, value: object, error: BaseException | None = None) -> None:
        """Complete the future and schedule the awaiting task. Later calls do nothing."""
        if self._result is None:
            self._result = (value, error)
            if self.resume is not None:
                self.resume()

    def set_exception(self, error: BaseException) -> None:
        """Make the awaiting task raise ``error``, unless the future is done."""
        self.set_result(None, error)

    def cancel(self) -> None:
        """Make the awaiting task raise ``Cancelled``, unless the future is done."""
        self.set_exception(Cancelled())

    def __await__(self) -> Generator[Future, None, Any]:
        if self._result is None:
            yield self
        assert self._result is not None
        value, error = self._result
        if error is not None:
            raise error
        return value


class Task:
    """Runs a coroutine on the loop, and stores its result or exception in ``outcome``."""

    def __init__(
        self, loop: LoopThread, steps: Coroutine[Any, Any, T], outcome: Outcome[T] | None = None
    ) -> None:
        self._loop, self._steps = loop, steps
        self._outcome: Outcome[Any] = outcome or Outcome()
        self._has_caller = outcome is not None
        self._awaited: Future | None = None
        self._must_cancel = False
        loop.tasks[self._outcome] = self

    def cancel(self) -> None:
        """Have ``Cancelled`` raised in the coroutine, at the ``await`` where it is suspended."""
        self._must_cancel = True
        if self._awaited is not None:
            self._awaited.cancel()

    def step(self) -> None:
        """Run the coroutine until it awaits a pending future or ends."""
        must_cancel, self._must_cancel = self._must_cancel, False
        self._awaited = None  # it refers to this task
        try:
            awaited = self._steps.throw(Cancelled()) if must_cancel else self._steps.send(None)
        except StopIteration as end:
            self._outcome.set_result(end.value)
        except Cancelled:
            self._outcome.set_exception(ClientClosed("this client is closed"))
        except Exception as error:
            if not self._has_caller:
                _report_error()
            self._outcome.set_exception(error)
        else:
            self._awaited, awaited.resume = awaited, partial(self._loop.call_soon, self.step)
            return
        del self._loop.tasks[self._outcome]


class _Timer:
    def __init__(self, timers: dict[_Timer, float], call: Call) -> None:
        self.call, self._timers = call, timers

    def cancel(self) -> None:
        self._timers.pop(self, None)


class WakeupSocket:
    """A socket pair with which any thread can interrupt another thread's ``poll`` on ``reader``."""

    def __init__(self) -> None:
        self.reader, self._writer = socket.socketpair()
        self.reader.setblocking(False)
        self._writer.setblocking(False)

    def wake(self) -> None:
        """Make ``reader`` readable until the next ``drain``. Thread-safe."""
        try:
            self._writer.send(b"\0")
        except OSError as error:
            if error.errno not in _FULL_OR_CLOSED:
                raise  # from a signal handler

    def drain(self) -> None:
        """Discard pending wake-ups, so that polling ``reader`` blocks again."""
        try:
            self.reader.recv(4096)
        except BlockingIOError:
            return

    def close(self) -> None:
        """Close both sockets."""
        self._writer.close()
        self.reader.close()


class LoopThread:
    """An event loop in a daemon thread, which starts at once.

    Other threads may use ``call_soon_threadsafe``, ``wakeup`` and ``release``.

    Args:
        on_end: called in the loop's thread just before that thread ends.

    Attributes:
        readers: for each descriptor, what to call when it is readable or has failed.
        writers: for each descriptor, what to call when it is writable or has failed.
        tasks: the unfinished tasks, by their outcomes.
        posts: the callbacks that other threads have queued, in order.
        idle: called between iterations to wait for work; ``wait`` unless the driver replaces it.
        wakeup: interrupts ``wait``.
        caller_wakeup: interrupts a calling thread that polls the socket itself (``lane.py``).
        ident: the identifier of the loop's thread.
    """

    def __init__(self, on_end: Callable[[LoopThread], None]) -> None:
        self.readers: dict[int, Call] = {}
        self.writers: dict[int, Call] = {}
        self.tasks: dict[Outcome[Any], Task] = {}
        self.posts: deque[Call] = deque()
        self.idle: Callable[[], list[Call]] = self.wait
        with ExitStack() as undo:  # both here, so that a lack of descriptors reaches a caller
            self.wakeup = undo.enter_context(closing(WakeupSocket()))
            self.caller_wakeup = WakeupSocket()
            undo.pop_all()
        self._ready: deque[Call] = deque()
        self._timers: dict[_Timer, float] = {}
        self._due = math.inf  # no timer is earlier
        self._is_sleeping = self._is_stopping = self._is_closed = False
        self._pid = os.getpid()
        self._thread = threading.Thread(
            target=self._run, args=[on_end], name="quorate-client", daemon=True
        )
        self._thread.start()
        self.ident = self._thread.ident

    def call_soon_threadsafe(self, callback: Call) -> None:
        """Queue a callback from any thread. It is dropped if the loop has ended."""
        if not self._is_closed:
            self.posts.append(callback)
            if self._is_sleeping:
                self.wakeup.wake()

    def release(self) -> None:
        """Stop the loop and join its thread. Tasks are cancelled after a grace period."""
        self.call_soon_threadsafe(self._stop)
        self._thread.join()

    def is_closed(self) -> bool:
        """Whether the loop has ended."""
        return self._is_closed

    # ---- in the loop's thread ------------------------------------------------------------------

    def create_future(self) -> Future:
        """Make a future that one task can await."""
        return Future()

    def call_soon(self, callback: Call) -> None:
        """Schedule a callback to run before the loop waits again."""
        self._ready.append(callback)

    def call_later(self, seconds: float, callback: Call) -> _Timer:
        """Schedule a callback to run after a delay; return a timer that can be cancelled."""
        timer = _Timer(self._timers, callback)
        due = self._timers[timer] = time.monotonic() + seconds
        self._due = min(self._due, due)
        return timer

    @property
    def has_work(self) -> bool:
        """Whether another thread has queued a callback, or a timer is due."""
        if not self.posts and self._due <= time.monotonic():
            self._due = min(self._timers.values(), default=math.inf)  # it may have been cancelled
        return bool(self.posts) or self._due <= time.monotonic()

    def wait(self, seconds: float = _SLEEP_SECONDS_MAX, ignored: Container[int] = ()) -> list[Call]:
        """Poll all descriptors but ``ignored``; return the callbacks of those that are ready.

        The wait also ends at a wake-up, at the next timer, and after ``seconds``.
        """
        wakeup = self.wakeup.reader.fileno()
        reading = [wakeup, *[each for each in self.readers if each not in ignored]]
        self._is_sleeping = True  # set before ``posts`` is read, or a wake-up could be lost
        seconds = 0 if self.posts else max(min(seconds, self._due - time.monotonic()), 0)
        readable, writable = _poll(reading, list(self.writers), seconds)
        self._is_sleeping = False
        if os.getpid() != self._pid:
            # gevent's threads survive a fork. Block for ever, to stay off the parent's session.
            threading.Event().wait()
        if wakeup in readable:
            self.wakeup.drain()
        calls = [self.readers[each] for each in readable if each != wakeup]
        return calls + [self.writers[each] for each in writable]

    def run_ready(self) -> None:
        """Run the scheduled callbacks, including any that they schedule; log their exceptions."""
        ready = self._ready
        while ready:
            try:
                ready.popleft()()
            except Exception:
                _report_error()

    def _run(self, on_end: Callable[[LoopThread], None]) -> None:
        ready = self._ready
        try:
            while self.tasks or not self._is_stopping:
                ready.extend(self.idle())
                for _ in range(len(self.posts)):
                    ready.append(self.posts.popleft())
                if self._due <= time.monotonic():
                    self._take_timers()
                self.run_ready()
        finally:
            self._is_closed = True
            self.wakeup.close()
            self.caller_wakeup.close()
            on_end(self)

    def _take_timers(self) -> None:
        now = time.monotonic()
        for timer in [timer for timer, due in self._timers.items() if due <= now]:
            self._ready.append(partial(self._fire, timer))
        self._due = min((due for due in self._timers.values() if due > now), default=math.inf)

    def _fire(self, timer: _Timer) -> None:
        if self._timers.pop(timer, None) is not None:
            timer.call()

    def _stop(self) -> None:
        if self._is_stopping:
            for task in self.tasks.values():
                task.cancel()
        self._is_stopping = True
        self.call_later(_GRACE_SECONDS, self._stop)


def _report_error() -> None:
    with suppress(Exception):  # from a log handler
        work_logger.exception("the client's thread has met an error")


def _poll(reading: list[int], writing: list[int], seconds: float) -> tuple[list[int], list[int]]:
    """Wait up to ``seconds``; return the readable and the writable descriptors.

    A failed descriptor counts as ready. ``select`` is a fallback: it refuses high descriptors.
    """
    if not hasattr(select, "poll"):
        readable, writable, failed = select.select(reading, writing, writing, seconds)
        return readable, writable + failed
    poll = select.poll()
    for each in reading:
        poll.register(each, select.POLLIN)
    for each in writing:
        poll.register(each, select.POLLOUT | (select.POLLIN if each in reading else 0))
    events = poll.poll(math.ceil(seconds * 1000))
    return (
        [each for each, event in events if event != select.POLLOUT and each in reading],
        [each for each, event in events if event != select.POLLIN and each in writing],
    )
