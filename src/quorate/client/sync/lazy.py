"""The engine of ``connect_sync(lazy=True)``: one session per process, started at its first use.

The first call starts connecting and queues its request, as during an outage. So it has the same
timeouts and errors as later calls, and an unreachable service does not close the client.

Nothing here takes a lock, which a fork, a signal handler or gevent's patches could leave locked.
Of several threads that want to create something, ``dict.setdefault`` chooses one.

Invariant: a participant or an inbox stays with the engine of the process that first used it. In a
child that engine is forked, so it sends nothing and refuses to wait.
"""

from __future__ import annotations

import atexit
import os
import ssl
import sys
import weakref
from functools import partial
from typing import Any, Final, TypeVar

from quorate.client.clock import now_ms
from quorate.client.core.effects import SessionSettings
from quorate.client.core.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.core.watching import Inbox
from quorate.client.environment import Environment
from quorate.client.sync.engine import Engine
from quorate.client.sync.loop_thread import LoopThread
from quorate.client.values import State
from quorate.errors import UsageError

T = TypeVar("T")

_FORKS: Final[list[None]] = []
"""One item for each fork between the first process and this one."""

_STARTED: Final[set[_ProcessEngine]] = set()


def this_process() -> tuple[int, int]:
    """Identify the process by its pid and by the number of forks that led to it.

    Neither is enough alone: a pid may be reused, and uWSGI forks without Python's hooks.
    """
    return os.getpid(), len(_FORKS)


class LazyEngine(Environment):
    """A proxy for ``Engine`` that keeps one real engine per process, started at first use."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> None:
        self._new_engine = partial(_ProcessEngine, settings, tls)
        # The engines of parent processes are kept for inherited participants and inboxes.
        self._engines: dict[tuple[int, int], _ProcessEngine] = {}
        self._owners: weakref.WeakKeyDictionary[Inbox[Any], _ProcessEngine]
        self._owners = weakref.WeakKeyDictionary()
        self._is_closed = False

    def __getattr__(self, name: str) -> Any:
        if callable(getattr(Engine, name, None)):
            return partial(self._forward, name)
        if name.startswith("_"):  # copy and pickle ask before ``__init__`` has run
            raise AttributeError(name)
        return getattr(self._current_engine(), name)

    def call(self, request: Request[T]) -> T:
        """Send a request in this process's session."""
        engine = self._current_engine()
        engine.begin()
        return engine.call(request)

    def stop(self) -> None:
        """Close this process's session. Children that are forked later find the client closed."""
        self._is_closed = True
        self._current_engine().stop()

    def listen(self) -> Inbox[State]:
        """Subscribe to the states of this process's session."""
        inbox: Inbox[State] = self._forward("listen")
        self._owners[inbox] = self._current_engine()
        return inbox

    def forget(self, inbox: Inbox[Any]) -> None:
        """Unsubscribe an inbox, if it was ever used."""
        if inbox in self._owners:
            self._owners[inbox].forget(inbox)

    def _forward(self, name: str, *arguments: Any, **named: Any) -> Any:
        engine = self._engine_of(arguments[0] if arguments else None)
        engine.begin()
        return getattr(engine, name)(*arguments, **named)

    def _engine_of(self, subject: object) -> _ProcessEngine:
        if isinstance(subject, Inbox):
            return self._owners.setdefault(subject, self._current_engine())
        if isinstance(subject, Participant):
            for engine in list(self._engines.values()):
                if getattr(subject, "core", None) in engine.cores:
                    return engine
        return self._current_engine()

    def _current_engine(self) -> _ProcessEngine:
        process = this_process()
        if process not in self._engines:
            engine = self._new_engine()
            if self._is_closed:
                engine.stop()
            self._engines.setdefault(process, engine)
        return self._engines[process]


class _ProcessEngine(Engine):
    """The engine that a lazy client uses in one process."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> None:
        super().__init__(settings, tls)
        self._process = this_process()
        self._chosen: dict[str, LoopThread | None] = {}  # None: it was closed before any use

    @property
    def is_forked(self) -> bool:
        return self._process != this_process()

    def begin(self) -> None:
        """Start the thread and connect, without waiting; harmless if that was done."""
        if self._thread is None and not self._is_over and not self.is_forked:
            _refuse_gevents_pool()
            made = LoopThread(self._on_end)
            if self._choose(made) is not made:
                made.release()

    def start(self) -> None:
        """Wait for the session. After ``Unreachable`` the client goes on trying."""
        self._run(self._driver.connected)

    def stop(self) -> None:
        if not self.is_forked:
            self._choose(None)
            super().stop()
            if self._is_over:
                _STARTED.discard(self)

    def _choose(self, offered: LoopThread | None) -> LoopThread | None:
        """Decide the race to start the engine (with a thread) or close it (None); the first wins.

        Return the winning offer. Losers also do the set-up, since the winner may be interrupted.
        """
        thread = self._chosen.setdefault("thread", offered)
        if thread is None:
            self.core.close(now_ms())
            self._is_over = True
        elif self._thread is None:
            _STARTED.add(self)
            thread.call_soon_threadsafe(partial(self._driver.begin_on, thread))
            self._thread = thread
        return thread


def _refuse_gevents_pool() -> None:
    """Under gevent, raise ``UsageError`` unless the caller runs in the main OS thread.

    Elsewhere the client's thread, being a greenlet, would stall whenever that OS thread is idle.
    """
    monkey = sys.modules.get("gevent.monkey")
    is_patched = monkey is not None and monkey.is_module_patched("threading")
    if is_patched and not sys.modules["gevent"].get_hub().main_hub:
        raise UsageError(
            "under gevent, the first call of a lazy client must not come from a real thread, such "
            "as one of its thread pool; call the client's open() in an ordinary greenlet before"
        )


@atexit.register  # at import, so that it runs after the handlers that can use a client
def _close_all() -> None:
    for engine in _STARTED.copy():
        engine.stop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=partial(_FORKS.append, None))
