"""The asyncio client's engine: ``driver.py`` on the running event loop, with its connections.

Effects are performed once per iteration of the event loop, so requests made together are sent
together; only a read is sent at once, if no other task seems to be making calls. A request costs
one future, and only a connection attempt needs a task.

A closed engine can be opened again, on any loop. It is reset in place, since recipes refer to it.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar, cast

from quorate.client import feed_host
from quorate.client.config.tls import why_refused
from quorate.client.core.effects import SessionSettings
from quorate.client.core.feed import FeedCore
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.session import session_of
from quorate.client.dialling import (
    CLOSED_BY_NODE,
    NO_ADDRESS,
    SrvName,
    error_text,
    literal_address,
    replace_descriptor,
    shuffled_addresses,
)
from quorate.client.driver import FORKED, OPEN_ALREADY, Driver, Link, Loop, Owner
from quorate.client.errors import ClientClosed, TimedOutBefore
from quorate.client.guards import unguarded_context
from quorate.client.hooks.pairing import JOB_CONTENDER
from quorate.client.values import State
from quorate.errors import QuorateError, UsageError
from quorate.protocol.extensions import SocketAddress
from quorate.transports.closing import reset_at_close
from quorate.transports.dialling import dial
from quorate.transports.reading import limit_reads, untie

T = TypeVar("T")


class Engine(Driver):
    """Runs a client's sessions on the running event loop.

    Args:
        settings: the nodes' addresses, the timeouts and the credentials.
        tls: the TLS context; None for plaintext.
        waits: whether ``start`` waits for the session.
    """

    CANCELLED = asyncio.CancelledError

    _resumes_on: Loop | None = None  # ``start_over`` has closed it there behind the program's back

    def __init__(
        self, settings: SessionSettings, tls: ssl.SSLContext | None = None, *, waits: bool = True
    ) -> None:
        super().__init__(settings, tls)
        self._waits, self._own = waits, (settings, tls)

    async def start(self) -> None:
        """Connect, and wait for the session; raises as ``open`` does."""
        if self._loop is not None:
            if self.front.state is not State.CLOSED and (
                self.is_forked or not self._loop.is_closed()
            ):
                raise UsageError(FORKED if self.is_forked else OPEN_ALREADY)
            self._renew()
        self._begin_here()
        if self._waits:
            await self.open()

    @property
    def is_open(self) -> bool:
        """Whether the client has begun, and neither it nor its event loop is closed."""
        return super().is_open and not self.loop.is_closed()

    def _begin_here(self) -> None:
        if (target := self.next_opening(*self._own)) != self._own:
            self._configure(*target)
        self._resumes_on = None
        self.begin(asyncio.get_running_loop())

    def _renew(self) -> None:
        """Forget an opening that is closed, or whose loop cannot close it any more."""
        if self.front.state is not State.CLOSED:
            for core in self.cores:
                core.lease_keeper.end_holds("the client's event loop has ended")
            self.front.end()
            self.disown()
        if self._timer is not None:
            self._timer.cancel()
        for feed in self.feeds.open.values() if self.feeds is not None else ():
            feed.is_over, feed.number = True, 0  # the next opening numbers its feeds anew
        self.generation += 1
        self._reset(*self._own)

    def start_over(self) -> None:
        """Close an open client; its next call on the same loop opens it again."""
        if self.is_open and not self.front.is_closing:
            self._suspend(cast("asyncio.AbstractEventLoop", self._loop))
        self._end_epoch()

    def _suspend(self, loop: asyncio.AbstractEventLoop) -> None:
        async def close() -> None:
            if await self.stop():
                self._renew()
                self._resumes_on = loop

        if asyncio._get_running_loop() is not None:  # noqa: SLF001 - the other one raises
            raise UsageError(
                "quorate_server cannot take over an open client from within an event loop; "
                "request the fixture as an argument"
            )
        if loop.is_running():
            asyncio.run_coroutine_threadsafe(close(), loop).result()
        else:
            loop.run_until_complete(close())

    async def stop(self, caller: object = None, job_contender: ContenderCore | None = None) -> bool:
        """Close the client, on behalf of the current task."""
        self._resumes_on = None
        return await super().stop(
            caller or asyncio.current_task(), job_contender or JOB_CONTENDER.get()
        )

    async def with_driver(self, work: Callable[[Driver], Coroutine[Any, Any, T]]) -> T:
        """Run ``work(driver)`` on the client's event loop, and return its result."""
        self._callers_loop()
        return await work(self)

    async def wait_for_feed(self, feed: FeedCore, due_ms: int | None, *, for_batch: bool) -> None:
        """See ``feed_host.wait``."""
        self._callers_loop()
        await feed_host.wait(self, feed, due_ms, for_batch)

    def if_blocking(self, _call: Callable[[], Coroutine[Any, Any, T]], advice: str) -> T:
        """Raise ``UsageError(advice)``. The blocking client's engine makes the call instead."""
        raise UsageError(advice)

    async def take_turn(self, lines: dict[int, Any], due_ms: int | None) -> Callable[[], object]:
        """Wait behind this client's earlier calls in ``lines``; return what ends the turn."""
        lock: asyncio.Lock = lines.get(id(self)) or lines.setdefault(id(self), asyncio.Lock())
        try:
            async with asyncio.timeout(None if due_ms is None else (due_ms - self.now_ms()) / 1000):
                await lock.acquire()
        except TimeoutError:
            raise TimedOutBefore("an earlier write of this block has no answer yet") from None
        return lock.release

    async def sleep(self, duration_ms: int) -> None:
        """Suspend the calling task for ``duration_ms``."""
        await asyncio.sleep(duration_ms / 1000)

    async def release_after(self, contender: ContenderCore, work: asyncio.Future[Any]) -> None:
        """Mark a hold as over, but keep others out of the lock until ``work`` is done.

        Wait for ``work`` for at most the length of a lease; after that, the caller releases anyway.
        """
        self.front.tick(self.now_ms())
        contender.retire()
        self._turn_for(session_of(contender))
        work.add_done_callback(lambda _: self.abandon(contender))  # the wait may be cancelled
        while not work.done() and self.now_ms() < contender.work_due_ms:
            await asyncio.wait([work], timeout=(contender.work_due_ms - self.now_ms()) / 1000)
        await self.refute(contender, None)

    def check_caller(self) -> None:
        """Raise ``UsageError`` unless the caller is on the client's event loop."""
        self._callers_loop()

    def _callers_loop(self) -> Loop:
        loop = self._loop or self._resume()
        if self.is_forked:
            raise UsageError(FORKED)
        if loop is not asyncio.get_running_loop():
            if self.front.state is State.CLOSED:
                raise ClientClosed(
                    "this client is closed; `async with` opens it again. If an application's "
                    "lifespan does that, a test needs `with TestClient(app)`"
                )
            raise UsageError(
                "this client belongs to the event loop that opened it; open one client per loop, "
                "or use quorate.connect_sync, which works in every thread. In a test, open one "
                "TestClient at a time"
            )
        return loop

    def _resume(self) -> Loop:
        if self._resumes_on is not None and self._resumes_on is asyncio.get_running_loop():
            self._begin_here()
        return self.loop  # raises if the client is not open

    def _cancel_later(self) -> None:
        self.loop.call_soon(partial(_cancel_again, asyncio.current_task()))

    def connect(self, endpoint: Endpoint, owner: Owner) -> Link:
        """Start connecting to ``endpoint``. The returned link reports its events to ``owner``."""
        return _Link(owner, self.loop, endpoint)


class _Link(asyncio.Protocol):
    """One asyncio connection to a node. It resolves the node's name and tries each address.

    It forgets a lost transport, since asyncio fails to abort one that it has closed.
    """

    def __init__(self, engine: Owner, loop: Loop, endpoint: Endpoint) -> None:
        self._engine = engine
        self._transport: asyncio.Transport | None = None
        self._is_aborted = False
        self._loop = cast("asyncio.AbstractEventLoop", loop)
        self._dialling: asyncio.Task[None] | None = self._loop.create_task(
            self._dial(endpoint), context=unguarded_context()
        )

    async def _dial(self, endpoint: Endpoint) -> None:
        engine, loop, (host, port) = self._engine, self._loop, endpoint
        try:
            if engine.open_socket is not None:
                await loop.create_connection(lambda: self, sock=engine.open_socket())
                return
            addresses = literal_address(host, port) or shuffled_addresses(
                await loop.run_in_executor(None, endpoint.look_up, host)
                if isinstance(endpoint, SrvName)
                else await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            )
        except (OSError, UnicodeError, QuorateError) as error:
            engine.on_failed(self, error)
            return
        reason, refusal = NO_ADDRESS, ""
        for address in addresses:
            try:
                await dial(self, address, engine.tls, host.removesuffix("."))
            except (OSError, ValueError) as error:  # TLS errors are OSErrors, too
                reason, refusal = error_text(error), why_refused(error) or refusal
                error.__traceback__ = None  # its frames form a cycle with it
            else:
                return
        if refusal:
            engine.on_refused(self, refusal)
        else:
            engine.on_closed(self, reason)

    def write(self, data: bytes) -> None:
        if self._transport is not None:
            self._transport.write(data)

    def reset(self) -> None:
        reset_at_close(self._socket())
        self.abort()

    def abort(self) -> None:
        self._is_aborted = True
        if self._transport is not None:
            self._transport.abort()
        elif self._dialling is not None:
            self._dialling.cancel()
            self._dialling = None  # its traceback will hold the transport

    def ends(self) -> tuple[SocketAddress, SocketAddress]:
        assert self._transport is not None
        info = self._transport.get_extra_info
        return (info("sockname") or ("", 0))[:2], (info("peername") or ("", 0))[:2]

    def fileno(self) -> int:
        sock = self._socket()
        return -1 if sock is None else sock.fileno()

    def disown(self) -> None:
        if (sock := self._socket()) is not None:
            replace_descriptor(sock.fileno())

    def _socket(self) -> socket.socket | None:
        return None if self._transport is None else self._transport.get_extra_info("socket")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        self._dialling = None
        limit_reads(transport)
        self._engine.on_opened(self)

    def data_received(self, data: bytes) -> None:
        try:
            self._engine.on_data(self, data)
        except Exception:  # uvloop then closes the socket before it calls ``connection_lost``
            reset_at_close(self._socket())
            raise

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._is_aborted:  # the event loop closes the socket after this call
            reset_at_close(self._socket())
        untie(self._transport)
        self._transport = None
        if refusal := why_refused(exc):  # TLS 1.3 tells only after the handshake
            self._engine.on_refused(self, refusal)
        else:
            self._engine.on_closed(self, str(exc) if exc else CLOSED_BY_NODE)

    def pause_writing(self) -> None:
        self._engine.on_congested(self, congested=True)

    def resume_writing(self) -> None:
        self._engine.on_congested(self, congested=False)


def _cancel_again(task: asyncio.Task[Any] | None) -> None:
    """Deliver a postponed cancellation, unless ``asyncio.timeout`` has taken it back."""
    if task is not None and task.cancelling() and task.cancel():
        task.uncancel()  # ``cancelling()`` already counts the original request
