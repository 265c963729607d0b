"""A znode: data, counters, and the paths of its children.

There may be millions, most written once and rarely read. So a *plain* znode (no children, no
owner, non-null data, no long ACL) is kept *packed*: as the byte record that snapshots and digests
use. That takes less memory than an object, needs no decoding or encoding for snapshots, and is
invisible to the garbage collector. ``table.py`` decides when it is a ``Znode`` instead.

A ``Znode`` has slots, and no path or reference to parent or siblings (no cycles). Children, if any,
are full paths, because those bytes already exist as keys of the tree; many are kept in pages
(``page.py``). The record holds all of a znode's replicated state.

A TTL znode also stores the log's time of its last change. If that differs from ``mtime``, the
record holds the full ACL followed by that time, and ``WITH_SINCE`` is added to the ACL's length.

Invariants: ``cversion`` = creates + deletes of children (wraps as Java's ``int`` does);
``sequence`` = creates of children, never wraps; ``pzxid`` = zxid of the last create or delete of a
child, initially that of its own creation.
"""

from hashlib import blake2b
from struct import Struct
from typing import Any, Final, TypeAlias

from quorate.protocol.integers import int32_at
from quorate.protocol.zookeeper import CONTAINER_OWNER, STAT, TTL_OWNER
from quorate.tree.access.acl import OPEN_ACL, READ, Acl, InternedAcls
from quorate.tree.store.page import PagedChildren

VERSION_MAX: Final = 2**31 - 1
VERSION_MIN: Final = -(2**31)

RECORD: Final = Struct(">iiiqqqqqiiiqq")
"""Lengths of path, data (-1: null) and ACL (0: open); czxid, mzxid, pzxid, ctime, mtime; version,
cversion, aversion; sequence, ephemeral owner. Then the path, the data and the ACL themselves."""

OBJECT_OWNER: Final = CONTAINER_OWNER + 1
"""Marks a replicated object; the data in its record is ``Instance.record``."""

RECIPE_OWNER: Final = CONTAINER_OWNER + 2
"""Marks the path of a recipe until a client writes to it (``State.keep``)."""

PACKED_ACL_BYTES_MAX: Final = 512
"""Each record outside a page has a copy of its ACL; a longer one is shared as an object."""

WITH_SINCE: Final = 1 << 30
SINCE: Final = Struct(">q")

_NEW: Final = Struct(">iiiqqqqq28x").pack
_PACK_RECORD: Final = RECORD.pack
_PLAIN_FIELDS_AT: Final = Struct(">12xqqqqqiiiq").unpack_from
_NEW_HASH: Final = blake2b(digest_size=8).copy  # a copy is cheaper than the constructor
_FROM_BYTES: Final = int.from_bytes
_RECORD_SIZE: Final = RECORD.size
_CZXID_AT: Final = Struct(">12xq").unpack_from
_REWRITTEN: Final = Struct(">20sq16sqi").pack  # takes only the start of a longer first argument
_SIZES: Final = Struct(">ii").pack
_PACKED_STAT: Final = Struct(">16s28s8xi4x8s").pack


class Znode:
    """One znode. See the module for the counters; ``ctime`` and ``mtime`` are ms since 1970.

    ``since_ms`` is the log's time of the last change, or 0 without a TTL.
    """

    __slots__ = (
        "acl",
        "aversion",
        "children",
        "ctime",
        "cversion",
        "czxid",
        "data",
        "ephemeral_owner",
        "folded",
        "mtime",
        "mzxid",
        "pzxid",
        "sequence",
        "since_ms",
        "version",
    )

    def __init__(
        self, data: bytes | None, acl: Acl, zxid: int, time_ms: int, ephemeral_owner: int
    ) -> None:
        self.data = data
        self.acl = acl
        self.children: dict[bytes, None] | PagedChildren | None = None
        self.czxid = self.mzxid = self.pzxid = zxid
        self.ctime = self.mtime = time_ms
        self.version = self.cversion = self.aversion = self.sequence = self.since_ms = 0
        self.ephemeral_owner = ephemeral_owner
        # Its hash as of the digest's last fold, or the record to compute that hash from.
        self.folded: int | bytes = 0


class ObjectZnode(Znode):
    """A replicated object (``tree/objects/znodes.py``). ``data`` has the size that quotas count.

    ``instance`` is an ``Instance`` or a ``Level1Instance``, which only nodes with objects import.
    ``waiting`` indexes its parked calls, as they were at ``waiting_cversion``.
    ``grown_bytes`` is by how much it was last measured to exceed ``data``
    (``tree/objects/unaudited.py``). ``slack_bytes`` is by how much it may, under a quota of the
    policy; set before each command.
    """

    __slots__ = ("grown_bytes", "instance", "slack_bytes", "waiting", "waiting_cversion")

    def __init__(self, instance: Any, acl: Acl, zxid: int, time_ms: int) -> None:
        data: bytes = instance.history.base
        if instance.is_audited and instance.counted != len(data):
            data = bytes(instance.counted)
        super().__init__(data, acl, zxid, time_ms, OBJECT_OWNER)
        self.instance = instance
        self.grown_bytes = self.slack_bytes = 0
        self.waiting: dict[bytes, list[bytes]] = {}
        self.waiting_cversion: int | None = None


def shown_data(znode: Znode) -> bytes | None:
    """The data as clients read it: for an object its present state, encoded on demand."""
    data: bytes | None = znode.instance.data() if isinstance(znode, ObjectZnode) else znode.data
    return data


Stored: TypeAlias = Znode | bytes
"""A znode as the tree keeps it: an object, or packed."""


def is_public(znode: Znode) -> bool:
    """Whether a client without a login may read it."""
    # Not ``permits``: it updates a cache, which a recorded node's replay would not.
    return any(entry.scheme == "world" and entry.permissions & READ for entry in znode.acl.entries)


def has_ttl(owner: int) -> bool:
    """Whether a znode with this ephemeral owner has a TTL."""
    return RECIPE_OWNER < owner < 0


def has_long_ttl(owner: int) -> bool:
    """Whether it has one of an hour or more, for which a minute's delay does not matter."""
    return TTL_OWNER + 3_600_000 <= owner < 0


def pack_new(path: bytes, data: bytes, acl: Acl, zxid: int, time_ms: int) -> bytes:
    """The packed record of a new plain znode."""
    wire = b"" if acl is OPEN_ACL else acl.wire
    head: bytes = _NEW(len(path), len(data), len(wire), zxid, zxid, zxid, time_ms, time_ms)
    return b"%b%b%b%b" % (head, path, data, wire)


def with_data(record: bytes, data: bytes, acl: bytes, zxid: int, time_ms: int) -> bytes:
    """A packed record after a ``setData``; ``acl`` is the one that it had."""
    path_size, version = int32_at(record, 0), next_version(int32_at(record, 52))
    start = record
    if len(data) != int32_at(record, 4):
        start = _SIZES(path_size, len(data)) + record[8:20]
    head = _REWRITTEN(start, zxid, record[28:44], time_ms, version)
    return b"%b%b%b%b" % (head, record[56 : _RECORD_SIZE + path_size], data, acl)


def is_plain(znode: Znode) -> bool:
    """Whether it can be packed."""
    return (
        znode.children is None
        and len(znode.acl.wire) <= PACKED_ACL_BYTES_MAX
        and not znode.ephemeral_owner
        and znode.data is not None
    )


def acl_size_of(record: bytes) -> int:
    return record[10] << 8 | record[11]  # two bytes hold ``PACKED_ACL_BYTES_MAX``


def acl_in(record: bytes) -> bytes:
    """The encoded ACL of a packed znode; empty if it is open."""
    size = acl_size_of(record)
    return record[-size:] if size else b""


def acl_of(znode: Stored, acls: InternedAcls) -> Acl:
    if isinstance(znode, Znode):
        return znode.acl
    size = acl_size_of(znode)
    return acls.decode(znode[-size:]) if size else OPEN_ACL


def unpack(record: bytes, acl: Acl) -> Znode:
    """Decode a packed znode that has this ACL."""
    fields: tuple[int, int, int, int, int, int, int, int, int] = _PLAIN_FIELDS_AT(record)
    czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, sequence = fields
    znode = Znode(data_of(record), acl, czxid, ctime, 0)
    znode.mzxid, znode.pzxid, znode.mtime = mzxid, pzxid, mtime
    znode.version, znode.cversion, znode.aversion = version, cversion, aversion
    znode.sequence = sequence
    znode.folded = record
    return znode


def czxid_of(znode: Stored) -> int:
    if isinstance(znode, Znode):
        return znode.czxid
    (czxid,) = _CZXID_AT(znode)
    return int(czxid)


def mzxid_of(record: bytes) -> int:
    return int32_at(record, 20) << 32 | int32_at(record, 24) & 0xFFFFFFFF


def version_of(znode: Stored) -> int:
    if isinstance(znode, Znode):
        return znode.version
    return int32_at(znode, 52)


def aversion_of(znode: Stored) -> int:
    return znode.aversion if isinstance(znode, Znode) else int32_at(znode, 60)


def data_size_of(znode: Stored) -> int:
    """The data length in bytes; 0 for null."""
    if isinstance(znode, Znode):
        return len(znode.data) if znode.data else 0
    return int32_at(znode, 4)


def data_of(znode: Stored) -> bytes | None:
    if isinstance(znode, Znode):
        return znode.data
    data_at = _RECORD_SIZE + int32_at(znode, 0)
    return znode[data_at : data_at + int32_at(znode, 4)]


def _encode_packed_stat(record: bytes) -> bytes:
    """The Stat of a packed znode: nearly all of it is in the record as it goes over the wire."""
    size = int32_at(record, 4)
    # czxid, mzxid; ctime, mtime, version, cversion, aversion; the length; pzxid
    return _PACKED_STAT(record[12:28], record[36:64], size, record[28:36])


def next_version(version: int) -> int:
    """The version after this one; wraps as Java's ``int`` does."""
    return version + 1 if version != VERSION_MAX else VERSION_MIN


def encode_stat(znode: Stored) -> bytes:
    """The Stat of a znode as it goes over the wire.

    Containers and znodes with a TTL show no owner (measured): they are not ephemeral to a client.
    """
    if isinstance(znode, bytes):
        return _encode_packed_stat(znode)
    data = znode.data
    children = znode.children
    owner = znode.ephemeral_owner
    if owner < 0:  # containers, TTL znodes and objects show none
        owner, data = 0, shown_data(znode)
    return STAT.pack(
        znode.czxid,
        znode.mzxid,
        znode.ctime,
        znode.mtime,
        znode.version,
        znode.cversion,
        znode.aversion,
        owner,
        len(data) if data else 0,
        len(children) if children else 0,
        znode.pzxid,
    )


def encode_record(path: bytes, znode: Stored) -> bytes:
    """Encode a znode without its children, which have their own records."""
    if isinstance(znode, bytes):
        return znode
    data = znode.data
    acl = b"" if znode.acl is OPEN_ACL else znode.acl.wire
    acl_size = len(acl)
    owner = znode.ephemeral_owner
    if owner < 0:
        if isinstance(znode, ObjectZnode):
            data = znode.instance.record()
        elif znode.since_ms != znode.mtime and has_ttl(owner):
            acl_size = len(znode.acl.wire) | WITH_SINCE
            acl = znode.acl.wire + SINCE.pack(znode.since_ms)
    return b"".join(
        (
            _PACK_RECORD(
                len(path),
                -1 if data is None else len(data),
                acl_size,
                znode.czxid,
                znode.mzxid,
                znode.pzxid,
                znode.ctime,
                znode.mtime,
                znode.version,
                znode.cversion,
                znode.aversion,
                znode.sequence,
                owner,
            ),
            path,
            data or b"",
            acl,
        )
    )


def digest_share(path: bytes, znode: Znode, objects: dict[bytes, ObjectZnode]) -> int:
    """A znode's part of the digest. Audits cover objects and their calls instead."""
    if objects and znode.ephemeral_owner:
        found = objects.get(path if znode.ephemeral_owner < 0 else path[: path.rfind(b"/")])
        if found is not None and found.instance.is_audited:
            return 0
    return hash_record(encode_record(path, znode))


def hash_record(record: bytes) -> int:
    """A record's 64-bit hash for the digest; the same on every machine."""
    state = _NEW_HASH()
    state.update(record)
    return _FROM_BYTES(state.digest())


def hash_bytes(record: bytes) -> bytes:
    """The same hash as eight bytes."""
    state = _NEW_HASH()
    state.update(record)
    return state.digest()
