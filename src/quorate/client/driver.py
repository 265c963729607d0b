"""What both clients do around ``core``: its effects, its timer, and the waits of callers.

A driver passes events to the core and performs the core's effects. It runs on an event loop, of
which it needs futures and timers only. ``engine.py`` gives it asyncio's loop and connections;
``sync/thread_driver.py`` gives it a loop in a thread of its own.

If the first session finds itself in a group, a router takes the calls from then on. The driver then
keeps a connection for each of the router's cores, on the same loop and with one timer.
"""

from __future__ import annotations

import os
import socket
import ssl
import warnings
import weakref
from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, ClassVar, Final, Protocol, TypeVar

from quorate.client.core.calls import ParkedCall
from quorate.client.core.contender import ContenderCore
from quorate.client.core.effects import Effects, SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.participant import Participant, Stage
from quorate.client.core.parties import PartyCore
from quorate.client.core.requests import Kind, Request
from quorate.client.core.session import CLOSE_TIMEOUT_MS, SessionCore, session_of
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.dialling import error_text
from quorate.client.environment import Environment
from quorate.client.errors import (
    TimedOutBefore,
    TimedOutMeanwhile,
    TimedOutUnreachable,
    Unreachable,
)
from quorate.client.log import SessionLog
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.objects.wire import RESULT
from quorate.protocol.extensions import SocketAddress

if TYPE_CHECKING:
    from quorate.client.core.merging.replica import ReplicaCore
    from quorate.client.core.merging.replicas import Replicas
    from quorate.client.core.routing.router import Router

T = TypeVar("T")

_READ: Final = Kind.READ

STATES_MAX: Final = 1_000
"""Maximum number of unread state changes per iterator; the oldest are dropped first."""

CLOCK_CHECK_MS: Final = 100
"""How often a holder reads the clock. The event loop's timers stand still during a suspend."""

FORKED: Final = (
    "this client, hold or iterator was opened before a fork and belongs to the parent process; "
    "make another one in the child (a client of connect_sync(lazy=True) does that by itself)"
)


class Loop(Protocol):
    """The part of asyncio's event loop that a driver uses."""

    def create_future(self) -> Any:
        """Make a future that one coroutine can await."""

    def call_soon(self, callback: Callable[[], object], /) -> object:
        """Call this after the current callback."""

    def call_soon_threadsafe(self, callback: Callable[[], object], /) -> object:
        """The same, from any thread."""

    def call_later(self, seconds: float, callback: Callable[[], object], /) -> Timer:
        """Call this after a delay."""
        ...

    def is_closed(self) -> bool:
        """Whether it runs no more callbacks."""
        ...


class Timer(Protocol):
    """A delayed call."""

    def cancel(self) -> None:
        """Do not make the call."""


class Link(Protocol):
    """One connection, or an attempt at one. The driver ignores events from a replaced one."""

    def write(self, data: bytes) -> None:
        """Send, or buffer."""

    def abort(self) -> None:
        """Close, or stop connecting."""

    def ends(self) -> tuple[SocketAddress, SocketAddress]:
        """The local and the remote address."""
        ...

    def disown(self) -> None:
        """In a forked child, let go of the socket."""


class Owner(Protocol):
    """What a link reports to: a driver, which documents these, or a caller of actors."""

    tls: ssl.SSLContext | None
    open_socket: Callable[[], socket.socket] | None

    def on_opened(self, link: Link) -> None: ...
    def on_data(self, link: Link, data: bytes) -> None: ...
    def on_closed(self, link: Link, reason: str, *, by_node: bool = True) -> None: ...
    def on_failed(self, link: Link, error: OSError | UnicodeError | QuorateError) -> None: ...
    def on_congested(self, link: Link, *, congested: bool) -> None: ...


class Driver(Environment, ABC):
    """Runs a client's sessions on an event loop.

    Args:
        settings: of the session.
        tls: the TLS context; None for plaintext.

    Attributes:
        core: the only session, or that of the entry group.
        router: of a client of groups, once a node has told of them.
        front: takes the calls, and has the client's state: the router, or else the core.
        tls: that context.
        open_socket: makes connections in place of the network, if set.
        is_forked: this is a forked child, and the session is its parent's.
        closer: a hold whose own work has closed the client; its end must call ``stop``.
        actors: what the library of actors keeps for this client; opaque.
    """

    CANCELLED: ClassVar[type[BaseException]]
    """What a wait raises when its caller is cancelled."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        self.settings = settings
        self.core = SessionCore(settings, self.random, 0)
        self.router: Router | None = None
        self.front: SessionCore | Router = self.core
        self.is_forked = False
        self.closer: ContenderCore | None = None
        self.actors: Any = None
        self._pid = 0
        self._replicas: Replicas | None = None
        self._logs: defaultdict[SessionCore, SessionLog] = defaultdict(SessionLog)
        self._timeouts: dict[Request[Any], Timer] = {}
        self.tls = tls
        self.open_socket: Callable[[], socket.socket] | None = None
        self._loop: Loop | None = None
        self._links: dict[SessionCore, Link] = {}  # in use
        self._core_by_link: dict[Link, SessionCore] = {}  # the same, reversed
        self._lingering: dict[SessionCore, Link] = {}
        self._pending_effects: deque[tuple[SessionCore, Effects]] = deque()  # not performed yet
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._is_turn_due = False
        self._has_single_caller = (
            False  # one caller was answered last, so none will join its next request
        )
        self._listeners: list[Inbox[State]] = []

    @abstractmethod
    def connect(self, endpoint: Endpoint, owner: Owner) -> Link:
        """Start to connect. The link reports to its owner."""

    @abstractmethod
    def _callers_loop(self) -> Loop:
        """The client's event loop, after checking that the caller may wait on it."""

    @abstractmethod
    def _cancel_later(self) -> None:
        """Put off a cancellation that has struck, because its caller has a result."""

    @property
    def survives_fork(self) -> bool:
        """A program that daemonises may take its event loop along, unless it uses recipes."""
        return not any(core.lease.hangup_timeout_ms or core.participants for core in self.cores)

    @property
    def cores(self) -> list[SessionCore]:
        """All sessions of the client."""
        return [self.core] if self.router is None else self.router.cores

    @property
    def loop(self) -> Loop:
        """The event loop that it runs on."""
        if self._loop is None:
            raise UsageError("this client is not open; use `async with`, or await its open()")
        return self._loop

    # ---- for callers ---------------------------------------------------------------------------

    def connect_through(self, open_socket: Callable[[], socket.socket]) -> None:
        """Get connections from this function. If it raises a ``QuorateError``, the client ends."""
        self.open_socket = open_socket

    def future(self) -> Any:
        """A future that the caller may await."""
        return self._callers_loop().create_future()

    async def open(self) -> None:
        """Wait for the first session, or close the client.

        Raises:
            Unreachable: no node granted one in time.
            AuthFailed: the credentials were not accepted.
        """
        try:
            await self.connected()
        except BaseException:
            await self.stop()
            raise

    def begin(self, loop: Loop) -> None:
        """Start to connect, unless that was done. Requests wait for the session."""
        if self._loop is None:
            self._loop = loop
            self._pid = os.getpid()
            _DRIVERS.add(self)
            core = SessionCore(self.settings, self.random, self.now_ms())
            core.call_tokens = self.core.call_tokens  # a first call may have drawn one
            self.core = self.front = core
            self._tick()

    async def connected(self) -> None:
        """Wait for a connection; raises as ``open`` does."""
        states = self.listen()
        timeout_ms = self.settings.request_timeout_ms
        due_ms = self.now_ms() + timeout_ms
        try:
            while self.front.state is not State.CONNECTED:
                if await self.next(states, due_ms) is None:
                    break
        except TimedOutBefore:
            reason = f"no node granted a session within {timeout_ms} ms; {self.front.last_failure}"
            raise Unreachable(reason) from None
        finally:
            self._listeners.remove(states)
        if self.front.failure is not None:
            raise self.front.failure

    async def stop(self, caller: object = None, job_contender: ContenderCore | None = None) -> bool:
        """End the session once the code that runs under its locks has ended; return True then.

        If the caller itself runs under such a lock, it cannot wait for its own end, and gets False
        at once. ``caller`` is its task or thread; ``job_contender`` is set if it runs a job.
        """
        if self._loop is None or self.front.state is State.CLOSED or self.is_forked:
            return True
        self._callers_loop()
        self.front.close(self.now_ms())
        self._turn()
        for each in self.front.participants:
            if not isinstance(each, ContenderCore) or not each.is_at_work:
                continue
            if each.worker == caller or each is job_contender:
                self.closer = each
                return False
        states = self.listen()
        while await self.next(states) is not None:
            pass
        return True

    async def call(self, request: Request[T]) -> T:
        """Send a request and wait for its result."""
        future = request.future = self._callers_loop().create_future()
        self.front.submit(request, self.now_ms())
        if request.due_ms is not None:
            self._set_deadline(request, request.due_ms)
        # A write waits, so that a burst shares one commit and its caller can still cancel it.
        if self._has_single_caller and request.kind is _READ:
            self._has_single_caller = False
            self._turn()
        elif not self._is_turn_due:
            self._turn_soon()
        try:
            result: T = await future
        except self.CANCELLED:
            self.give_up(request)
            raise
        return result

    async def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        """Pipeline requests; return the result or error of each, in order."""
        started: deque[tuple[Request[T], Any]] = deque()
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
        except self.CANCELLED:
            for request, future in started:
                future.cancel()
                self.give_up(request)
            raise

    def submit(self, request: Request[Any]) -> None:
        """Queue a request. The result goes to ``request.future``, which may be of any kind."""
        self.front.submit(request, self.now_ms())
        if request.due_ms is not None:
            self._set_deadline(request, request.due_ms)
        self._turn_soon()

    def _set_deadline(self, request: Request[Any], due_ms: int) -> None:
        if due_ms <= self.now_ms():
            self._time_out(request)
        else:
            self._timeouts[request] = self._call_at(due_ms, partial(self._time_out, request))

    def give_up(self, request: Request[Any]) -> None:
        """Cancel a request. If it was already sent, it may still take effect."""
        self.front.give_up(request)
        if request in self._timeouts:
            self._timeouts.pop(request).cancel()

    async def next(self, inbox: Inbox[T], due_ms: int | None = None) -> T | None:
        """Wait for the next item; None once the inbox is closed and empty.

        Raises:
            TimedOutBefore: none came before ``due_ms``.
        """
        await self.wait_for_item(inbox, due_ms)
        return inbox.items.popleft() if inbox.items else None

    async def wait_for_item(self, inbox: Inbox[Any], due_ms: int | None) -> None:
        """Wait as ``next`` does, but leave the item in the inbox."""
        while not inbox.items and not inbox.is_over:
            if inbox.waiter is not None:
                raise UsageError("another caller is waiting on this iterator; create a second one")
            inbox.waiter = self._callers_loop().create_future()
            try:
                if not await self._wait_for(inbox.waiter, due_ms):
                    raise TimedOutBefore("nothing changed within timeout_ms")
            finally:
                inbox.waiter = None

    async def _wait_for(self, future: Any, due_ms: int | None) -> bool:
        """Wait for a future; return False if ``due_ms`` comes first."""
        timer = None
        if due_ms is not None:
            timer = self._call_at(due_ms, partial(_resolve, future, is_woken=False))
        try:
            return bool(await future)
        finally:
            if timer is not None:
                timer.cancel()

    async def enter(self, participant: Participant, due_ms: int | None) -> bool:
        """Start a participant and wait for its turn; return False if it left without one.

        Raises:
            TimedOutBefore: its turn did not come before ``due_ms``.
            TimedOutUnreachable: the same, and the client is not connected.
        """
        self._callers_loop()
        self.front.enter(participant, self.now_ms())
        self._turn_soon()
        return await self.wait_for_grant(participant, due_ms)

    async def wait_for_grant(self, participant: Participant, due_ms: int | None) -> bool:
        """Wait as ``enter`` does, for a participant that has started."""
        try:
            if not await self.until(participant, partial(_is_decided, participant), due_ms):
                core = participant.core
                if core.state_at(self.now_ms()) is State.CONNECTED:
                    raise TimedOutBefore(f"{participant.parent}: still waiting after timeout_ms")
                reason = f"no node could be reached within timeout_ms; {core.last_failure}"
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
            if participant.core.state is State.CONNECTED:
                due_ms = self.now_ms() + CLOSE_TIMEOUT_MS
                await self.until(participant, partial(_is_out, participant), due_ms)
            if participant.error is not None:
                raise participant.error

    def detach(self, participant: Participant) -> None:
        """Start a participant without waiting."""
        if not self.loop.is_closed() and not self.is_forked:
            self.front.enter(participant, self.now_ms())
            self._turn_soon()

    def share(self, replica: ReplicaCore) -> None:
        """Start a replica of a merging value, unless that was done."""
        from quorate.client.core.merging.replicas import Replicas  # noqa: PLC0415 - loads msgspec

        self._callers_loop()
        self._replicas = self._replicas or Replicas()
        self._replicas.add(replica, self.front, self.now_ms())
        self._turn_soon()

    async def finish(self, call: ParkedCall, due_ms: int | None) -> None:
        """Wait until a parked call has its answer; withdraw it at ``due_ms`` or when cancelled.

        A call that happened first keeps its result, and the cancellation strikes at the next await.
        """
        self.detach(call)
        try:
            if not await self.until(call, partial(_is_decided, call), due_ms):
                await self._withdraw(call)
        except self.CANCELLED:
            await self._withdraw(call)
            if call.answer[:1] != RESULT:
                raise
            self._cancel_later()
        if not call.answer:
            reason = "no node confirmed its withdrawal after timeout_ms; it may still happen"
            raise call.error or TimedOutMeanwhile(f"call {call.parent}: {reason}")

    async def pass_barrier(self, party: PartyCore, due_ms: int | None) -> None:
        """Wait until a party has passed; withdraw it at ``due_ms`` or when cancelled.

        A party that was counted first passes, and the cancellation strikes at the next await.
        """
        self._callers_loop()
        self.detach(party)
        if not party.wait:
            due_ms = self.now_ms() + CLOSE_TIMEOUT_MS
        try:
            await self.until(party, lambda: party.stage is not Stage.WAITING, due_ms)
            if error := await self.conclude(party):
                raise error
            with suppress(QuorateError):  # it has passed, even if it cannot delete its znode
                await self.leave(party)
        except self.CANCELLED as cancellation:
            if error := await self.conclude(party):
                if isinstance(error, OutcomeUnknown):
                    cancellation.add_note(f"barrier {party.parent}: the others may pass")
                raise
            self._cancel_later()

    async def conclude(self, party: PartyCore) -> QuorateError | None:
        """Withdraw a party, and wait briefly to learn if it was too late; None: it has passed."""
        self.abandon(party)
        await self.until(party, party.is_decided, self.now_ms() + CLOSE_TIMEOUT_MS)
        error = party.conclude()
        self._turn_for(session_of(party))  # a closing client waits for this party no longer
        return error

    async def _withdraw(self, call: ParkedCall) -> None:
        self.abandon(call)
        await self.until(call, partial(_is_decided, call), self.now_ms() + CLOSE_TIMEOUT_MS)

    def abandon(self, participant: Participant) -> None:
        """Release a participant without waiting."""
        if not self.loop.is_closed() and not self.is_forked:
            self.front.leave(participant, self.now_ms())
            self._turn()

    def wake(self, participant: Participant) -> None:
        """Let a participant see what its caller has changed."""
        self.front.wake(participant, self.now_ms())
        self._turn()

    async def until(
        self, participant: Participant, is_reached: Callable[[], bool], due_ms: int | None
    ) -> bool:
        """Wait for a condition on a participant; return whether it holds."""

        def observe() -> None:
            if is_reached():
                _resolve(future, is_woken=True)

        while not is_reached():
            future = self._callers_loop().create_future()
            participant.observers.append(observe)
            try:
                if not await self._wait_for(future, due_ms):
                    return is_reached()
            finally:
                participant.observers.remove(observe)
        return True

    def on_lost(self, contender: ContenderCore, call: Callable[[], object]) -> None:
        """Call this once, from the event loop, when the hold is lost or if it already is."""

        def observe() -> None:
            if contender.lost:
                contender.observers.remove(observe)
                self.loop.call_soon(call)

        contender.observers.append(observe)
        observe()

    async def refute(self, contender: ContenderCore, error: QuorateError | None) -> None:
        """End a hold whose guard was refused with this error, or whose lease has run out."""
        self._callers_loop()
        self.front.tick(self.now_ms())
        if error is not None:
            contender.is_refuted_by(error)
        self._turn_for(session_of(contender))

    def warn_if_open(self) -> None:
        """Report a client that its program can no longer close. Its session goes on."""
        if not self.front.is_closing and self._pid == os.getpid():
            message = (
                f"unclosed quorate client: session {self.core.session.id:#x} keeps its locks and "
                "ephemeral znodes; call close(), or use the client as a context manager"
            )
            warnings.warn(message, ResourceWarning, stacklevel=1)

    def disown(self) -> None:
        """In a forked child, let go of the parent's sockets, so that they close when it dies."""
        self.is_forked = True
        for link in self._open_links():
            link.disown()

    def _open_links(self) -> list[Link]:
        return [*self._links.values(), *self._lingering.values()]

    def listen(self) -> Inbox[State]:
        """Subscribe to the current state and all later changes."""
        inbox: Inbox[State] = Inbox(STATES_MAX)
        inbox.items.append(self.front.state)
        inbox.is_over = self.front.state is State.CLOSED
        self._listeners.append(inbox)
        return inbox

    async def watch(self, inbox: WatchInbox, path: str, due_ms: int | None = None) -> None:
        """Register a watch; return once the service has confirmed it."""
        self._callers_loop()
        inbox.is_over = False  # an earlier attempt may have failed
        request = self.front.watch(inbox, path)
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
                self._loop.call_soon_threadsafe(partial(self._forget, inbox))

    def _forget(self, inbox: Inbox[Any]) -> None:
        inbox.is_over = True
        _wake(inbox)
        if not isinstance(inbox, WatchInbox):
            if inbox in self._listeners:
                self._listeners.remove(inbox)
        else:
            self.front.now_ms = self.now_ms()
            self.front.unwatch(inbox)
            self._turn_soon()

    def _begin(self, request: Request[T]) -> Any:
        future = request.future = self._callers_loop().create_future()
        self.submit(request)
        return future

    # ---- effects -------------------------------------------------------------------------------

    def _turn_soon(self) -> None:
        if not self._is_turn_due:
            self._is_turn_due = True
            self.loop.call_soon(self._turn)

    def _time_out(self, request: Request[Any]) -> None:
        self.front.time_out(request)
        self._turn_soon()

    def _tick(self) -> None:
        self._timer = None
        self.front.tick(self.now_ms())
        if self._replicas is not None:
            self._replicas.tick(self.front, self.now_ms())
        self._turn()

    def _turn_for(self, core: SessionCore) -> None:
        """Perform the effects of a change to this core that no router has seen."""
        if self.router is not None:
            self.router.touch(core)
        self._turn()

    def _turn(self) -> None:
        """Perform the pending effects."""
        self._is_turn_due = False
        core = self.core
        if core.layout is not None:
            self._turn_routed()
            return
        hang_up, endpoint, out, states, woken, finished, changed, _ = effects = core.take()
        if hang_up or endpoint or states or woken or changed or self._lingering:
            self._perform(core, effects)
        else:  # the turn of a plain request or reply, without the cost of a call
            if out and core in self._links:
                self._links[core].write(out)
            if finished:
                self._finish(finished)
        self._end_turn(core.lease_keeper.holders)

    def _turn_routed(self) -> None:
        if self.router is None:
            from quorate.client.core.routing.router import Router  # noqa: PLC0415 - only for groups

            self.front = self.router = Router(self.core, self.now_ms())
        self._pending_effects.extend(self.router.take())
        while self._pending_effects:  # a turn within this one performs the rest before its own
            self._perform(*self._pending_effects.popleft())
        self._end_turn(self.router.has_holders)

    def _perform(self, core: SessionCore, effects: Effects) -> None:
        hang_up, endpoint, out, states, woken, finished, changed, linger = effects
        if hang_up and core in self._links:
            link = self._links.pop(core)
            del self._core_by_link[link]
            if linger:
                self._lingering[core] = link
            else:
                link.abort()
        if core in self._lingering and not core.is_lingering:
            self._lingering.pop(core).abort()
        if endpoint is not None:
            link = self._links[core] = self.connect(endpoint, self)
            self._core_by_link[link] = core
        if out and core in self._links:
            self._links[core].write(out)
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
        if finished:
            self._finish(finished)
        if (states or changed or endpoint is not None) and not core.settings.is_relay:
            self._logs[core].report(core, states, changed)

    def _finish(self, finished: list[tuple[Request[Any], Any, QuorateError | None]]) -> None:
        self._has_single_caller = len(finished) == 1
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

    def _end_turn(self, has_holders: object) -> None:
        due_ms = self.front.deadline_ms
        if self._replicas is not None:
            for relay, effects in self._replicas.take():
                self._perform(relay, effects)
            due_ms = self._replicas.deadline_ms(due_ms)
        if has_holders and due_ms is not None:
            due_ms = min(due_ms, self.now_ms() + CLOCK_CHECK_MS)
        if self._timer is not None:
            if due_ms is not None and due_ms >= self._timer_ms:
                return  # the earlier timer will reschedule
            self._timer.cancel()
            self._timer = None
        if due_ms is not None:
            self._timer_ms = due_ms
            self._timer = self._call_at(due_ms + 1, self._tick)

    def _call_at(self, due_ms: int, call: Callable[[], None]) -> Timer:
        return self.loop.call_later((due_ms - self.now_ms()) / 1000, call)

    # ---- connections ---------------------------------------------------------------------------

    def on_opened(self, link: Link) -> None:
        """Handle an established connection."""
        if link not in self._core_by_link:
            link.abort()
            return
        self._core_by_link[link].opened(self.now_ms(), link.ends())
        self._turn()

    def on_data(self, link: Link, data: bytes) -> None:
        """Pass received bytes to the core."""
        if link in self._core_by_link:
            self._core_by_link[link].received(data, self.now_ms())
            self._turn()

    def on_closed(self, link: Link, reason: str, *, by_node: bool = True) -> None:
        """Handle a closed connection or a failed attempt."""
        if link in self._core_by_link:
            core = self._core_by_link.pop(link)
            del self._links[core]
            core.closed(reason, self.now_ms(), by_node=by_node)
            self._turn()
        for core in [core for core, each in self._lingering.items() if each is link]:
            del self._lingering[core]
            if not by_node:
                core.lease.hung_up(self.now_ms())
                self._turn_for(core)

    def on_failed(self, link: Link, error: OSError | UnicodeError | QuorateError) -> None:
        """Handle an attempt that has found no address to try, or got no socket."""
        if isinstance(error, QuorateError):
            self.core.failure = error
            self.front.close(self.now_ms())
            self._turn()
        what = "" if self.open_socket else "its name cannot be resolved: "
        self.on_closed(link, what + error_text(error))

    def on_congested(self, link: Link, *, congested: bool) -> None:
        """Pause or resume sending as the transport's buffer fills or drains."""
        if link in self._core_by_link:
            core = self._core_by_link[link]
            core.traffic.is_congested = congested
            self._turn_for(core)


_DRIVERS: Final[weakref.WeakSet[Driver]] = weakref.WeakSet()


def _after_fork() -> None:
    for driver in _DRIVERS:
        if not driver.survives_fork:
            driver.disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _is_out(participant: Participant) -> bool:
    return participant.stage is Stage.OUT or participant.error is not None


def _is_decided(participant: Participant) -> bool:
    return participant.was_granted or _is_out(participant)


def _wake(inbox: Inbox[Any]) -> None:
    if inbox.waiter is not None:
        _resolve(inbox.waiter, is_woken=True)


def _resolve(future: Any, *, is_woken: bool) -> None:
    if not future.done():
        future.set_result(is_woken)
