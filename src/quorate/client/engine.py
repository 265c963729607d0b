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
import warnings
import weakref
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, TypeVar, cast

from quorate.client.clock import now_ms
from quorate.client.core.calls import ParkedCall
from quorate.client.core.contender import ContenderCore
from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups import PartyCore
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.participant import Participant, Stage
from quorate.client.core.requests import Request, add_watch
from quorate.client.core.session import CLOSE_TIMEOUT_MS, SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.errors import (
    ClientClosed,
    TimedOutBefore,
    TimedOutMeanwhile,
    TimedOutUnreachable,
    Unreachable,
)
from quorate.client.log import SessionLog
from quorate.client.pairing import WORKS_FOR
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.objects.wire import RESULT
from quorate.protocol.extensions import SocketAddress

T = TypeVar("T")

STATES_MAX: Final = 1_000
"""Maximum number of unread state changes per iterator; the oldest are dropped first."""

LOOK_MS: Final = 100
"""How often a holder reads the clock. The event loop's timers stand still during a suspend."""

FORKED: Final = (
    "this client, hold or iterator was opened before a fork and belongs to the parent process; "
    "make another one in the child (a client of connect_sync(lazy=True) does that by itself)"
)


class Engine:
    """Runs one session on the running event loop.

    Args:
        settings: of the session.
        tls: the TLS context; None for plaintext.
        waits: whether ``start`` waits for the session.

    Attributes:
        is_forked: this is a forked child, and the session is its parent's.
        has_own_thread: the event loop does not survive a fork.
        closer: a hold whose own work has closed the client; its end must call ``stop``.
    """

    def __init__(
        self, settings: SessionSettings, tls: ssl.SSLContext | None = None, *, waits: bool = True
    ) -> None:
        self.settings = settings
        self.core = SessionCore(settings, random.SystemRandom(), 0)
        self.is_forked = self.has_own_thread = False
        self.closer: ContenderCore | None = None
        self._pid = 0
        self._log = SessionLog()
        self._lingering: _Link | None = None
        self._timeouts: dict[Request[Any], asyncio.TimerHandle] = {}
        self._tls = tls
        self._waits = waits
        self._open_socket: Callable[[], socket.socket] | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._link: _Link | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._is_turn_due = False
        self._listeners: list[Inbox[State]] = []

    # ---- for callers ---------------------------------------------------------------------------

    def connect_through(self, open_socket: Callable[[], socket.socket]) -> None:
        """Get connections from this function. If it raises a ``QuorateError``, the client ends."""
        self._open_socket = open_socket

    async def start(self) -> None:
        """Connect, and wait for the session.

        Raises:
            Unreachable: no node granted one in time.
            AuthFailed: the credentials were not accepted.
        """
        if self._loop is not None:
            raise UsageError("this client was opened before; make another one")
        self.begin()
        if not self._waits:
            return
        try:
            await self.connected()
        except BaseException:
            await self.stop()
            raise

    def begin(self) -> None:
        """Start to connect, unless that was done. Requests wait for the session."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
            self._pid = os.getpid()
            _ENGINES.add(self)
            core = SessionCore(self.settings, random.SystemRandom(), now_ms())
            core.call_tokens = self.core.call_tokens  # a first call may have drawn one
            self.core = core
            self._tick()

    async def connected(self) -> None:
        """Wait for a connection; raises as ``start`` does."""
        states = self.listen()
        timeout_ms = self.settings.request_timeout_ms
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self.core.state is not State.CONNECTED:
                    if await self.next(states) is None:
                        break
        except TimeoutError:
            reason = f"no node granted a session within {timeout_ms} ms; {self.core.last_failure}"
            raise Unreachable(reason) from None
        finally:
            self._listeners.remove(states)
        if self.core.failure is not None:
            raise self.core.failure

    async def stop(self, caller: object = None) -> bool:
        """End the session and close the connection, when the work under its holds has ended.

        A caller that is such work cannot wait for itself, and gets False at once.
        """
        if self._loop is None or self.core.state is State.CLOSED or self.is_forked:
            return True
        self._callers_loop()
        self.core.close(now_ms())
        self._turn()
        caller = caller or asyncio.current_task()
        for each in self.core.participants:
            if not isinstance(each, ContenderCore) or not each.is_at_work:
                continue
            if each.worker == caller or each is WORKS_FOR.get():
                self.closer = each
                return False
        states = self.listen()
        while await self.next(states) is not None:
            pass
        return True

    async def call(self, request: Request[T]) -> T:
        """Send a request and wait for its result."""
        future = self._begin(request)
        try:
            return await future
        except asyncio.CancelledError:
            self.give_up(request)
            raise

    async def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        """Pipeline requests; return the result or error of each, in order."""
        started: deque[tuple[Request[T], asyncio.Future[T]]] = deque()
        answers: list[T | QuorateError] = []
        waiting = iter(requests)
        try:
            while True:
                for request in islice(waiting, self.settings.outstanding_max - len(started)):
                    started.append((request, self._begin(request)))
                if not started:
                    return answers
                try:
                    answers.append(await started[0][1])
                except QuorateError as error:
                    answers.append(error)
                started.popleft()
        except asyncio.CancelledError:
            for request, future in started:
                future.cancel()
                self.give_up(request)
            raise

    def submit(self, request: Request[Any]) -> None:
        """Queue a request. The result goes to ``request.future``, which may be of any kind."""
        self.core.submit(request, now_ms())
        if request.due_ms is not None:
            delay = (request.due_ms - now_ms()) / 1000
            self._timeouts[request] = self._running_loop().call_later(
                delay, self._time_out, request
            )
            if delay <= 0:
                self._time_out(request)
        self._turn_soon()

    def give_up(self, request: Request[Any]) -> None:
        """Cancel a request. If it was already sent, it may still take effect."""
        self.core.give_up(request)
        if request in self._timeouts:
            self._timeouts.pop(request).cancel()

    async def next(self, inbox: Inbox[T], due_ms: int | None = None) -> T | None:
        """Wait for the next item; None once the inbox is closed and empty.

        Raises:
            TimedOutBefore: none came before ``due_ms``.
        """
        await self.filled(inbox, due_ms)
        return inbox.items.popleft() if inbox.items else None

    async def filled(self, inbox: Inbox[Any], due_ms: int | None) -> None:
        """Wait as ``next`` does, but leave the item in the inbox."""
        while not inbox.items and not inbox.is_over:
            if inbox.waiter is not None:
                raise UsageError("another caller is waiting on this iterator; create a second one")
            inbox.waiter = self._callers_loop().create_future()
            try:
                async with asyncio.timeout(_seconds_until(due_ms)):
                    await inbox.waiter
            except TimeoutError:
                raise TimedOutBefore("nothing changed within timeout_ms") from None
            finally:
                inbox.waiter = None

    async def sleep(self, duration_ms: int) -> None:
        """Let the caller wait."""
        await asyncio.sleep(duration_ms / 1000)

    async def enter(self, participant: Participant, due_ms: int | None) -> bool:
        """Start a participant and wait for its turn; return False if it left without one.

        Raises:
            TimedOutBefore: its turn did not come before ``due_ms``.
            TimedOutUnreachable: the same, and the client is not connected.
        """
        self._callers_loop()
        self.core.enter(participant, now_ms())
        self._turn_soon()
        try:
            if not await self.until(participant, partial(_is_decided, participant), due_ms):
                if self.core.state_at(now_ms()) is State.CONNECTED:
                    raise TimedOutBefore(f"{participant.parent}: still waiting after timeout_ms")
                reason = f"no node could be reached within timeout_ms; {self.core.last_failure}"
                raise TimedOutUnreachable(f"{participant.parent}: {reason}")
        except BaseException:
            self.abandon(participant)
            raise
        if participant.error is not None and not participant.was_granted:
            raise participant.error
        return participant.was_granted

    async def leave(self, participant: Participant) -> None:
        """Release a participant, and wait briefly for the deletion of its znode.

        The core goes on deleting if the caller is cancelled or the service does not answer.
        """
        if participant.stage is not Stage.OUT and not self.is_forked:
            self._callers_loop()
            self.abandon(participant)
            if self.core.state is State.CONNECTED:
                due_ms = now_ms() + CLOSE_TIMEOUT_MS
                await self.until(participant, partial(_is_out, participant), due_ms)
            if participant.error is not None:
                raise participant.error

    def detach(self, participant: Participant) -> None:
        """Start a participant without waiting."""
        if not self._running_loop().is_closed() and not self.is_forked:
            self.core.enter(participant, now_ms())
            self._turn_soon()

    async def finish(self, call: ParkedCall, due_ms: int | None) -> None:
        """Wait until a parked call has its answer; withdraw it at ``due_ms`` or when cancelled.

        A call that happened first keeps its result, and the cancellation strikes at the next await.
        """
        self.detach(call)
        try:
            if not await self.until(call, partial(_is_decided, call), due_ms):
                await self._withdraw(call)
        except asyncio.CancelledError:
            await self._withdraw(call)
            if call.answer[:1] != RESULT:
                raise
            self._running_loop().call_soon(_cancel_again, asyncio.current_task())
        if not call.answer:
            reason = "no node confirmed its withdrawal after timeout_ms; it may still happen"
            raise call.error or TimedOutMeanwhile(f"call {call.parent}: {reason}")

    async def meet(self, party: PartyCore, due_ms: int | None) -> None:
        """Wait until a party has passed; withdraw it at ``due_ms`` or when cancelled.

        A party that was counted first passes, and the cancellation strikes at the next await.
        """
        self._callers_loop()
        self.detach(party)
        if not party.wait:
            due_ms = now_ms() + CLOSE_TIMEOUT_MS
        try:
            await self.until(party, lambda: party.stage is not Stage.WAITING, due_ms)
            if error := await self.conclude(party):
                raise error
            with suppress(QuorateError):  # it has passed, even if it cannot delete its znode
                await self.leave(party)
        except asyncio.CancelledError as cancellation:
            if error := await self.conclude(party):
                if isinstance(error, OutcomeUnknown):
                    cancellation.add_note(f"barrier {party.parent}: the others may pass")
                raise
            self._running_loop().call_soon(_cancel_again, asyncio.current_task())

    async def conclude(self, party: PartyCore) -> QuorateError | None:
        """Withdraw a party, and wait briefly to learn if it was too late; None: it has passed."""
        self.abandon(party)
        await self.until(party, party.is_decided, now_ms() + CLOSE_TIMEOUT_MS)
        error = party.conclude()
        self._turn()  # a closing client waits for this party no longer
        return error

    async def _withdraw(self, call: ParkedCall) -> None:
        self.abandon(call)
        await self.until(call, partial(_is_decided, call), now_ms() + CLOSE_TIMEOUT_MS)

    def abandon(self, participant: Participant) -> None:
        """Release a participant without waiting."""
        if not self._running_loop().is_closed() and not self.is_forked:
            self.core.leave(participant, now_ms())
            self._turn()

    def wake(self, participant: Participant) -> None:
        """Let a participant see what its caller has changed."""
        self.core.wake(participant, now_ms())
        self._turn()

    async def outlast(self, contender: ContenderCore, work: asyncio.Future[Any]) -> None:
        """End a hold, and release it when this work is done; wait for that, within the lease."""
        self.core.tick(now_ms())
        contender.retire()
        self._turn()
        work.add_done_callback(lambda _: self.abandon(contender))  # the wait may be cancelled
        while not work.done() and now_ms() < contender.work_due_ms:
            await asyncio.wait([work], timeout=_seconds_until(contender.work_due_ms))
        await self.refute(contender, None)

    async def until(
        self, participant: Participant, is_reached: Callable[[], bool], due_ms: int | None
    ) -> bool:
        """Wait for a condition on a participant; return whether it holds."""
        changed = asyncio.Event()
        participant.observers.append(changed.set)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_seconds_until(due_ms)):
                    while not is_reached():
                        self._callers_loop()
                        await changed.wait()
                        changed.clear()
        finally:
            participant.observers.remove(changed.set)
        return is_reached()

    def on_lost(self, contender: ContenderCore, call: Callable[[], object]) -> None:
        """Call this once, from the event loop, when the hold is lost or if it already is."""

        def observe() -> None:
            if contender.lost:
                contender.observers.remove(observe)
                self._running_loop().call_soon(call)

        contender.observers.append(observe)
        observe()

    async def refute(self, contender: ContenderCore, error: QuorateError | None) -> None:
        """End a hold whose guard was refused with this error, or whose lease has run out."""
        self._callers_loop()
        self.core.tick(now_ms())
        if error is not None:
            contender.is_refuted_by(error)
        self._turn()

    def warn_if_open(self) -> None:
        """Report a client that its program can no longer close. Its session goes on."""
        if not self.core.is_closing and self._pid == os.getpid():
            message = (
                f"unclosed quorate client: session {self.core.session.id:#x} keeps its locks and "
                "ephemeral znodes; call close(), or use the client as a context manager"
            )
            warnings.warn(message, ResourceWarning, stacklevel=1)

    def disown(self) -> None:
        """In a forked child, let go of the parent's sockets, so that they close when it dies."""
        self.is_forked = True
        for link in (self._link, self._lingering):
            if link is not None:
                link.disown()

    def listen(self) -> Inbox[State]:
        """Subscribe to the current state and all later changes."""
        inbox: Inbox[State] = Inbox(STATES_MAX)
        inbox.items.append(self.core.state)
        inbox.is_over = self.core.state is State.CLOSED
        self._listeners.append(inbox)
        return inbox

    async def watch(self, inbox: WatchInbox, path: str, due_ms: int | None = None) -> None:
        """Register a watch; return once the service has confirmed it."""
        self._callers_loop()
        inbox.is_over = False  # an earlier attempt may have failed
        recursive = self.core.watching.add(inbox)
        request = add_watch(inbox.wire_path, path, recursive=recursive)
        request.due_ms = due_ms
        try:
            await self.call(request)
        except BaseException:
            self._forget(inbox)
            raise
        inbox.is_armed = True

    def forget(self, inbox: Inbox[Any]) -> None:
        """Unsubscribe an inbox. Thread-safe."""
        if self._loop is not None and not self.is_forked:
            with suppress(RuntimeError):  # the loop is closed: nothing to clean up
                self._loop.call_soon_threadsafe(self._forget, inbox)

    def _forget(self, inbox: Inbox[Any]) -> None:
        inbox.is_over = True
        _wake(inbox)
        if not isinstance(inbox, WatchInbox):
            if inbox in self._listeners:
                self._listeners.remove(inbox)
        else:
            self.core.now_ms = now_ms()
            self.core.unwatch(inbox)
            self._turn_soon()

    def _begin(self, request: Request[T]) -> asyncio.Future[T]:
        future: asyncio.Future[T] = self._callers_loop().create_future()
        request.future = future
        self.submit(request)
        return future

    def _callers_loop(self) -> asyncio.AbstractEventLoop:
        """The client's event loop, after checking that the caller runs on it."""
        loop = self._running_loop()
        if self.is_forked:
            raise UsageError(FORKED)
        if loop is not asyncio.get_running_loop():
            if self.core.state is State.CLOSED:
                raise ClientClosed("this client is closed")
            raise UsageError(
                "this client belongs to the event loop that opened it; open one client per loop, "
                "or use quorate.connect_sync, which works in every thread"
            )
        return loop

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            raise UsageError("this client is not open; use `async with`, or await its open()")
        return self._loop

    # ---- effects -------------------------------------------------------------------------------

    def _turn_soon(self) -> None:
        if not self._is_turn_due:
            self._is_turn_due = True
            self._running_loop().call_soon(self._turn)

    def _time_out(self, request: Request[Any]) -> None:
        self.core.traffic.time_out(request)
        self._turn_soon()

    def _tick(self) -> None:
        self._timer = None
        self.core.tick(now_ms())
        self._turn()

    def _turn(self) -> None:
        """Perform the core's pending effects."""
        self._is_turn_due = False
        hang_up, endpoint, out, states, woken, finished, changed, linger = self.core.take()
        if linger:
            self._lingering, self._link = self._link, None
        if hang_up:
            self._hang_up()
        if self._lingering is not None and not self.core.is_lingering:
            self._lingering.abort()
            self._lingering = None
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
        for participant in changed:
            for observe in list(participant.observers):
                observe()
        self._finish(finished)
        self._set_timer()
        if states or changed or endpoint is not None:
            self._log.report(self.core, states, changed)

    def _finish(self, finished: list[tuple[Request[Any], Any, QuorateError | None]]) -> None:
        for request, value, error in finished:
            if request.due_ms is not None:
                self.give_up(request)
            future = request.future
            if future is None or future.done():
                continue
            if error is None:
                future.set_result(value)
            else:
                future.set_exception(error)

    def _set_timer(self) -> None:
        due_ms = self.core.deadline_ms
        if due_ms is not None and self.core.lease_keeper.holders:
            due_ms = min(due_ms, now_ms() + LOOK_MS)
        if self._timer is not None:
            if due_ms is not None and due_ms >= self._timer_ms:
                return  # the earlier timer will reschedule
            self._timer.cancel()
            self._timer = None
        if due_ms is not None:
            self._timer_ms = due_ms
            self._timer = self._running_loop().call_later(
                (due_ms - now_ms() + 1) / 1000, self._tick
            )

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
            if self._open_socket is not None:
                await loop.create_connection(lambda: link, sock=self._open_socket())
                return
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
            what = "" if self._open_socket else "its name cannot be resolved: "
            reason = what + _error_text(error)
        except QuorateError as error:
            self.core.failure = error
            self.core.close(now_ms())
            self._turn()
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
        self.core.opened(now_ms(), link.ends())
        self._turn()

    def on_data(self, link: _Link, data: bytes) -> None:
        """Pass received bytes to the core."""
        if link is self._link:
            self.core.received(data, now_ms())
            self._turn()

    def on_closed(self, link: _Link, reason: str, *, by_node: bool = True) -> None:
        """Handle a closed connection or a failed attempt."""
        if link is self._link:
            self._link = self._dialling = None
            self.core.closed(reason, now_ms(), by_node=by_node)
            self._turn()
        elif link is self._lingering:
            self._lingering = None
            if not by_node:
                self.core.lease.hung_up(now_ms())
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

    def ends(self) -> tuple[SocketAddress, SocketAddress]:
        assert self._transport is not None
        info = self._transport.get_extra_info
        return (info("sockname") or ("", 0))[:2], (info("peername") or ("", 0))[:2]

    def disown(self) -> None:
        """Replace the descriptor. Closing the transport would change the parent's epoll set."""
        sock = self._transport.get_extra_info("socket") if self._transport is not None else None
        if sock is not None:
            with suppress(OSError), socket.socket(socket.AF_UNIX) as unconnected:
                os.dup2(unconnected.fileno(), sock.fileno(), inheritable=False)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        self._engine.on_opened(self)

    def data_received(self, data: bytes) -> None:
        self._engine.on_data(self, data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._engine.on_closed(
            self, str(exc) if exc else "it closed the connection", by_node=exc is None
        )

    def pause_writing(self) -> None:
        self._engine.on_congested(self, congested=True)

    def resume_writing(self) -> None:
        self._engine.on_congested(self, congested=False)


_ENGINES: Final[weakref.WeakSet[Engine]] = weakref.WeakSet()


def _after_fork() -> None:
    """A program that daemonises may take its event loop along, unless it uses recipes."""
    for engine in _ENGINES:
        if engine.has_own_thread or engine.core.lease.hangup_timeout_ms or engine.core.participants:
            engine.disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _cancel_again(task: asyncio.Task[Any] | None) -> None:
    """Deliver a postponed cancellation, unless ``asyncio.timeout`` has taken it back."""
    if task is not None and task.cancelling() and task.cancel():
        task.uncancel()  # it is counted already


def _is_out(participant: Participant) -> bool:
    return participant.stage is Stage.OUT or participant.error is not None


def _is_decided(participant: Participant) -> bool:
    return participant.was_granted or _is_out(participant)


def _seconds_until(due_ms: int | None) -> float | None:
    return None if due_ms is None else (due_ms - now_ms()) / 1000


def _error_text(error: OSError) -> str:
    """The operating system's message for an error, which asyncio replaces with its own."""
    if isinstance(error, ConnectionError) and error.errno:
        return os.strerror(error.errno)
    return error.strerror or str(error)


def _wake(inbox: Inbox[Any]) -> None:
    if inbox.waiter is not None and not inbox.waiter.done():
        inbox.waiter.set_result(None)
