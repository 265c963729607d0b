"""Which group owns which path (docs/operations/groups.md), and how nodes tell their clients.

A *shard* is a subtree, or one of 256 *ranges* of the children of a *spread* path, less the shards
below it. The root group owns ``/``. Each group has a ``/zookeeper`` of its own.

    shard map   long version | buffer groups | int last group
                | int count | (string top | int group | buffer ranges) ...
    layout      int group | buffer namespace | directory | shard map
                | unless 0 and the last: long restored zxid | under an access policy: strings scope

A node of a group appends its layout to the reply to ``negotiate``. When that changes, it sends
each connection that has negotiated an event of type ``LAYOUT_EVENT`` with the layout for a path,
before any reply that depends on the change. So a client never has to ask for the map.

In a layout, the row of a pin has neither a group nor ranges.
"""

from typing import Final, NamedTuple, TypeAlias
from zlib import crc32

from quorate.errors import RemoteProtocolError
from quorate.protocol.directory import GROUP_NUMBER_MAX, Directory, encode_directory, read_directory
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings

ROOT_GROUP: Final = 1
OWN_GROUP: Final = 0
"""The owner of ``/zookeeper``: whichever group is asked."""

GROUPS_MAX: Final = 64
RANGES: Final = 256
SHARDS_MAX: Final = 1_000
"""Placed and spread paths together. With ``TOP_BYTES_MAX``, a map stays below 600 KB."""

TOP_BYTES_MAX: Final = 256
TOP_LEVELS_MAX: Final = 16

LAYOUT_EVENT: Final = 0x7175
ROSTER_PREFIX: Final = b"/zookeeper/groups/"

Scope: TypeAlias = tuple[bytes, ...]
"""A client's granted paths. The rows at, above and below them decide all owners that it needs."""

_MIXER: Final = 0x1E3779B1  # odd, and small enough for a product of 62 bits
_ROOT: Final = b"/"
_SYSTEM: Final = b"/zookeeper"


def range_of(name: bytes) -> int:
    """The range of the child of a spread path with this name.

    A CRC is linear, so its own bits would put ``user-0`` to ``user-15`` in two of four groups.
    """
    return ((crc32(name) * _MIXER) >> 24) % RANGES


def roster_path(group: int) -> bytes:
    """What is locked while this group joins or leaves; it is no znode."""
    return ROSTER_PREFIX + str(group).encode()


def is_within(path: bytes, top: bytes) -> bool:
    """Whether ``path`` is ``top`` or below it."""
    return path == top or top == _ROOT or path.startswith(top + b"/")


def _is_in_scope(path: bytes, scope: Scope) -> bool:
    return any(is_within(path, top) or is_within(top, path) for top in scope)


class ShardMap:
    """The owners of all paths. It never changes; its methods make new ones.

    Attributes:
        version: rises by one with each change.
        placed: the owner of each subtree that does not move with its parent, by its top.
        spread: for each spread path, a byte per range: the owner of the children in it.
        groups: the numbers of all groups, in ascending order; removed groups leave gaps.
        last_group: the highest number that a group has ever had.
    """

    __slots__ = ("groups", "last_group", "placed", "spread", "version")

    def __init__(
        self,
        version: int,
        placed: dict[bytes, int],
        spread: dict[bytes, bytes],
        groups: list[int],
        last_group: int,
    ) -> None:
        self.groups = groups
        self.last_group = last_group
        self.version = version
        self.placed = placed
        self.spread = spread

    @property
    def is_blank(self) -> bool:
        """Whether it is that of a group which waits to be added."""
        return self.version < 0

    def has_removed(self, group: int) -> bool:
        """Whether no group has this number, and none ever will."""
        return OWN_GROUP < group <= self.last_group and group not in self.groups

    def equals(self, other: ShardMap) -> bool:
        """Whether both have the same version, groups and shards."""
        is_same = self.placed == other.placed and self.spread == other.spread
        return is_same and self.version == other.version and self.groups == other.groups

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

    def is_pin(self, path: bytes) -> bool:
        """Whether a path is placed in the group that would own it anyway."""
        return path in self.placed and self.placed[path] == self.lister_of(path)

    def is_shared(self, path: bytes) -> bool:
        """Whether other groups than its owner may keep a stub or a copy of a path."""
        return path in self.spread or (path in self.placed and not self.is_pin(path))

    def groups_within(self, top: bytes) -> list[int]:
        """The groups that own ``top`` or anything below it, in ascending order."""
        groups = {self.owner_of(top)}
        groups.update([group for path, group in self.placed.items() if is_within(path, top)])
        for path, ranges in self.spread.items():
            if is_within(path, top):
                groups.update(ranges)
        return sorted(groups)

    def within(self, scope: Scope | None) -> ShardMap:
        """This version with only the rows of a scope; None stands for all."""
        if scope is None:
            return self
        placed = {top: owner for top, owner in self.placed.items() if _is_in_scope(top, scope)}
        spread = {top: owners for top, owners in self.spread.items() if _is_in_scope(top, scope)}
        return ShardMap(self.version, placed, spread, self.groups, self.last_group)

    def completed(self, scope: Scope | None, known: ShardMap) -> ShardMap:
        """This partial map, with the rows that ``known`` has outside its scope."""
        if scope is None or _ROOT in scope:
            return self
        placed, spread, groups = dict(self.placed), dict(self.spread), set(self.groups)
        for top, owner in known.placed.items():
            if top not in placed and owner in groups and not _is_in_scope(top, scope):
                placed[top] = owner
        for top, owners in known.spread.items():
            if top not in spread and set(owners) <= groups and not _is_in_scope(top, scope):
                spread[top] = owners
        return ShardMap(self.version, placed, spread, self.groups, self.last_group)

    def placing(self, top: bytes, group: int) -> ShardMap:
        """The next map, in which ``group`` owns this subtree."""
        placed = {path: owner for path, owner in self.placed.items() if path != top}
        if group != self.lister_of(top):
            placed[top] = group
        return self.with_shards(placed, self.spread)

    def with_shards(self, placed: dict[bytes, int], spread: dict[bytes, bytes]) -> ShardMap:
        """The next map, which has these placed and spread paths."""
        return ShardMap(self.version + 1, placed, spread, self.groups, self.last_group)

    def owners_of_ranges(self, path: bytes) -> bytes:
        """The owner of each range of the children of ``path``, whether or not it is spread."""
        return self.spread.get(path) or bytes([self.owner_of(path)]) * RANGES

    def spreading(self, path: bytes) -> ShardMap:
        """The next map, in which all groups share the children of ``path`` evenly."""
        return self._with_ranges(path, evened(self.owners_of_ranges(path), self.groups))

    def moving(self, path: bytes, ranges: bytes, group: int) -> ShardMap:
        """The next map: ``path`` is spread, and ``group`` owns these ranges, a byte each."""
        owners = bytearray(self.owners_of_ranges(path))
        for number in ranges:
            owners[number] = group
        return self._with_ranges(path, bytes(owners))

    def _with_ranges(self, path: bytes, owners: bytes) -> ShardMap:
        return self.with_shards(self.placed, {**self.spread, path: owners})

    def with_groups(self, groups: list[int]) -> ShardMap:
        """The next map, which has these groups."""
        last_group = max([self.last_group, *groups])
        return ShardMap(self.version + 1, self.placed, self.spread, sorted(groups), last_group)


def evened(owners: bytes, groups: list[int]) -> bytes:
    """Owners of the ranges, with even shares for these groups; as few as possible differ."""
    if owners.count(owners[:1]) == RANGES:
        return bytes([groups[number * len(groups) // RANGES] for number in range(RANGES)])
    share, larger = divmod(RANGES, len(groups))
    # The larger shares go to those nearest to them, so that one source can do a spread alone.
    counts = [(owners.count(bytes([group])), group) for group in groups]
    ranked = sorted([(count <= share, abs(count - share), group) for count, group in counts])
    room = {group: share + int(rank < larger) for rank, (_, _, group) in enumerate(ranked)}
    result = bytearray(owners)
    free: list[int] = []
    for number, owner in enumerate(owners):
        if room.get(owner, 0):
            room[owner] -= 1
        else:
            free.append(number)
    takers = [group for group in groups for _ in range(room[group])]
    for number, taker in zip(free, takers, strict=True):
        result[number] = taker
    return bytes(result)


def first_map(count: int) -> ShardMap:
    """The map of this many new groups: the root group owns everything."""
    return ShardMap(0, {}, {}, list(range(1, count + 1)), count)


def founding_map(number: int, count: int) -> ShardMap:
    """That map for one of these groups; for a later one, a blank map that is older than all."""
    return first_map(count) if number <= count else ShardMap(-1, {}, {}, [ROOT_GROUP], ROOT_GROUP)


def changes_between(old: ShardMap, new: ShardMap) -> list[tuple[bytes, int, int]]:
    """Path, old and new owner of each subtree, and of ranges of its children, that differ."""
    changes: dict[tuple[bytes, int, int], None] = {}
    for top in {**old.placed, **new.placed}:
        changes[top, old.owner_of(top), new.owner_of(top)] = None
    for path in {**old.spread, **new.spread}:
        before, after = old.owners_of_ranges(path), new.owners_of_ranges(path)
        for number in range(RANGES if before != after else 0):
            changes[path, before[number], after[number]] = None
    return [change for change in changes if change[1] != change[2]]


def encode_map(shards: ShardMap, *, for_layout: bool = False) -> bytes:
    """Encode a map; equal maps give equal bytes."""
    tops = sorted({*shards.placed, *shards.spread})
    rows = [
        encode_buffer(top)
        + INT.pack(0 if for_layout and not shards.is_shared(top) else shards.placed.get(top, 0))
        + encode_buffer(shards.spread.get(top, b""))
        for top in tops
    ]
    groups = encode_buffer(bytes(shards.groups)) + INT.pack(shards.last_group)
    return LONG.pack(shards.version) + groups + INT.pack(len(rows)) + b"".join(rows)


def read_map(reader: Reader) -> ShardMap:
    """Decode a map.

    Raises:
        RemoteProtocolError: malformed.
    """
    shards = ShardMap(reader.int64(), {}, {}, list(reader.string()), reader.int32())
    groups = set(shards.groups)
    is_ordered = shards.groups == sorted(groups) and shards.groups[:1] == [ROOT_GROUP]
    if not is_ordered or not shards.groups[-1] <= shards.last_group <= GROUP_NUMBER_MAX:
        raise RemoteProtocolError("a shard map has no valid list of groups")
    for _ in range(reader.count(12)):
        top, group, ranges = reader.string(), reader.int32(), reader.string()
        is_owned = (not group or group in groups) and set(ranges) <= groups
        if len(ranges) not in (0, RANGES) or not is_owned:
            raise RemoteProtocolError("a shard map has a shard without a valid owner")
        if group or not ranges:
            shards.placed[top] = group or shards.lister_of(top)  # its ancestors came before
        if ranges:
            shards.spread[top] = ranges
    return shards


class Layout(NamedTuple):
    """What one node knows of all groups.

    Attributes:
        group: its own, from 1.
        namespace: equal in groups that were founded together, and in no others.
        directory: its group's, and where that has no entry, what its settings say.
        shards: its group's map.
        restored_zxid: unless 0, no znode of its group went through a restore above this zxid.
        scope: unless None, the map has only these rows, and says nothing of other paths.
    """

    group: int
    namespace: bytes
    directory: Directory
    shards: ShardMap
    restored_zxid: int = 0
    scope: Scope | None = None


def encode_layout(layout: Layout) -> bytes:
    """Encode a layout."""
    head = INT.pack(layout.group) + encode_buffer(layout.namespace)
    body = encode_directory(layout.directory) + encode_map(layout.shards, for_layout=True)
    if layout.scope is not None:
        return head + body + LONG.pack(layout.restored_zxid) + encode_strings(layout.scope)
    return head + body + (LONG.pack(layout.restored_zxid) if layout.restored_zxid else b"")


def read_layout(reader: Reader) -> Layout:
    """Decode a layout.

    Raises:
        RemoteProtocolError: malformed.
    """
    layout = Layout(reader.int32(), reader.string(), read_directory(reader), read_map(reader))
    if not 1 <= layout.group <= GROUP_NUMBER_MAX:
        raise RemoteProtocolError("a layout names no group")
    if reader.at + 8 > reader.end:
        return layout
    layout = layout._replace(restored_zxid=reader.int64())
    has_scope = reader.at + 4 <= reader.end  # the reply to ``negotiate`` has one more byte
    return layout._replace(scope=tuple(reader.strings())) if has_scope else layout
