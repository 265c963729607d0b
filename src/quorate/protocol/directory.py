"""The client addresses of the groups (docs/internals/groups-protocol.md).

Each group has a copy, and supervisors write to the copies one by one, so a group that is down holds
nothing up. Copies are merged address by address, and the order of the merges does not matter.

    directory   int count | (int group | long version | string servers) ...
    publish     directory | int group, if an ``add`` claims that number at the root group
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer

GROUP_NUMBER_MAX: Final = 255
"""Numbers are never used again, and each fits a byte."""

SERVERS_BYTES_MAX: Final = 1_500
_VERSION_MAX: Final = 1 << 62


class Servers(NamedTuple):
    """Where one group is. The greater of two is the newer.

    Attributes:
        version: 0 if it is from a node's settings, and not replicated.
        hosts: as ``host:port,host:port``; empty while the group has no address.
    """

    version: int
    hosts: str


Directory: TypeAlias = dict[int, Servers]

NOWHERE: Final = Servers(0, "")


def from_settings(servers: Sequence[str]) -> Directory:
    """The directory of a ``groups`` setting."""
    return {group: Servers(0, hosts) for group, hosts in enumerate(servers, 1) if hosts}


def merged(first: Directory, second: Directory) -> Directory:
    """The newer addresses of each group."""
    return {
        group: max(first.get(group, NOWHERE), second.get(group, NOWHERE))
        for group in sorted({*first, *second})
    }


def encode_directory(directory: Directory) -> bytes:
    """Encode a directory; equal ones give equal bytes."""
    rows = [
        INT.pack(group) + LONG.pack(each.version) + encode_buffer(each.hosts.encode())
        for group, each in sorted(directory.items())
    ]
    return INT.pack(len(rows)) + b"".join(rows)


def read_directory(reader: Reader) -> Directory:
    """Decode a directory.

    Raises:
        RemoteProtocolError: malformed.
    """
    directory: Directory = {}
    for _ in range(reader.count(16)):
        group, version, hosts = reader.int32(), reader.int64(), reader.string()
        if not 1 <= group <= GROUP_NUMBER_MAX or not 0 <= version <= _VERSION_MAX:
            raise RemoteProtocolError("a directory has an impossible group or version")
        directory[group] = Servers(version, hosts.decode(errors="replace"))
    return directory


def is_fit(hosts: str) -> bool:
    """Whether these addresses may be published: ``envi`` shows them, with ; between groups."""
    is_plain = hosts.isascii() and hosts.isprintable() and ";" not in hosts
    return is_plain and len(hosts) <= SERVERS_BYTES_MAX
