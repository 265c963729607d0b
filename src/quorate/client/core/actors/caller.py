"""Sends each actor call to the worker that holds its partition, and retries it.

Invariants:
    * a call is resent only after a reply, after its connection has closed, or to a later lock
        holder. Workers drop a closed connection's calls, so no attempt runs after a newer one
    * an attempt that follows an unanswered one is marked as a repeat
    * a *joined* call (one that a command awaits) is retried only with its transaction
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Final, TypeAlias

from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.host import Host, Stop
from quorate.client.core.actors.identity import Description
from quorate.client.core.actors.link import Link
from quorate.client.core.actors.receipts import REUSED
from quorate.client.core.actors.store import Store, Watch
from quorate.client.core.actors.wire import Ask, Channel, Joint, Reply, Status
from quorate.client.errors import ClientClosed, TimedOutBefore, TimedOutMeanwhile
from quorate.errors import CallFailed, OutcomeUnknown, Overloaded, UsageError
from quorate.protocol.actor_layout import Actor, folder_of, partition_of
from quorate.protocol.actor_records import method_of
from quorate.protocol.recipe_layout import EXCLUSIVE

CALLS_MAX: Final = 100_000
LOSSES_MAX: Final = 3
"""A query, or a job's joined calls, fail once this many workers have died while running them."""
PAUSE_MS_MAX: Final = 50
SLOW_MS: Final = 500
_ACTORS_MAX: Final = 4_096

Then: TypeAlias = Callable[[Reply | Exception], None]
_Class: TypeAlias = tuple[str, Description | None]


class Call:
    """The state of one call of an actor, across all attempts to send it.

    Attributes:
        link: the connection of the current attempt.
        written_to: the connection to which the latest attempt was written, if it was.
        lost: the link id of each unanswered attempt, by the fence of the worker's lock.
        obstacle: why the call has no answer yet, for the timeout's message.
    """

    def __init__(self, ask: Ask, due_ms: int, then: Then) -> None:
        self.ask, self.due_ms, self._then = ask, due_ms, then
        self.route: Route | None = None
        self.link: Link[Call] | None = None
        self.written_to: Channel | None = None
        self.lost: dict[int, int] = {}
        self.stop_timer: Stop | None = None
        self.obstacle, self.pause_ms, self.is_over = "", 1, False

    def end(self, outcome: Reply | Exception) -> None:
        """Pass on the outcome, once; then drop the callback, which may refer to the call."""
        self._then(outcome)
        del self._then

    def __str__(self) -> str:
        return f"{self.ask.actor}.{method_of(self.ask.asked)}"

    @property
    def joins(self) -> bool:
        """Whether this call joins the transaction of the command that makes it."""
        return self.ask.joint is not None


class Route:
    """The address and fence of the worker that holds a partition, and the calls for it."""

    def __init__(self) -> None:
        self.address, self.fence = "", 0
        self.calls: dict[Call, None] = {}


class Caller:
    """Routes one client's actor calls to workers, with retries and timeouts.

    Attributes:
        own_workers: by address, how to connect to each worker that uses the same client.
        failure: the error that new calls raise once the client is closed.
    """

    def __init__(self, host: Host) -> None:
        self.host, self.store, self.id = host, Store(host), host.unique(8).hex()
        self.own_workers: dict[str, Callable[[], Channel]] = {}
        self.failure: Exception | None = None
        self._calls: dict[Call, None] = {}
        self._unplaced: dict[_Class, dict[Call, None]] = {}  # while their class is looked up
        self._routes: dict[tuple[str, int], Route] = {}
        self._links: dict[str, Link[Call]] = {}
        self._actors: dict[tuple[str, str, int | None], Actor] = {}  # saves hashing their keys
        self._serial, self._is_scan_due = 0, False

    def new_id(self) -> bytes:
        """An id that no caller has made before. Unlike a random one, it takes no system call."""
        self._serial += 1
        return f"{self.id}{self._serial}".encode()

    def call(
        self,
        kind: str,
        key: str,
        asked: bytes,
        then: Then,
        *,
        is_query: bool,
        timeout_ms: int,
        joint: Joint | None = None,
        name: str = "",
        described: Description | None = None,
        receipt: bytes = b"",
        trace: bytes = b"",
        holds: tuple[str, ...] = (),
    ) -> Call:
        """Start an actor call; ``then`` gets an error, or a reply (DONE; CONFLICT only if joined).

        Raises:
            Overloaded: too many calls are under way.
            ClientClosed: the client is closed.
        """
        if self.failure is not None:
            raise copy(self.failure)
        if len(self._calls) >= CALLS_MAX:
            raise Overloaded(f"this client has {CALLS_MAX:,} calls of actors under way")
        host, partitions = self.host, self.store.partitions.get(kind)
        self._serial += 1
        if (actor := self._actors.get((kind, key, partitions))) is None:
            if len(self._actors) >= _ACTORS_MAX:
                self._actors.clear()
            actor = Actor(kind, partition_of(key, partitions or 1), key)
            self._actors[kind, key, partitions] = actor
        name = name or f"{self.id}-{self._serial}"
        ask = Ask(name, host.date_ms(), actor, asked, is_query, joint, receipt=receipt, trace=trace)
        ask.holds = holds
        call = Call(ask, host.now_ms() + timeout_ms, then)
        if timeout_ms <= 2 * SLOW_MS:
            call.stop_timer = host.later(timeout_ms, partial(self._time_out, call))
        elif not self._is_scan_due:
            self._is_scan_due = True
            host.later(SLOW_MS, self._time_slow_calls)
        self._calls[call] = None
        if partitions and (described is None or described in self.store.admitted):
            self._route(call)
        elif (cls := (kind, described)) in self._unplaced:
            self._unplaced[cls][call] = None
        else:
            self._unplaced[cls] = {call: None}
            Fibers(partial(self._refuse_class, cls)).advance(self._find_class(cls))
        return call

    def cancel(self, call: Call) -> bool:
        """Stop sending a call, which may still happen; return whether it was under way."""
        if call not in self._calls:
            return False
        del self._calls[call]
        call.is_over = True
        if call.stop_timer is not None:
            call.stop_timer()
        if call.link is not None:
            self._detach(call)
        if call.route is not None:
            del call.route.calls[call]
        else:
            for waiting in self._unplaced.values():
                waiting.pop(call, None)
        return True

    def fail(self, call: Call, error: Exception) -> None:
        """Fail a call with ``error``, or with ``OutcomeUnknown`` if it may have taken effect."""
        if self.cancel(call):
            call.end(OutcomeUnknown(f"{call}: {error}") if _may_be_saved(call) else copy(error))

    def close(self, error: Exception | None = None) -> None:
        """End all calls and connections, because the client is closed."""
        self.failure = error or ClientClosed("the client is closed")
        for call in list(self._calls):
            self.fail(call, self.failure)
        self.flush()
        for link in list(self._links.values()):
            link.close("the client is closed")

    def refuse(self, error: Exception) -> None:
        """End the calls that need the nodes to reach their worker."""
        for call in list(self._calls):
            if call.link is None or not call.link.is_trusted:
                self.fail(call, error)

    def flush(self) -> None:
        """Confirm all replies, and write the buffered frames of all connections to workers."""
        for link in self._links.values():
            link.confirm()
            link.flush()

    # ---- routes --------------------------------------------------------------------------------

    def _find_class(self, cls: _Class) -> Steps[None]:
        kind, waiting = cls[0], self._unplaced[cls]
        yield self.store.sleep(0)
        while waiting and not (yield from self.store.count(*cls)):
            yield self.store.sleep(2 * PAUSE_MS_MAX)
        for call in self._unplaced.pop(cls):
            key = call.ask.actor.key
            call.ask.actor = Actor(kind, partition_of(key, self.store.partitions[kind]), key)
            self._route(call)

    def _refuse_class(self, cls: _Class, error: Exception) -> None:
        for call in self._unplaced.pop(cls, ()):
            self.fail(call, error)

    def _route(self, call: Call) -> None:
        place = call.ask.actor[:2]
        if (route := self._routes.get(place)) is None:
            route = self._routes[place] = Route()
            path = folder_of(*place, "lock")
            watch = Watch(self.store, path)
            fibers = Fibers(partial(self._refuse_route, place, watch))
            fibers.advance(self._follow(route, path, watch))
        call.route, route.calls[call] = route, None
        self._dispatch(call)

    def _follow(self, route: Route, path: str, watch: Watch) -> Steps[None]:
        yield self.store.sleep(0)
        yield from watch.open()
        while True:
            queue = yield from self.store.queue(path, EXCLUSIVE)
            note, fence = (queue[0].note, queue[0].fence) if queue else (b"", 0)
            if fence != route.fence:
                route.address, route.fence = note.decode(errors="replace"), fence
                for call in list(route.calls):
                    self._detach(call)
                    self._dispatch(call)
            yield from watch.events()

    def _refuse_route(self, place: tuple[str, int], watch: Watch, error: Exception) -> None:
        watch.close()
        for call in list(self._routes.pop(place).calls):
            self.fail(call, error)

    # ---- sendings ------------------------------------------------------------------------------

    def _dispatch(self, call: Call) -> None:
        route, ask = call.route, call.ask
        if call not in self._calls or call.link is not None or route is None:
            return
        if ask.is_repeat and call.joins:
            self._finish(call, Reply(0, Status.CONFLICT, lost=list(call.lost.values())))
        elif ask.is_query and len(call.lost) >= LOSSES_MAX and route.fence not in call.lost:
            self.fail(call, CallFailed(f"{call}: {LOSSES_MAX} workers have ended during it"))
        elif route.address:
            if (link := self._links.get(route.address)) is None:
                link = self._links[route.address] = Link(self, self.store, route.address)
            if link.is_congested:
                self._pause(call, f"{link.address} does not read")
                return
            self._serial += 1
            call.link, call.written_to, ask.xid, ask.fence = link, None, self._serial, route.fence
            link.carry(call)

    def _detach(self, call: Call) -> None:
        """Abandon a call's current attempt; if it was written, mark the next as a repeat."""
        link, call.link = call.link, None
        if link is not None:
            del link.calls[call.ask.xid]
            if call.written_to is link:
                call.ask.is_repeat = True
                call.lost[call.ask.fence] = link.id

    def _pause(self, call: Call, obstacle: str) -> None:
        call.obstacle, call.pause_ms = obstacle, min(2 * call.pause_ms, PAUSE_MS_MAX)
        self.host.later(call.pause_ms, partial(self._dispatch, call))

    def _finish(self, call: Call, outcome: Reply | Exception) -> None:
        if self.cancel(call):
            call.end(outcome)

    def on_reply(self, call: Call, reply: Reply) -> None:
        """Complete a call with a worker's reply, or schedule a retry if its status asks for one."""
        call.link, status = None, reply.status
        if status is Status.DONE or (status is Status.CONFLICT and call.joins):
            self._finish(call, reply)
        elif status is Status.UNKNOWN:
            self._finish(call, OutcomeUnknown(f"{call}: {reply.answer.decode(errors='replace')}"))
        elif status is Status.REUSED:
            self._finish(call, UsageError(f"{call}: {REUSED}"))
        else:
            call.ask.is_repeat |= status is Status.AGAIN
            is_busy = status is Status.BUSY
            self._pause(
                call, "its worker's queue is full" if is_busy else "its partition is moving"
            )

    def on_closed(self, link: Link[Call], reason: str) -> None:
        """Send the calls of a closed connection again."""
        del self._links[link.address]
        for call in list(link.calls.values()):
            self._detach(call)
            self._pause(call, f"its worker {link.address} cannot be reached: {reason}")

    def _time_slow_calls(self) -> None:
        """Start timeout timers for the pending calls; deferred, as most calls end before this."""
        self._is_scan_due, now_ms = False, self.host.now_ms()
        for call in self._calls:
            if call.stop_timer is None:
                left_ms = max(call.due_ms - now_ms, 1)
                call.stop_timer = self.host.later(left_ms, partial(self._time_out, call))

    def _time_out(self, call: Call) -> None:
        kind, route = call.ask.actor.kind, call.route
        if route is None or not route.address:
            reason = f"no worker has its partition; start one: quorate worker FILE.py:{kind}"
        elif call.link is not None and call.link.is_trusted:
            reason = f"its worker {route.address} has not answered"
        else:
            reason = call.obstacle or f"its worker {route.address} cannot be reached"
        if call.lost:
            reason += f" (workers that have ended during it: {len(call.lost)})"
        if self.cancel(call):
            error = TimedOutMeanwhile if _may_be_saved(call) else TimedOutBefore
            call.end(error(f"{call}: no answer within timeout_ms; {reason}"))


def _may_be_saved(call: Call) -> bool:
    return call.ask.is_repeat and not call.ask.is_query
