"""The memory that a znode is counted with, for the cap on data (``service/limits/data_cap.py``).

A znode counts the same whether it is packed or not, so that all nodes get the same sum, and a write
that keeps the length of the data does not change it. Only objects count differently between their
audits (``tree/objects/unaudited.py``). The sum is not replicated state: nothing at apply may depend
on it. The quotas of the access policy use ``counted_bytes``, which is, so all nodes must agree on
that.
"""

from typing import Final

from quorate.tree.access.acl import OPEN_ACL, Acl, Entry, Identities
from quorate.tree.store.znode import RECORD, ObjectZnode, Stored, acl_size_of

ZNODE_BYTES: Final = 640
"""An unpacked znode, its numbers, and its entries in the tree, its parent and its session."""

ACL_FACTOR: Final = 4
"""An ACL is kept as entries and as bytes. Equal ones are shared, but not in a snapshot."""

OBJECT_FACTOR: Final = 12
"""Small Python values take this many times their saved size."""

SEQUENCE_BYTES: Final = 10

_BESIDE_RECORD_BYTES: Final = ZNODE_BYTES - RECORD.size


def plain_bytes(path_bytes: int, data_bytes: int) -> int:
    """A znode with the open ACL. A packed one holds its path twice."""
    return ZNODE_BYTES + 2 * path_bytes + data_bytes


def acl_bytes(acl: Acl) -> int:
    """What an ACL adds."""
    return 0 if acl is OPEN_ACL else ACL_FACTOR * len(acl.wire)


def entries_bytes(acl: Acl | tuple[Entry, ...] | None, identities: Identities) -> int:
    """What the ACL of a request adds at most; each ``auth`` entry stands for all identities."""
    if isinstance(acl, Acl):
        return acl_bytes(acl)
    if not acl:
        return 0
    size, auth_entries = acl_bytes(Acl(acl)), len([each for each in acl if each.scheme == "auth"])
    if auth_entries and identities:
        entries = tuple([Entry(0, scheme, name) for scheme, name in identities])
        size += auth_entries * acl_bytes(Acl(entries))
    return size


def data_factor(znode: Stored) -> int:
    """What each byte of this znode's data counts."""
    return OBJECT_FACTOR if isinstance(znode, ObjectZnode) else 1


def footprint_bytes(path: bytes, znode: Stored) -> int:
    """The whole znode."""
    if isinstance(znode, bytes):  # the record has the path and the ACL once
        return _BESIDE_RECORD_BYTES + len(path) + len(znode) + (ACL_FACTOR - 1) * acl_size_of(znode)
    grown_bytes = znode.grown_bytes if isinstance(znode, ObjectZnode) else 0
    return counted_bytes(path, znode) + OBJECT_FACTOR * grown_bytes


def counted_bytes(path: bytes, znode: Stored) -> int:
    """The footprint without what only this node has measured. Inlined, for walks of subtrees."""
    if isinstance(znode, bytes):
        return _BESIDE_RECORD_BYTES + len(path) + len(znode) + (ACL_FACTOR - 1) * acl_size_of(znode)
    size = len(znode.data or b"") * (OBJECT_FACTOR if isinstance(znode, ObjectZnode) else 1)
    if znode.acl is not OPEN_ACL:
        size += ACL_FACTOR * len(znode.acl.wire)
    return ZNODE_BYTES + 2 * len(path) + size
