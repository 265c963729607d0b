"""The memory that a znode is counted with, for the cap on data (``service/data_cap.py``).

A znode counts the same whether it is packed or not, so that all nodes get the same sum, and a write
that keeps the length of the data does not change it. The sum is not replicated state: nothing at
apply may depend on it.
"""

from __future__ import annotations

from typing import Final

from quorate.tree.acl import OPEN_ACL, Acl
from quorate.tree.znode import ObjectZnode, Stored, Znode, data_size_of

ZNODE_BYTES: Final = 640
"""An unpacked znode, its numbers, and its entries in the tree, its parent and its session."""

ACL_FACTOR: Final = 4
"""An ACL is kept as entries and as bytes. Equal ones are shared, but not in a snapshot."""

OBJECT_FACTOR: Final = 12
"""Small Python values take this many times their saved size."""


def plain_bytes(path_bytes: int, data_bytes: int) -> int:
    """A znode with the open ACL. A packed one holds its path twice."""
    return ZNODE_BYTES + 2 * path_bytes + data_bytes


def acl_bytes(acl: Acl) -> int:
    """What an ACL adds."""
    return 0 if acl is OPEN_ACL else ACL_FACTOR * len(acl.wire)


def data_factor(znode: Stored) -> int:
    """What each byte of this znode's data counts."""
    return OBJECT_FACTOR if isinstance(znode, ObjectZnode) else 1


def footprint_bytes(path: bytes, znode: Stored) -> int:
    """The whole znode."""
    size = plain_bytes(len(path), data_factor(znode) * data_size_of(znode))
    return size + acl_bytes(znode.acl) if isinstance(znode, Znode) else size
