"""Simulated peer links without addresses: a starting node is linked to all others at once.

Cheaper than ``dialled_links.py``, and enough when addresses do not matter. The network still loses
and delays messages and cuts links.

Invariant: no link opens to a node whose data directory the peer refuses.
"""

from collections.abc import Callable, Mapping
from functools import partial

from quorate.cluster.steps import Message
from quorate.errors import WrongDirectory
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.network import VirtualNetwork
from quorate.lab.simulation.model.peer_ports import PeerPorts
from quorate.lab.simulation.world import World
from quorate.protocol.peer import Hello
from quorate.replication.controls import LinkClosed, LinkOpened

REDIAL_US = 20_000


class DirectLinks:
    """Connects all running nodes to each other.

    Args:
        ports: where processes listen.
        hosts: all machines, by number.
        hints: whether a closed connection is noticed at once.
    """

    def __init__(
        self,
        world: World,
        network: VirtualNetwork,
        ports: PeerPorts,
        hosts: Mapping[int, Host],
        *,
        hints: bool,
    ) -> None:
        self._world = world
        self._network = network
        self._ports = ports
        self._hosts = hosts
        self._hints = hints
        self.send: Callable[[int, int, int, bytes], None] = network.send
        self.discard_backlog = network.discard_backlog

    def deliver(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        """A message arrives."""
        self._hosts[receiver].receive(sender, channel, payload)

    def started(self, host: Host) -> None:
        """A node that starts dials all others, and they dial it; each checks who the other is."""
        node = host.node_id
        if host.alive and node not in self._ports.listeners:
            self._ports.listeners[node] = _BackfillListener(host)
        for other in self._hosts.values():
            if other is host or not other.alive:
                continue
            known = _accepts(other, host) and _accepts(host, other)
            if not host.alive:
                return
            if known:
                other.control(_opened(host))
                host.control(_opened(other))

    def stopped(self, host: Host) -> None:
        """A node is down: the others may notice that their connections are closed."""
        self._ports.listeners.pop(host.node_id, None)
        if not self._hints:
            return
        for other in self._hosts.values():
            if other.alive and not self._network.is_cut(host.node_id, other.node_id):
                delay = self._world.between(0, 5_000)
                self._world.after(delay, partial(other.control, LinkClosed(host.node_id)))

    def broken(self, sender: int, receiver: int) -> None:
        """A link was closed for damage or for its backlog: the sender notices, and dials again."""
        self._hosts[sender].control(LinkClosed(receiver))
        self._world.after(REDIAL_US, partial(self._redial, sender, receiver))

    def reset(self, node: int, other: int) -> None:
        """Reset the connections between two nodes; both redial."""
        self._network.break_link(node, other)
        if self._hints:
            self._hosts[other].control(LinkClosed(node))
        self._world.after(REDIAL_US, partial(self._redial, other, node))

    def healed(self) -> None:
        """Do nothing: direct links stay open during a partition."""

    def _redial(self, sender: int, receiver: int) -> None:
        if self._hosts[receiver].alive and not self._network.is_cut(sender, receiver):
            self._hosts[sender].control(_opened(self._hosts[receiver]))


class _BackfillListener:
    """The peer port of a running node; without addresses it is only asked for entries."""

    def __init__(self, host: Host) -> None:
        self.hello = Hello(host.identity.cluster_id.hex(), host.node_id, "", 0, 0)
        self._host = host

    def serve(self, request: Message, then: Callable[[Message | None], None]) -> None:
        self._host.serve_entries(request, then)


def _opened(peer: Host) -> LinkOpened:
    return LinkOpened(peer.node_id, incarnation=peer.identity.incarnation)


def _accepts(host: Host, peer: Host) -> bool:
    """Whether the host talks to the peer; one whose directory is not the known one is retired."""
    if not host.alive or not peer.alive:
        return False
    try:
        return host.check_peer(peer.node_id, peer.directory_id)
    except WrongDirectory as error:
        peer.retire(str(error))
        return False
