"""A simulated process that runs quorate's own client: the counterpart of ``client/driver.py``.

It passes socket events and virtual time to the production ``SessionCore`` and performs the core's
effects, through a ``Router`` if its node belongs to a group. It knows nothing of the program that
uses the client.

Invariant: a paused process handles no event, but its clock runs on.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.client.core.effects import Effects, SessionSettings
from quorate.client.core.participant import Participant
from quorate.client.core.requests import Callback, Request
from quorate.client.core.routing.router import Router
from quorate.client.core.session import SessionCore
from quorate.lab.simulation.model.sockets import Route, Socket, Sockets
from quorate.lab.simulation.world import Rng

if TYPE_CHECKING:  # it loads msgspec, which the playground lacks in a browser
    from quorate.client.core.merging.replicas import Replicas


class _WideRng:
    """Draws the 128-bit numbers that the client makes names of."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng

    def randrange(self, stop: int, /) -> int:
        return int.from_bytes(self._rng.bytes(16), "big") % stop


@dataclass(slots=True)
class _Link:
    """The connections of one session."""

    socket: Socket | None = None
    lingering: Socket | None = None


class ClientProcess:
    """One start of a client program. The hosts of its endpoints are keys of ``Sockets.hosts``.

    Attributes:
        core: its first session.
        client: what the program calls: that session, or the router once there is one.
        replicas: of merging values, if the program has any.
        write: writes to a socket; a fault may take its place.
        heard_us: when its bytes last reached a node.
        disturbed_until_us: the end of the latest fault that hit it.
        died_us: when it died; None while it lives.
        has_hung_up: its kernel closed its connections when it died.
    """

    def __init__(
        self, name: str, settings: SessionSettings, sockets: Sockets, route: Route
    ) -> None:
        self.name, self.route = name, route
        self._world, self._sockets = sockets.world, sockets
        self.core = SessionCore(settings, _WideRng(route.rng), self._world.now_ms)
        self.router: Router | None = None
        self.client: SessionCore | Router = self.core
        self.replicas: Replicas | None = None
        self.write: Callable[[Socket, bytes], None] = Socket.send
        self.heard_us = self.disturbed_until_us = self._world.now_us
        self.died_us: int | None = None
        self.has_hung_up = False
        self._links: dict[SessionCore, _Link] = {}
        self._timer_ms: int | None = None
        self._paused_until_us: int | None = None
        self._late_input: list[Callable[[], None]] = []
        self._late_timers: list[Callable[[], None]] = []
        self._turn()

    # ---- for the program -----------------------------------------------------------------------

    def after(self, delay_us: int, action: Callable[[], None]) -> None:
        """Run a part of the program later, unless the process dies first."""
        self._world.after(delay_us, partial(self._run, action, self._late_timers))

    def enter(self, participant: Participant) -> None:
        """Start a participant; its observers are called after each change."""
        self.client.enter(participant, self._world.now_ms)

    def submit(self, request: Request[Any], then: Callable[[Exception | None], None]) -> None:
        """Send a request; ``then`` gets its error or None."""
        self.call(request, lambda _value, error: then(error))

    def call(self, request: Request[Any], then: Callable[[Any, Exception | None], None]) -> None:
        """Send a request; ``then`` gets its value and its error."""
        request.future = Callback(
            lambda it: then(None, it) if isinstance(it, Exception) else then(it, None)
        )
        self.client.submit(request, self._world.now_ms)

    # ---- faults --------------------------------------------------------------------------------

    @property
    def is_paused(self) -> bool:
        """Whether the process is suspended."""
        return self._paused_until_us is not None

    def open_sockets(self) -> list[Socket]:
        """The connections in use and the lingering ones."""
        sockets = [each for link in self._links.values() for each in (link.lingering, link.socket)]
        return [socket for socket in sockets if socket is not None]

    def die(self, *, hangs_up: bool) -> None:
        """End the process; without ``hangs_up``, its machine too."""
        self.died_us, self.has_hung_up = self._world.now_us, hangs_up
        for socket in self.open_sockets() if hangs_up else ():
            socket.close()

    def pause(self, until_us: int) -> None:
        """Suspend the process."""
        self._paused_until_us = max(self._paused_until_us or 0, until_us)
        self._world.at(until_us, self._resume)

    def _resume(self) -> None:
        if self._paused_until_us == self._world.now_us:
            self._paused_until_us = None
            # Event loops differ in whether input or timers come first.
            for backlog in self.route.rng.some((self._late_input, self._late_timers), 2):
                while backlog and not self.is_paused:
                    self._run(backlog.pop(0), backlog)

    # ---- events and effects --------------------------------------------------------------------

    def on_opened(self, socket: Socket) -> None:
        """Handle an established connection."""
        self._on_input(socket, lambda core: core.opened(self._world.now_ms, socket.ends))

    def on_data(self, socket: Socket, data: bytes) -> None:
        """Pass received bytes to the core."""
        self._on_input(socket, lambda core: core.received(data, self._world.now_ms))

    def on_closed(self, socket: Socket, *, is_reset: bool) -> None:
        """Handle a closed connection or a failed attempt."""

        def handle() -> None:
            for core, link in self._links.items():
                if socket is link.socket:
                    link.socket = None
                    reason = "connection reset" if is_reset else "it closed the connection"
                    core.closed(reason, self._world.now_ms, by_node=not is_reset)
                elif socket is link.lingering:
                    link.lingering = None
                    if is_reset:
                        core.lease.hung_up(self._world.now_ms)
                        if self.router is not None:
                            self.router.touch(core)

        self._run(handle, self._late_input)

    def _on_input(self, socket: Socket, handle: Callable[[SessionCore], None]) -> None:
        def handle_if_in_use() -> None:
            for core, link in self._links.items():
                if link.socket is socket:
                    handle(core)

        self._run(handle_if_in_use, self._late_input)

    def _run(self, action: Callable[[], None], backlog: list[Callable[[], None]]) -> None:
        if self.died_us is not None:
            return
        if self.is_paused:
            backlog.append(action)
        else:
            action()
            self._turn()

    def _tick(self, due_ms: int) -> None:
        if due_ms == self._timer_ms:
            self._timer_ms = None
            self.client.tick(self._world.now_ms)
            if self.replicas is not None:
                self.replicas.tick(self.client, self._world.now_ms)

    def _turn(self) -> None:
        if self.router is None and self.core.layout is not None:
            self.client = self.router = Router(self.core, self._world.now_ms)
        taken = [(self.core, self.core.take())] if self.router is None else self.router.take()
        if self.replicas is not None:
            taken = [*taken, *self.replicas.take()]
        for core, effects in taken:
            self._use_sockets(core, effects)
            if self.died_us is not None:
                return
            for participant in effects.changed:
                for observe in participant.observers:
                    observe()
            for inbox in effects.woken:
                if inbox.waiter is not None:
                    inbox.waiter()
            for request, value, error in effects.finished:
                request.future.set_result(error or value)
        due_ms = self.client.deadline_ms
        if self.replicas is not None:
            due_ms = self.replicas.deadline_ms(due_ms)
        if due_ms is not None and (self._timer_ms is None or due_ms < self._timer_ms):
            self._timer_ms = due_ms
            self.after(max(due_ms - self._world.now_ms, 1) * 1_000, partial(self._tick, due_ms))

    def _use_sockets(self, core: SessionCore, effects: Effects) -> None:
        link = self._links.get(core) or self._links.setdefault(core, _Link())
        if effects.linger:
            link.lingering, link.socket = link.socket, None
        if effects.hang_up and link.socket is not None:
            link.socket.close()
            link.socket = None
        if link.lingering is not None and not core.is_lingering:
            link.lingering.close()
            link.lingering = None
        if effects.dial is not None:
            link.socket = self._sockets.dial(self._sockets.key_of(effects.dial), self.route, self)
            for observer in self._world.observers:
                observer.on_dial(link.socket.number, self.name)
        if effects.out and link.socket is not None:
            self.write(link.socket, effects.out)
