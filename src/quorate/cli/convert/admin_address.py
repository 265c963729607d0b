"""Chooses an admin address on loopback for a server whose file names none.

ZooKeeper servers on one machine go on if the AdminServer's port is taken; a node does not. A file
need not show the others' client ports, so the only port known to be free is the election port.
"""

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address
from typing import Final

from quorate.cli.convert.servers import Server
from quorate.cluster.addresses import Address

_LOOPBACK: Final = "127.0.0.1"
_PORT_OFFSET: Final = 200


def admin_address(
    node_id: int, servers: Mapping[int, Server], listeners: Sequence[Address]
) -> Address:
    """An address that the ensemble's other nodes do not take.

    Args:
        node_id: this server's key in ``servers``.
        servers: all ``server`` lines; none for a standalone server.
        listeners: where this server listens for clients.
    """
    if len(servers) > 1:
        own = servers[node_id]
        port = own.election_port
        if (
            own.peer.is_loopback
            or [each.election_port for each in servers.values()].count(port) == 1
        ):
            return Address(_loopback_of(own.peer), port)
        client_ports = {each.client.port for each in servers.values() if each.client}
        if len(client_ports) > 1 or not any(each.is_wildcard for each in listeners):
            # One machine may have all their addresses, so each needs its own on loopback too.
            return Address(str(IPv4Address(_LOOPBACK) + (node_id - 1) % ((1 << 24) - 2)), port)
    first = listeners[0] if listeners else Address(_LOOPBACK, 0)
    taken = {each.port for each in listeners} | {each.peer.port for each in servers.values()}
    port = first.port + _PORT_OFFSET
    while port in taken:
        port += _PORT_OFFSET
    return Address(_loopback_of(first), port if port < 1 << 16 else port - (1 << 15))


def _loopback_of(address: Address) -> str:
    return address.host if address.is_ip and address.is_loopback else _LOOPBACK
