"""A cache of encoded ``getData`` replies, like ZooKeeper's response cache. It is not state.

Writes never touch it: each use compares an entry with the znode. A full cache admits nothing, so
reads all over a large tree pay only a look-up; it is emptied now and then for what has become hot.

Invariant: every change that a reply shows changes the data, ``mzxid``, ``pzxid`` or ``aversion``.
"""

from typing import Final

from quorate.tree.listing_cache import ListingCache
from quorate.tree.store.znode import Stored

ENTRIES_MAX: Final = 1_000
ENTRY_BYTES_MAX: Final = 2_048
REFUSALS_MAX: Final = 50 * ENTRIES_MAX
HEAD_BYTES: Final = 16
"""Frame length, xid and zxid: the part of a reply that is not cached."""


class _Entry:
    __slots__ = ("aversion", "body", "mzxid", "pzxid", "source")

    def __init__(self, znode: Stored, body: bytes) -> None:
        self.body = body
        if isinstance(znode, bytes):
            self.source: bytes | None = znode
            self.mzxid = self.pzxid = self.aversion = -1
        else:
            self.source = znode.data
            self.mzxid, self.pzxid, self.aversion = znode.mzxid, znode.pzxid, znode.aversion


class ReplyCache:
    """Reply bodies by path. The caller checks permissions and sets watches."""

    __slots__ = ("_entries", "_refusals", "listings")

    def __init__(self) -> None:
        self._entries: dict[bytes, _Entry] = {}
        self.listings = ListingCache()  # here, so that a move discards both
        self._refusals = 0

    def body(self, path: bytes, znode: Stored) -> bytes | None:
        """The reply for this znode after ``HEAD_BYTES``, if it is cached."""
        entry = self._entries.get(path)
        if entry is None:
            return None
        if isinstance(znode, bytes):
            return entry.body if entry.mzxid < 0 and entry.source == znode else None
        is_current = (
            entry.mzxid == znode.mzxid
            and entry.pzxid == znode.pzxid
            and entry.aversion == znode.aversion
            and entry.source == znode.data
        )
        return entry.body if is_current else None

    def admits(self, path: bytes) -> bool:
        """Whether there is space for a reply, which suggests that the path is read often."""
        return len(self._entries) < ENTRIES_MAX or path in self._entries

    def offer(self, path: bytes, znode: Stored, reply: bytes) -> None:
        """Keep a reply if it is small and there is space."""
        if len(self._entries) >= ENTRIES_MAX and path not in self._entries:
            self._refusals += 1
            if self._refusals >= REFUSALS_MAX:
                self._entries.clear()
                self._refusals = 0
        elif len(path) + len(reply) <= ENTRY_BYTES_MAX and (
            isinstance(znode, bytes) or znode.ephemeral_owner >= 0  # an object shows other data
        ):
            self._entries[path] = _Entry(znode, reply[HEAD_BYTES:])
