"""ZooKeeper's text format for membership, used in ``/zookeeper/config`` and ``reconfig`` requests.

One line for each member, then the version::

    server.1=10.0.0.1:2281:2282:participant;10.0.0.1:2181
    server.4=10.0.0.4:2281:2282:observer
    version=1f

The fields are host, replication port, election port, role and, if known, the client address. The
version is hexadecimal, without a newline. quorate has no election port, but Java clients reject the
whole text if a line repeats a port, so the next port number is written. Clients read the lines
(Curator follows their addresses) and send single lines to change the membership.

Invariant: ``decode_members`` returns the lines that ``encode_members`` was given.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.errors import UsageError

PORT_MAX: Final = 65535
NODE_ID_MAX: Final = 2**32 - 1
LINES_MAX: Final = 255

_HOST: Final = r"\[[0-9A-Fa-f:.]+\]|[^\s:;|,=\[\]]{1,255}"
_SERVER: Final = re.compile(
    rf"server\.(\d{{1,10}})=({_HOST}):(\d{{1,5}}):(\d{{1,5}})"
    rf"(?::(participant|observer))?(?:;(?:({_HOST}):)?(\d{{1,5}}))?",
    re.ASCII,
)
_EVERYWHERE: Final = "0.0.0.0"  # what ZooKeeper writes for a port without a host


class ServerLine(NamedTuple):
    """One member.

    Attributes:
        node_id: its number, from 1.
        host: where other members reach it; an IPv6 address is in brackets.
        port: for replication.
        election_port: unused by quorate; must differ from ``port``.
        is_observer: it replicates the log and does not vote.
        client: where clients connect, ``HOST:PORT``; empty if unknown.
    """

    node_id: int
    host: str
    port: int
    election_port: int
    is_observer: bool = False
    client: str = ""

    @property
    def address(self) -> str:
        """Host and port for replication."""
        return f"{self.host}:{self.port}"

    def __str__(self) -> str:
        role = "observer" if self.is_observer else "participant"
        client = f";{self.client}" if self.client else ""
        return f"server.{self.node_id}={self.address}:{self.election_port}:{role}{client}"


def next_port(port: int) -> int:
    """The placeholder election port for a replication port."""
    return port % PORT_MAX + 1


def parse_server(text: str) -> ServerLine:
    """Read one line: ``server.ID=HOST:PORT:PORT[:ROLE][;[HOST:]PORT]``.

    Raises:
        UsageError: the line is malformed; nothing happened.
    """
    match = _SERVER.fullmatch(text.strip())
    if match is None:
        raise UsageError(f"{text!r:.300} is not server.ID=HOST:PORT:PORT:ROLE;HOST:PORT")
    node, host, port, election_port, role, client_host, client_port = match.groups()
    ports = [int(port), int(election_port), int(client_port or 1)]
    if not 1 <= int(node) <= NODE_ID_MAX or not all(1 <= each <= PORT_MAX for each in ports):
        raise UsageError(f"{text!r:.300} has an id or port out of range")
    if ports[0] == ports[1]:
        raise UsageError(f"{text!r:.300} uses the same port twice; give two different ports")
    client = f"{client_host or _EVERYWHERE}:{ports[2]}" if client_port else ""
    return ServerLine(int(node), host, ports[0], ports[1], role == "observer", client)


def parse_servers(text: str) -> tuple[ServerLine, ...]:
    """Read lines separated by commas or newlines, skipping any version line.

    Raises:
        UsageError: one is malformed, a member is named twice, or there are too many.
    """
    items = [item.strip() for item in text.replace(",", "\n").split("\n")]
    lines = [parse_server(item) for item in items if item and not item.startswith("version=")]
    if len({line.node_id for line in lines}) != len(lines) or len(lines) > LINES_MAX:
        raise UsageError(f"a member is named twice, or there are more than {LINES_MAX}")
    return tuple(lines)


def encode_members(lines: Iterable[ServerLine], version: int) -> bytes:
    """The content of ``/zookeeper/config``; equal members give equal bytes."""
    ordered = sorted(lines, key=lambda line: line.node_id)
    return "\n".join([*map(str, ordered), f"version={version:x}"]).encode()


def decode_members(data: bytes | None) -> tuple[tuple[ServerLine, ...], int]:
    """Parse members and version; malformed data (clients can write it) gives no members and 0."""
    text = (data or b"").decode("utf-8", "replace")
    body, _, version = text.rpartition("version=")
    try:
        return parse_servers(body), int(version, 16)
    except ValueError:  # includes UsageError
        return (), 0
