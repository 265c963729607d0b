"""One life of a blocking client in one process: its driver and thread, and the calls that wait.

A session must send heartbeats while the program computes, or it loses its locks, so each opening
has a thread (``thread_driver.py``). A caller posts its work to that thread, and waits for an
``Outcome``. If no other call is in progress, it may do the I/O itself instead (``lane.py``).

The thread is a daemon, so a program can exit without closing its client. It does not survive
``fork``: in a child, the opening sends nothing and refuses to wait.

Nothing here takes a lock, which a fork, a signal handler or gevent's patches could leave locked.
Of several threads that want to create something, ``dict.setdefault`` chooses one.

Invariant: every call ends. A caller registers before it checks ``is_over``, and closing sets that
flag before it fails the registered calls.
"""

import atexit
import os
import ssl
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final, TypeVar

from quorate.client.clock import now_ms
from quorate.client.core.effects import SessionSettings
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.driver import FORKED
from quorate.client.errors import ClientClosed
from quorate.client.hooks.pairing import JOB_CONTENDER
from quorate.client.sync.lane import Lane
from quorate.client.sync.loop_thread import LoopThread, Outcome, Task
from quorate.client.sync.thread_driver import ThreadDriver
from quorate.errors import OutcomeUnknown, UsageError

T = TypeVar("T")

_FORKS: Final[list[None]] = []
"""One item for each fork between the first process and this one."""

_CLOSED_AT_EXIT: Final[set[Opening]] = set()


class Opening:
    """Begins at most once, and ends for good.

    Attributes:
        thread: None until it has begun.
        is_over: it refuses all calls.
        has_replicas: a merging value has used it.
    """

    def __init__(self, driver: ThreadDriver) -> None:
        self.driver = driver
        self.thread: LoopThread | None = None
        self.is_over = self.has_replicas = False
        self._pid, self._forks = os.getpid(), len(_FORKS)
        self._chosen: dict[str, LoopThread | None] = {}  # None: it was closed before any use
        self._successors: dict[tuple[int, int], Opening] = {}
        self._end_calls = count()
        self._waiting: set[Outcome[Any]] = set()

    @property
    def is_forked(self) -> bool:
        """Whether it is of another process. A pid may be reused, and uWSGI forks without hooks."""
        return self._pid != os.getpid() or self._forks != len(_FORKS)

    def successor(self, offered: Opening) -> Opening:
        """What replaces this opening in this process: the first that a thread has offered."""
        return self._successors.setdefault((os.getpid(), len(_FORKS)), offered)

    def begin(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> None:
        """Start the thread and connect, without waiting; harmless if another caller does so too."""
        made = LoopThread(self._on_end)
        thread = self._chosen.setdefault("thread", made)
        if thread is not None and self.thread is None:  # the winner may be interrupted
            thread.call_soon_threadsafe(partial(self.driver.begin_on, thread, settings, tls))
            self.thread = thread
        if thread is not made:
            made.release()
        if thread is None:
            self.is_over = True

    def close_at_exit(self) -> None:
        """Have the interpreter's exit end the session, so that its locks pass on at once."""
        _CLOSED_AT_EXIT.add(self)

    def stop(self) -> None:
        """End the session and the thread, unless the caller runs under one of its locks."""
        if self.is_forked:
            return
        driver, thread = self.driver, self._chosen.setdefault("thread", None)
        if thread is None:
            driver.core.close(now_ms())
            self.is_over = True
        else:
            self.thread = thread  # ``begin`` may not have got so far
            with suppress(ClientClosed):
                if not self.run(partial(driver.stop, threading.get_ident(), JOB_CONTENDER.get())):
                    return
            self.end_thread()
        _CLOSED_AT_EXIT.discard(self)

    def end_thread(self) -> None:
        """Stop the thread without a word to the service."""
        if self.thread is not None and not next(self._end_calls):
            self.is_over = True
            self.thread.release()

    # ---- in the caller's thread ----------------------------------------------------------------

    def lane(self, subject: Request[Any] | Participant) -> Lane | None:
        """The lane for a request or a lock, if the calling thread may do its own I/O now.

        It may not while work is queued for the client's thread: its request would overtake that.
        """
        thread = self.thread
        if thread is None or thread.posts or thread.ident == threading.get_ident():
            return None
        if self.has_replicas and self.driver.interrupted_update():
            return None
        driver = self.driver  # if it has a lane, a fork's hook has marked it
        if driver.is_forked or self._pid != os.getpid():
            return None
        return driver.lane or driver.lane_for(subject)

    def wait_for_core(self, outcome: Outcome[T]) -> T:
        """Wait for a request that began in this thread and that the client's thread took over.

        The request may have been sent, so if that thread has ended, its outcome is unknown.
        """
        if self.is_forked:
            raise UsageError(FORKED)
        self._waiting.add(outcome)
        try:
            if self.driver.loop.is_closed() and not outcome.done():
                raise OutcomeUnknown("the client's thread has ended during this call")
            return outcome.result()
        finally:
            self._waiting.discard(outcome)

    def run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine function on the loop and wait for its result."""
        outcome: Outcome[T] = Outcome()
        return self.wait(outcome, partial(self._start_task, work), self._cancel_task, outcome)

    def wait(
        self,
        outcome: Outcome[T],
        begin: Callable[[Any], None],
        cancel: Callable[[Any], None],
        argument: object,
    ) -> T:
        """Post ``begin(argument)`` and wait for ``outcome``; if interrupted, post ``cancel``."""
        if self.is_forked:
            raise UsageError(FORKED)
        if self.has_replicas and (path := self.driver.interrupted_update()):
            raise UsageError(  # the client's thread would wait for that update
                f"a signal handler that has interrupted a call on {path} cannot wait for the "
                "client; let it only set a flag, and use the client after the handler"
            )
        self._waiting.add(outcome)
        try:
            if self.is_over or (thread := self.thread) is None:
                raise ClientClosed("this client is closed")
            if thread.ident == threading.get_ident():
                raise UsageError("the client's own thread cannot wait for it; use another thread")
            thread.call_soon_threadsafe(partial(begin, argument))
            return outcome.result()
        except BaseException:
            if not outcome.done():
                self.post(cancel, argument)
            raise
        finally:
            self._waiting.discard(outcome)

    def post(self, call: Callable[[Any], None], argument: object) -> None:
        """Have the client's thread make a call, if it runs."""
        if self.thread is not None and not self.is_forked:
            self.thread.call_soon_threadsafe(partial(call, argument))

    # ---- in the loop's thread ------------------------------------------------------------------

    def _start_task(self, work: Callable[[], Coroutine[Any, Any, T]], outcome: Outcome[T]) -> None:
        assert self.thread is not None
        if not self.is_over:
            Task(self.thread, work(), outcome).step()

    def _cancel_task(self, outcome: Outcome[Any]) -> None:
        assert self.thread is not None
        if outcome in self.thread.tasks:
            self.thread.tasks[outcome].cancel()

    def _on_end(self, thread: LoopThread) -> None:
        """As the client's thread ends, close the sockets and fail the calls that still wait."""
        if thread is self.thread:  # two callers may have started one each
            self.is_over = True
            self.driver.end()
            for outcome in self._waiting.copy():
                if not outcome.done():
                    outcome.set_exception(ClientClosed("this client is closed"))


@atexit.register  # at import, so that it runs after the handlers that can use a client
def _close_all() -> None:
    for opening in _CLOSED_AT_EXIT.copy():
        opening.stop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=partial(_FORKS.append, None))
