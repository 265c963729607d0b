"""The ring: a node's most recent changes, which all feeds read (``feeds.py``).

It is not state. Each node derives it from the log, so all have the same changes for a zxid.

Invariant: the ring has every change with a zxid above ``floor``, in order.
"""

from typing import Final, TypeAlias

from quorate.protocol.access import Policy
from quorate.protocol.feeds import ENTRY_HEAD, is_reserved
from quorate.protocol.merging_rows import HEAD as MERGING_HEAD
from quorate.protocol.shards import ShardMap, encode_map
from quorate.protocol.zookeeper import STAT
from quorate.tree.access.acl import OPEN_ACL, READ, Acl
from quorate.tree.limits.footprint import acl_bytes
from quorate.tree.paths import ROOT, parent_of
from quorate.tree.store.table import Table
from quorate.tree.store.znode import ObjectZnode, Stored, Znode, data_of, encode_stat

RING_BYTES_MAX: Final = 32 << 20

LEVELS_MAX: Final = 100
"""A deeper change resets its readers: collecting its ACLs would take quadratic time."""

Guards: TypeAlias = tuple[tuple[int, Acl], ...]
"""The ACLs of a znode and its ancestors that are not open, each after the size of its path."""

_CHANGE_BYTES: Final = 220  # the object, its zxid, and the heads of three byte strings
_GUARD_BYTES: Final = 100
_DECODED_FACTOR: Final = 10  # of a policy or a map in memory to its encoded size
_NO_STAT: Final = bytes(STAT.size)
_PACK_HEAD: Final = ENTRY_HEAD.pack


class Change:
    """A znode as a transaction has left it.

    Attributes:
        head: its entry in a page, up to the data. Without one, its readers begin again.
        data: the tree's own object. A small request, such as a setACL, must not copy a megabyte.
    """

    __slots__ = ("data", "guards", "head", "path", "size_bytes", "zxid")

    def __init__(self, zxid: int, path: bytes, head: bytes, data: bytes, guards: Guards) -> None:
        self.zxid = zxid
        self.path = path
        self.head = head
        self.data = data
        self.guards = guards
        own_bytes = len(path) + len(head) + len(data)
        self.size_bytes = _CHANGE_BYTES + own_bytes + _GUARD_BYTES * len(guards)


class Shift(Change):
    """A change of who may read what. One of these attributes says what held before it."""

    __slots__ = ("old_guards", "old_policy", "old_shards")

    def __init__(self, zxid: int, path: bytes, head: bytes, data: bytes, guards: Guards) -> None:
        super().__init__(zxid, path, head, data, guards)
        self.old_guards: Guards = ()
        self.old_policy: Policy | None = None
        self.old_shards: ShardMap | None = None


class Ring:
    """The changes of one tree, until that loads a snapshot.

    Attributes:
        changes: oldest first.
        shifts: those among them that are a ``Shift``.
        floor: the lowest zxid from which a reader can continue.
        added_bytes: of all changes so far, the evicted ones included.
    """

    def __init__(
        self, znodes: Table, objects: dict[bytes, ObjectZnode], floor: int, bytes_max: int
    ) -> None:
        self.changes: list[Change] = []
        self.shifts: list[Change] = []
        self.floor = floor
        self.bytes_max = bytes_max
        self.size_bytes = self.added_bytes = 0
        self._znodes = znodes
        self._objects = objects

    # ---- describing a change that has just been made -------------------------------------------

    def leaves_out(self, path: bytes) -> bool:
        """Whether no feed has this znode. The parked calls of an object may differ among nodes."""
        return is_reserved(path) or (bool(self._objects) and parent_of(path) in self._objects)

    def describe(self, zxid: int, path: bytes, acl: Acl, *, is_deleted: bool) -> Change:
        """The change of a znode that has this ACL, or had it."""
        if _is_too_deep(path):
            above = b"/".join(path.split(b"/", LEVELS_MAX + 1)[:-1])
            return Change(zxid, path, b"", b"", self._guards_of(above, OPEN_ACL))
        if is_deleted:
            head, data = _PACK_HEAD(zxid, len(path), -1) + _NO_STAT + path, b""
        else:
            head, data = encode_entry(zxid, path, self._znodes[path])
        change = Change(zxid, path, head, data, self._guards_of(path, acl))
        if acl is not OPEN_ACL and not self._ends_with(acl):  # the tree may not keep this object
            change.size_bytes += acl_bytes(acl)
        return change

    def _ends_with(self, acl: Acl) -> bool:
        """Whether the newest change has this ACL too, as most do."""
        guards = self.changes[-1].guards if self.changes else ()
        return len(guards) > 0 and guards[0][1] is acl

    def describe_acl(self, zxid: int, path: bytes, old: Acl, new: Acl) -> Change:
        """The change of a znode's ACL."""
        change = self.describe(zxid, path, new, is_deleted=False)
        change.size_bytes += acl_bytes(old)  # earlier changes below it keep that
        if not change.head or readers_in(old) == readers_in(new):
            return change
        shift = Shift(zxid, path, change.head, change.data, change.guards)
        shift.old_guards = self._guards_of(path, old)
        shift.size_bytes = change.size_bytes + _GUARD_BYTES * len(shift.old_guards)
        return shift

    def _guards_of(self, path: bytes, acl: Acl) -> Guards:
        guards: Guards = () if acl is OPEN_ACL else ((len(path), acl),)
        while path != ROOT:
            path = parent_of(path)
            above = self._znodes.loose[path]
            assert isinstance(above, Znode), "it has a child, or has just had one"
            if above.acl is not OPEN_ACL:
                guards += ((len(path), above.acl),)
        return guards

    # ---- keeping -------------------------------------------------------------------------------

    def add(self, change: Change) -> None:
        """Append a change, and evict the oldest if the ring is full."""
        self.changes.append(change)
        if isinstance(change, Shift):
            self.shifts.append(change)
        self.size_bytes += change.size_bytes
        self.added_bytes += change.size_bytes
        if self.size_bytes > self.bytes_max:
            self._evict(self.bytes_max - self.bytes_max // 64)

    def note_policy(self, zxid: int, old: Policy, encoded_bytes: int) -> None:
        """The access policy is being replaced."""
        shift = Shift(zxid, b"", b"", b"", ())
        shift.old_policy = old
        shift.size_bytes += _DECODED_FACTOR * encoded_bytes
        self.add(shift)

    def note_shards(self, zxid: int, old: ShardMap) -> None:
        """The shard map is being replaced."""
        shift = Shift(zxid, b"", b"", b"", ())
        shift.old_shards = old
        shift.size_bytes += _DECODED_FACTOR * len(encode_map(old))
        self.add(shift)

    def note_repair(self, zxid: int, path: bytes) -> None:
        """The copies of an object may have differed, and a reader may have followed any of them."""
        self.add(Change(zxid, path, b"", b"", ()))

    def clear(self, zxid: int) -> None:
        """This transaction changes znodes without events, so every reader must begin again."""
        self._evict(0)
        self.floor = zxid

    def _evict(self, size_bytes: int) -> None:
        """Changes at the new floor may remain, but no reader gets them."""
        count = 0
        while self.size_bytes > size_bytes:
            self.size_bytes -= self.changes[count].size_bytes
            self.floor = self.changes[count].zxid
            count += 1
        del self.changes[:count]
        del self.shifts[: first_after(self.shifts, self.floor)]


def readers_in(acl: Acl) -> list[tuple[str, str]]:
    """Scheme and id of those to whom an ACL gives READ."""
    return [(entry.scheme, entry.id) for entry in acl.entries if entry.permissions & READ]


def first_after(changes: list[Change], zxid: int) -> int:
    """The position of the first change with a higher zxid."""
    low, high = 0, len(changes)
    while low < high:
        middle = (low + high) // 2
        if changes[middle].zxid <= zxid:
            low = middle + 1
        else:
            high = middle
    return low


def encode_entry(zxid: int, path: bytes, znode: Stored) -> tuple[bytes, bytes]:
    """A znode in a page: the head of its entry, and the data.

    Objects and merging values have no data there, since each small change could cost 1 MiB.
    """
    if isinstance(znode, ObjectZnode):  # ``encode_stat`` would encode its state, for the size
        versions = (znode.version, znode.cversion, znode.aversion)
        times = (znode.czxid, znode.mzxid, znode.ctime, znode.mtime)
        data, stat = b"", STAT.pack(*times, *versions, 0, 0, 0, znode.pzxid)
    else:
        data, stat = data_of(znode) or b"", encode_stat(znode)
        if data.startswith(MERGING_HEAD):
            data = b""
    return b"%b%b%b" % (_PACK_HEAD(zxid, len(path), len(data)), stat, path), data


def _is_too_deep(path: bytes) -> bool:
    return len(path) > 2 * LEVELS_MAX and path.count(b"/") > LEVELS_MAX
