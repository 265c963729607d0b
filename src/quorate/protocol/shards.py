"""Which group owns which path (docs/groups.md), and how nodes tell their clients.

A *shard* is a subtree, or one of 256 *ranges* of the children of a *spread* path, less the shards
below it. The root group owns ``/``. Each group has a ``/zookeeper`` of its own.

    shard map   long version | int count | (string top | int group | buffer ranges) ...
    layout      int group | buffer namespace | int count | string servers ... | shard map

A node of a group appends its layout to the reply to ``negotiate``. When its map changes, it sends
each connection that has negotiated an event of type ``LAYOUT_EVENT`` with the layout for a path,
before any reply that depends on the change. So a client never has to ask for the map.
"""

from __future__ import annotations

from typing import Final, NamedTuple
from zlib import crc32

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings

ROOT_GROUP: Final = 1
OWN_GROUP: Final = 0
"""The owner of ``/zookeeper``: whichever group is asked."""

GROUPS_MAX: Final = 64
RANGES: Final = 256
SHARDS_MAX: Final = 1_000
"""Placed and spread paths together. With ``TOP_BYTES_MAX``, a layout stays below 600 KB."""

TOP_BYTES_MAX: Final = 256
TOP_LEVELS_MAX: Final = 16

LAYOUT_EVENT: Final = 0x7175

_MIXER: Final = 0x1E3779B1  # odd, and small enough for a product of 62 bits
_ROOT: Final = b"/"
_SYSTEM: Final = b"/zookeeper"


def range_of(name: bytes) -> int:
    """The range of the child of a spread path with this name.

    A CRC is linear, so its own bits would put ``user-0`` to ``user-15`` in two of four groups.
    """
    return ((crc32(name) * _MIXER) >> 24) % RANGES


def is_within(path: bytes, top: bytes) -> bool:
    """Whether ``path`` is ``top`` or below it."""
    return path == top or top == _ROOT or path.startswith(top + b"/")


class ShardMap:
    """The owners of all paths. It never changes; ``placing`` and ``spreading`` make new ones.

    Attributes:
        version: rises by one with each change.
        placed: the owner of each subtree that is not with its parent, by its top.
        spread: for each spread path, a byte per range: the owner of the children in it.
    """

    __slots__ = ("placed", "spread", "version")

    def __init__(self, version: int, placed: dict[bytes, int], spread: dict[bytes, bytes]) -> None:
        self.version = version
        self.placed = placed
        self.spread = spread

    def equals(self, other: ShardMap) -> bool:
        """Whether both have the same version and the same shards."""
        is_same = self.placed == other.placed and self.spread == other.spread
        return is_same and self.version == other.version

    def owner_of(self, path: bytes) -> int:
        """The group that owns a path, whether or not it exists; or ``OWN_GROUP``."""
        placed, spread = self.placed, self.spread
        if len(path) > TOP_BYTES_MAX and (end := path.find(b"/", TOP_BYTES_MAX + 1)) > 0:
            path = path[:end]  # each level costs a copy, and a path can have 500,000
        while True:
            if path in placed:
                return placed[path]
            slash = path.rfind(b"/")
            if slash <= 0:
                return OWN_GROUP if path == _SYSTEM else ROOT_GROUP
            parent = path[:slash]
            if parent in spread:
                return spread[parent][range_of(path[slash + 1 :])]
            path = parent

    def lister_of(self, path: bytes) -> int:
        """The group that lists a path among its parent's children; its owner unless placed."""
        slash = path.rfind(b"/")
        if slash <= 0:
            return OWN_GROUP if path == _SYSTEM else ROOT_GROUP
        ranges = self.spread.get(path[:slash])
        return ranges[range_of(path[slash + 1 :])] if ranges else self.owner_of(path[:slash])

    def groups_within(self, top: bytes) -> list[int]:
        """The groups that own ``top`` or anything below it, in ascending order."""
        groups = {self.owner_of(top)}
        groups.update([group for path, group in self.placed.items() if is_within(path, top)])
        for path, ranges in self.spread.items():
            if is_within(path, top):
                groups.update(ranges)
        return sorted(groups)

    def placing(self, top: bytes, group: int) -> ShardMap:
        """The next map, in which ``group`` owns this subtree."""
        placed = {path: owner for path, owner in self.placed.items() if path != top}
        if group != self.lister_of(top):
            placed[top] = group
        return ShardMap(self.version + 1, placed, self.spread)

    def spreading(self, path: bytes, groups: int) -> ShardMap:
        """The next map, in which this many groups share the children of ``path`` evenly."""
        ranges = bytes([1 + number * groups // RANGES for number in range(RANGES)])
        return ShardMap(self.version + 1, self.placed, {**self.spread, path: ranges})


def first_map() -> ShardMap:
    """The map of new groups: the root group owns everything."""
    return ShardMap(0, {}, {})


def encode_map(shards: ShardMap) -> bytes:
    """Encode a map; equal maps give equal bytes."""
    tops = sorted({*shards.placed, *shards.spread})
    rows = [
        encode_buffer(top)
        + INT.pack(shards.placed.get(top, 0))
        + encode_buffer(shards.spread.get(top, b""))
        for top in tops
    ]
    return LONG.pack(shards.version) + INT.pack(len(rows)) + b"".join(rows)


def read_map(reader: Reader) -> ShardMap:
    """Decode a map.

    Raises:
        RemoteProtocolError: malformed.
    """
    shards = ShardMap(reader.int64(), {}, {})
    for _ in range(reader.count(12)):
        top, group, ranges = reader.string(), reader.int32(), reader.string()
        if len(ranges) not in (0, RANGES) or not 0 <= group <= GROUPS_MAX:
            raise RemoteProtocolError("a shard map has a shard without a valid owner")
        if group:
            shards.placed[top] = group
        if ranges:
            shards.spread[top] = ranges
    return shards


class Layout(NamedTuple):
    """What one node knows of all groups.

    Attributes:
        group: its own, from 1.
        namespace: equal in groups that were founded together, and in no others.
        servers: of each group in order, its client addresses as ``host:port,host:port``.
        shards: its group's map.
    """

    group: int
    namespace: bytes
    servers: list[str]
    shards: ShardMap


def encode_layout(layout: Layout) -> bytes:
    """Encode a layout."""
    servers = encode_strings([each.encode() for each in layout.servers])
    head = INT.pack(layout.group) + encode_buffer(layout.namespace)
    return head + servers + encode_map(layout.shards)


def read_layout(reader: Reader) -> Layout:
    """Decode a layout.

    Raises:
        RemoteProtocolError: malformed.
    """
    group, namespace = reader.int32(), reader.string()
    servers = [each.decode(errors="replace") for each in reader.strings()]
    layout = Layout(group, namespace, servers, read_map(reader))
    if not 1 <= group <= len(servers) or layout.shards.groups_within(_ROOT)[-1] > len(servers):
        raise RemoteProtocolError("a layout names a group without servers")
    return layout
