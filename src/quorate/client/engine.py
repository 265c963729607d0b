"""The asyncio I/O layer around ``core``: sockets, DNS, one timer and the callers' futures.

It passes events to the core and performs the core's effects once per iteration of the event loop,
so requests made together are sent together. A request costs one future; only a connection attempt
needs a task.
"""

from __future__ import annotations

import asyncio
import ipaddress
import os
import random
import socket
import ssl
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Any, Final, TypeVar, cast

from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.requests import Request, add_watch, remove_watch
from quorate.client.core.restoring import ignore
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.errors import Unreachable
from quorate.client.values import State
from quorate.errors import QuorateError, UsageError

T = TypeVar("T")

STATES_MAX: Final = 1_000
"""Maximum number of unread state changes per iterator; the oldest are dropped first."""


class Engine:
    """Runs one session on the running event loop.

    Args:
        settings: of the session.
        tls: the TLS context; None for plaintext.
    """

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        self.settings = settings
        self.core = SessionCore(settings, random.SystemRandom(), 0)
        self._tls = tls
        self._loop: asyncio.AbstractEventLoop | None = None
        self._link: _Link | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._is_turn_due = False
        self._listeners: list[Inbox[State]] = []

    # ---- for callers ---------------------------------------------------------------------------

    async def start(self) -> None:
        """Connect, and wait for the session.

        Raises:
            Unreachable: no node granted one in time.
            AuthFailed: the credentials were not accepted.
        """
        if self._loop is not None:
            raise UsageError("this client was opened before; make another one")
        self._loop = asyncio.get_running_loop()
        self.core = SessionCore(self.settings, random.SystemRandom(), self._now_ms())
        states = self.listen()
        self._tick()
        timeout_ms = self.settings.request_timeout_ms
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self.core.state is not State.CONNECTED:
                    if await self.next(states) is None:
                        break
        except TimeoutError:
            await self.stop()
            reason = f"no node granted a session within {timeout_ms} ms; {self.core.last_failure}"
            raise Unreachable(reason) from None
        except BaseException:
            await self.stop()
            raise
        finally:
            self._listeners.remove(states)
        if self.core.failure is not None:
            raise self.core.failure

    async def stop(self) -> None:
        """End the session and close the connection."""
        if self._loop is None or self.core.state is State.CLOSED:
            return
        states = self.listen()
        self.core.close(self._now_ms())
        self._turn()
        while await self.next(states) is not None:
            pass

    async def call(self, request: Request[T]) -> T:
        """Send a request and wait for its result."""
        future = self._begin(request)
        try:
            return await future
        except asyncio.CancelledError:
            self.core.give_up(request)
            raise

    async def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        """Pipeline requests; return the result or error of each, in order."""
        begun: deque[tuple[Request[T], asyncio.Future[T]]] = deque()
        answers: list[T | QuorateError] = []
        waiting = iter(requests)
        try:
            while True:
                for request in islice(waiting, self.settings.outstanding_max - len(begun)):
                    begun.append((request, self._begin(request)))
                if not begun:
                    return answers
                try:
                    answers.append(await begun[0][1])
                except QuorateError as error:
                    answers.append(error)
                begun.popleft()
        except asyncio.CancelledError:
            for request, future in begun:
                future.cancel()
                self.core.give_up(request)
            raise

    def submit(self, request: Request[Any]) -> None:
        """Queue a request. The result goes to ``request.future``, which may be of any kind."""
        self.core.submit(request, self._now_ms())
        if not self._is_turn_due:
            self._is_turn_due = True
            self._running_loop().call_soon(self._turn)

    async def next(self, inbox: Inbox[T]) -> T | None:
        """Wait for the next item; None once the inbox is closed and empty."""
        while not inbox.items:
            if inbox.is_over:
                return None
            if inbox.waiter is not None:
                raise UsageError("another caller is waiting on this iterator; create a second one")
            inbox.waiter = self._running_loop().create_future()
            try:
                await inbox.waiter
            finally:
                inbox.waiter = None
        return inbox.items.popleft()

    def listen(self) -> Inbox[State]:
        """Subscribe to the current state and all later changes."""
        inbox: Inbox[State] = Inbox(STATES_MAX)
        inbox.items.append(self.core.state)
        inbox.is_over = self.core.state is State.CLOSED
        self._listeners.append(inbox)
        return inbox

    async def watch(self, inbox: WatchInbox, path: str) -> None:
        """Register a watch; return once the service has confirmed it."""
        inbox.is_over = False  # an earlier attempt may have failed
        recursive = self.core.watching.add(inbox)
        try:
            await self.call(add_watch(inbox.wire_path, path, recursive=recursive))
        except BaseException:
            self._forget(inbox)
            raise
        inbox.is_armed = True

    def forget(self, inbox: Inbox[Any]) -> None:
        """Unsubscribe an inbox. Thread-safe."""
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop is closed: nothing to clean up
                self._loop.call_soon_threadsafe(self._forget, inbox)

    def _forget(self, inbox: Inbox[Any]) -> None:
        inbox.is_over = True
        _wake(inbox)
        if not isinstance(inbox, WatchInbox):
            if inbox in self._listeners:
                self._listeners.remove(inbox)
        elif self.core.watching.remove(inbox) and self.core.state is not State.CLOSED:
            request = remove_watch(inbox.wire_path, "")
            request.then = ignore
            self.submit(request)

    def _begin(self, request: Request[T]) -> asyncio.Future[T]:
        future: asyncio.Future[T] = self._running_loop().create_future()
        request.future = future
        self.submit(request)
        return future

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            raise UsageError("this client is not open; use `async with`, or await its open()")
        return self._loop

    # ---- effects -------------------------------------------------------------------------------

    def _now_ms(self) -> int:
        return int(self._running_loop().time() * 1000)

    def _tick(self) -> None:
        self._timer = None
        self.core.tick(self._now_ms())
        self._turn()

    def _turn(self) -> None:
        """Perform the core's pending effects."""
        self._is_turn_due = False
        hang_up, endpoint, out, states, woken, finished = self.core.take()
        if hang_up:
            self._hang_up()
        if endpoint is not None:
            link = self._link = _Link(self)
            self._dialling = self._running_loop().create_task(self._dial(endpoint, link))
        if out and self._link is not None:
            self._link.write(out)
        for state in states:
            for listener in self._listeners:
                listener.items.append(state)
                listener.is_over = state is State.CLOSED
                _wake(listener)
        for inbox in woken:
            _wake(inbox)
        for request, value, error in finished:
            future = request.future
            if future is None or future.done():
                continue
            if error is None:
                future.set_result(value)
            else:
                future.set_exception(error)
        self._set_timer()

    def _set_timer(self) -> None:
        due_ms = self.core.deadline_ms
        if self._timer is not None:
            if due_ms is not None and due_ms >= self._timer_ms:
                return  # the earlier timer will reschedule
            self._timer.cancel()
            self._timer = None
        if due_ms is not None:
            self._timer_ms = due_ms
            self._timer = self._running_loop().call_at(due_ms / 1000 + 0.001, self._tick)

    # ---- connections ---------------------------------------------------------------------------

    def _hang_up(self) -> None:
        link, self._link = self._link, None
        if self._dialling is not None:
            self._dialling.cancel()
            self._dialling = None
        if link is not None:
            link.abort()

    async def _dial(self, endpoint: Endpoint, link: _Link) -> None:
        """Connect to any of the addresses that the node's name has now."""
        loop = self._running_loop()
        reason = "its name has no address"
        try:
            for address in await self._resolve(endpoint):
                try:
                    await loop.create_connection(
                        lambda: link,
                        address,
                        endpoint.port,
                        ssl=self._tls,
                        server_hostname=endpoint.host if self._tls else None,
                    )
                except OSError as error:  # TLS errors are OSErrors, too
                    reason = _error_text(error)
                else:
                    return
        except OSError as error:
            reason = f"its name cannot be resolved: {_error_text(error)}"
        except UnicodeError as error:  # invalid host name
            reason = f"its name cannot be resolved: {error}"
        self.on_closed(link, reason)

    async def _resolve(self, endpoint: Endpoint) -> list[str]:
        """The addresses of a node, in random order."""
        try:
            return [str(ipaddress.ip_address(endpoint.host))]
        except ValueError:
            found = await self._running_loop().getaddrinfo(
                endpoint.host, endpoint.port, type=socket.SOCK_STREAM
            )
        addresses = list(dict.fromkeys(str(info[4][0]) for info in found))
        random.shuffle(addresses)
        return addresses

    def on_opened(self, link: _Link) -> None:
        """Handle an established connection."""
        if link is not self._link:
            link.abort()
            return
        self._dialling = None
        self.core.opened(self._now_ms())
        self._turn()

    def on_data(self, link: _Link, data: bytes) -> None:
        """Pass received bytes to the core."""
        if link is self._link:
            self.core.received(data, self._now_ms())
            self._turn()

    def on_closed(self, link: _Link, reason: str) -> None:
        """Handle a closed connection or a failed attempt."""
        if link is self._link:
            self._link = self._dialling = None
            self.core.closed(reason, self._now_ms())
            self._turn()

    def on_congested(self, link: _Link, *, congested: bool) -> None:
        """Pause or resume sending as the transport's buffer fills or drains."""
        if link is self._link:
            self.core.traffic.is_congested = congested
            self._turn()


class _Link(asyncio.Protocol):
    """One connection. The engine ignores events from a replaced one."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._transport: asyncio.Transport | None = None

    def write(self, data: bytes) -> None:
        assert self._transport is not None
        self._transport.write(data)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        self._engine.on_opened(self)

    def data_received(self, data: bytes) -> None:
        self._engine.on_data(self, data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._engine.on_closed(self, str(exc) if exc else "it closed the connection")

    def pause_writing(self) -> None:
        self._engine.on_congested(self, congested=True)

    def resume_writing(self) -> None:
        self._engine.on_congested(self, congested=False)


def _error_text(error: OSError) -> str:
    """The operating system's message for an error, which asyncio replaces with its own."""
    if isinstance(error, ConnectionError) and error.errno:
        return os.strerror(error.errno)
    return error.strerror or str(error)


def _wake(inbox: Inbox[Any]) -> None:
    if inbox.waiter is not None and not inbox.waiter.done():
        inbox.waiter.set_result(None)
