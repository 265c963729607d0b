"""TCP connections between client machines and nodes, with faults in both directions.

The model delays requests and replies, has addresses, and tells each end how the other one closed.
Leases and hang-up timeouts depend on all three.

Invariants:
    * each direction delivers in order, the close last; an outage delays and never drops
    * a node that loses power closes nothing (but see ``Route.sees_power_loss``); once it has
      restarted, it answers with a reset
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol

from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.world import Rng, World
from quorate.service.server import ServerTurn

CLIENT_PORT: Final = 2181
PROXY: Final = "10.2.0.1"


@dataclass(slots=True)
class Route:
    """The network between one client machine and all nodes.

    Attributes:
        rng: draws latencies.
        has_proxy: nodes see a proxy's address instead of the machine's.
        sees_power_loss: unlike on a real network, a node without power closes its connections, so
            that the client tries another node at once.
        lag_us: extra latency in each direction, until ``lag_until_us``.
        no_dial_until_us: new connections wait until then.
    """

    address: str
    rng: Rng
    has_proxy: bool = False
    sees_power_loss: bool = False
    lag_us: int = 0
    lag_until_us: int = 0
    no_dial_until_us: int = 0

    def arrival_us(self, now_us: int) -> int:
        """When a packet that is sent now arrives."""
        lag_us = self.lag_us if now_us < self.lag_until_us else 0
        return now_us + lag_us + self.rng.between(50, 200)


class SocketOwner(Protocol):
    """The process at the client's end.

    Attributes:
        heard_us: when its bytes last reached a node; set by its sockets.
    """

    heard_us: int

    def on_opened(self, socket: Socket, /) -> None: ...

    def on_data(self, socket: Socket, data: bytes, /) -> None: ...

    def on_closed(self, socket: Socket, /, *, is_reset: bool) -> None: ...


class Sockets:
    """The nodes' ends of all connections."""

    def __init__(self, world: World, hosts: dict[int, Host]) -> None:
        self.world = world
        self.hosts = hosts
        self.accepted: dict[int, Socket] = {}
        self._count = 0

    def key_of(self, endpoint: tuple[str, int]) -> int:
        """Which of ``hosts`` is at an address."""
        return int(endpoint[0])

    def dial(self, node: int, route: Route, owner: SocketOwner) -> Socket:
        """Start to connect."""
        self._count += 1
        return Socket(self, self._count, self.hosts[node], route, owner)

    def on_turn(self, _: Host, turn: ServerTurn) -> None:
        """Carry what a node's turn wrote, and close what it closed."""
        for number, data in turn.writes:
            if socket := self.accepted.get(number):
                self.world.mark(data)
                socket.reply(data)
        for number in turn.closings:
            if socket := self.accepted.pop(number, None):
                socket.notify_closed(is_reset=False)

    def on_down(self, host: Host) -> None:
        """Drop the connections of a node that died."""
        for socket in [each for each in self.accepted.values() if each.host is host]:
            del self.accepted[socket.number]
            if socket.is_answered:
                socket.notify_closed(is_reset=False)


class Socket:
    """One connection, or an attempt to open it.

    Attributes:
        ends: the local and the remote address, as the client sees them.
    """

    def __init__(
        self, sockets: Sockets, number: int, host: Host, route: Route, owner: SocketOwner
    ) -> None:
        self.number, self.host = number, host
        self.ends = (route.address, 1_024 + number % 60_000), (f"10.0.0.{host.number}", CLIENT_PORT)
        self._world, self._accepted = sockets.world, sockets.accepted
        self._route, self._owner = route, owner
        self._to_node_us, self._to_client_us = route.no_dial_until_us, 0  # latest arrivals
        self._is_mute = False  # nothing more leaves the client
        self._to_node(self._accept)

    @property
    def is_answered(self) -> bool:
        """Whether the node's kernel answers, even if its process is dead."""
        return self.host.has_power or self._route.sees_power_loss

    def send(self, data: bytes) -> None:
        """Send bytes to the node."""
        self._to_node(partial(self._receive, data))

    def close(self, *, in_order: bool = True) -> None:
        """Close the client's end, in order or with a reset."""
        self._to_node(partial(self._end_at_node, in_order=in_order))
        self._is_mute = True

    def reply(self, data: bytes) -> None:
        """Send bytes to the client."""
        self._to_client(partial(self._owner.on_data, self, data))

    def notify_closed(self, *, is_reset: bool) -> None:
        """Send the client an end of file or a reset."""
        self._to_client(partial(self._owner.on_closed, self, is_reset=is_reset))

    def stall(self, until_us: int, *, only_replies: bool) -> None:
        """Delay what is sent from now on."""
        self._to_client_us = max(self._to_client_us, until_us)
        if not only_replies:
            self._to_node_us = max(self._to_node_us, until_us)

    def reset(self, *, at_node: bool = True, at_client: bool = True) -> None:
        """Reset these ends at once. A proxy only closes the node's, and does so in order."""
        has_proxy = self._route.has_proxy
        self._is_mute |= at_client
        if at_node:
            self._end_at_node(in_order=has_proxy)
        if at_client and not (at_node and has_proxy):
            self._owner.on_closed(self, is_reset=True)

    def _to_node(self, arrive: Callable[[], None]) -> None:
        if not self._is_mute:
            self._to_node_us = max(self._to_node_us, self._route.arrival_us(self._world.now_us))
            self._world.at(self._to_node_us, arrive)

    def _to_client(self, arrive: Callable[[], None]) -> None:
        self._to_client_us = max(self._to_client_us, self._route.arrival_us(self._world.now_us))
        self._world.at(self._to_client_us, arrive)

    def _accept(self) -> None:
        if self._is_mute or not self.is_answered:
            return
        if not self.host.alive:
            self.notify_closed(is_reset=True)
            return
        (address, port), local = self.ends
        seen = PROXY if self._route.has_proxy else address
        self._accepted[self.number] = self
        self._to_client(partial(self._owner.on_opened, self))
        self.host.call(lambda core: core.client_opened(self.number, seen, port, local))

    def _receive(self, data: bytes) -> None:
        if self.number in self._accepted:
            self._owner.heard_us = self._world.now_us
            self.host.call(partial(self._read, data))
        elif self.is_answered:
            self.notify_closed(is_reset=True)

    def _read(self, data: bytes, core: Any) -> None:
        self._owner.heard_us = self._world.now_us  # later than the arrival if the node was paused
        core.client_received(self.number, data, self.host.clock.now_ms())

    def _end_at_node(self, *, in_order: bool) -> None:
        if self._accepted.pop(self.number, None):
            self.host.call(lambda core: core.client_closed(self.number, by_client=in_order))


class BufferedConnection:
    """A socket whose input waits in a buffer, for clients that speak the wire protocol themselves.

    Attributes:
        number: unique in the run.
        received: bytes that the client has not consumed yet.
        closed: nothing more will come, and nothing more is sent.
    """

    heard_us = 0

    def __init__(
        self, sockets: Sockets, node_id: int, route: Route, on_input: Callable[[], None]
    ) -> None:
        self._socket = sockets.dial(node_id, route, self)
        self._on_input = on_input
        self.node_id, self.number = node_id, self._socket.number
        self.received = bytearray()
        self.closed = False

    def send(self, data: bytes) -> None:
        """Send bytes to the node."""
        self._socket.send(data)

    def close(self) -> None:
        """Close the client's end."""
        self.closed = True
        self._socket.close()

    def on_opened(self, _: Socket) -> None:
        """Nothing waits for this: what is sent earlier arrives behind the opening."""

    def on_data(self, _: Socket, data: bytes) -> None:
        """Buffer received bytes."""
        if not self.closed:
            self.received += data
            self._on_input()

    def on_closed(self, _: Socket, *, is_reset: bool) -> None:  # noqa: ARG002
        """Handle a closed connection or a failed attempt."""
        if not self.closed:
            self.close()
            self._on_input()
