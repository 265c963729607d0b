"""The blocking client's engine: the asyncio engine on an event loop in a background thread.

A session must send heartbeats while the program computes, or it loses its locks; blocking sockets
in the caller's thread could not do that. The cost is two thread switches per request.

The thread is a daemon: a program can exit without closing its client, and the session then times
out. Threads do not survive ``fork``: create the client in the child.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Coroutine, Iterable
from concurrent.futures import Future
from contextlib import suppress
from threading import Lock, Thread
from typing import Any, TypeVar

from quorate.client.core.effects import SessionSettings
from quorate.client.core.requests import Request
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.engine import Engine as AsyncEngine
from quorate.client.errors import ClientClosed
from quorate.client.values import State
from quorate.errors import QuorateError, UsageError

T = TypeVar("T")


class Engine:
    """A blocking wrapper around ``quorate.client.engine.Engine``, with the same arguments."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        self._engine = AsyncEngine(settings, tls)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: Thread | None = None
        self._is_over = False
        # Held while scheduling work on the loop, so that none is scheduled after it stops.
        self._lock = Lock()

    @property
    def core(self) -> SessionCore:
        """The session's state; callers must only read it."""
        return self._engine.core

    def start(self) -> None:
        """Connect, and wait for the session."""
        if self._loop is not None:
            raise UsageError("this client was opened before; make another one")
        loop = self._loop = asyncio.new_event_loop()
        self._thread = Thread(target=loop.run_forever, name="quorate-client", daemon=True)
        self._thread.start()
        try:
            self._run(self._engine.start())
        except BaseException:
            self._end_thread()
            raise

    def stop(self) -> None:
        """End the session, the connection and the thread."""
        if self._loop is not None and not self._is_over:
            self._run(self._engine.stop())
            self._end_thread()

    def call(self, request: Request[T]) -> T:
        """Send a request and wait for its result."""
        future: Future[T] = Future()
        request.future = future
        with self._lock:
            loop = self._running_loop()
            loop.call_soon_threadsafe(self._engine.submit, request)
        try:
            return future.result()
        except (KeyboardInterrupt, SystemExit):
            with suppress(RuntimeError):  # closed meanwhile
                loop.call_soon_threadsafe(self._engine.core.give_up, request)
            raise

    def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        """Pipeline requests; return the result or error of each, in order."""
        return self._run(self._engine.call_all(requests))

    def next(self, inbox: Inbox[T]) -> T | None:
        """Wait for the next item; None once the inbox is closed and empty."""
        is_over = inbox.is_over  # read first: the loop thread may add a last item meanwhile
        try:
            return inbox.items.popleft()
        except IndexError:
            if is_over:
                return None
        work = self._engine.next(inbox)
        try:
            return self._run(work)
        except ClientClosed:  # closed meanwhile
            return inbox.items.popleft() if inbox.items else None

    def listen(self) -> Inbox[State]:
        """Subscribe to the current state and all later changes."""
        return self._run(self._listen())

    def watch(self, inbox: WatchInbox, path: str) -> None:
        """Register a watch; return once the service has confirmed it."""
        self._run(self._engine.watch(inbox, path))

    def forget(self, inbox: Inbox[Any]) -> None:
        """Unsubscribe an inbox."""
        self._engine.forget(inbox)

    async def _listen(self) -> Inbox[State]:
        return self._engine.listen()

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the loop thread and wait for its result."""
        try:
            with self._lock:
                future = asyncio.run_coroutine_threadsafe(work, self._running_loop())
        except QuorateError:
            work.close()
            raise
        try:
            return future.result()
        except (KeyboardInterrupt, SystemExit):
            future.cancel()
            raise

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            raise UsageError("this client is not open; use `with`, or call its open()")
        if self._is_over:
            raise ClientClosed("this client is closed")
        return self._loop

    def _end_thread(self) -> None:
        """Finish the calls that other threads wait for, then stop the loop thread."""
        loop, thread = self._loop, self._thread
        assert loop is not None
        assert thread is not None
        with self._lock:
            if self._is_over:
                return
            self._is_over = True
        asyncio.run_coroutine_threadsafe(_finish_tasks(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _finish_tasks() -> None:
    """Give the closed client's tasks a second to finish, then cancel the rest."""
    await asyncio.sleep(0)  # start the scheduled work
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    if tasks:
        _, late = await asyncio.wait(tasks, timeout=1)
        for task in late:
            task.cancel()
    await asyncio.sleep(0)  # notify the waiting threads
