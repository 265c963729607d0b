"""Encoded lists of children, kept for the watchers that all list a parent after a change.

Each use compares an entry with the parent's counters. It is not state.
"""

from typing import Final, TypeAlias

from quorate.protocol.jute import INT
from quorate.tree.store.znode import Znode

BYTES_MAX: Final = 32 << 20
KEEP_MS: Final = 5_000
_ENTRY_BYTES: Final = 512
_BLOCK_NAMES: Final = 256

Key: TypeAlias = tuple[bytes, int, bool]
"""The path, the view or 0, and whether the folder of caches' locks is left out."""


class ListingCache:
    """The caller checks permissions and sets watches."""

    __slots__ = ("_clear_ms", "_entries", "size_bytes")

    def __init__(self) -> None:
        self.size_bytes = self._clear_ms = 0
        self._entries: dict[Key, tuple[int, int, bytes]] = {}

    def get(self, key: Key, parent: Znode) -> bytes:
        """The listing, if it is cached and current; else nothing."""
        pzxid, cversion, listing = self._entries.get(key, (0, 0, b""))
        return listing if pzxid == parent.pzxid and cversion == parent.cversion else b""

    def put(self, key: Key, parent: Znode, listing: bytes) -> None:
        """Keep a listing; a full cache starts afresh."""
        self._drop(key)
        size_bytes = _ENTRY_BYTES + len(key[0]) + len(listing)
        if size_bytes <= BYTES_MAX:
            if self.size_bytes + size_bytes > BYTES_MAX:
                self._clear()
            self._entries[key] = (parent.pzxid, parent.cversion, listing)
            self.size_bytes += size_bytes

    def forget(self, path: bytes) -> None:
        """Call when the order of children changes without the parent's counters."""
        self._drop((path, 0, False))
        self._drop((path, 0, True))

    def _drop(self, key: Key) -> None:
        if key in self._entries:
            self.size_bytes -= _ENTRY_BYTES + len(key[0]) + len(self._entries.pop(key)[2])

    def tick(self, now_ms: int) -> None:
        """Give the memory back after a while; call it while there are entries."""
        if not self._clear_ms:
            self._clear_ms = now_ms + KEEP_MS
        elif now_ms >= self._clear_ms:
            self._clear()

    def _clear(self) -> None:
        self._entries.clear()
        self.size_bytes = self._clear_ms = 0


def encode_names(names: list[bytes]) -> bytes:
    """``encode_strings`` for many names. Neighbours mostly have one length, which joins them."""
    pack = INT.pack
    parts = [pack(len(names))]
    for at in range(0, len(names), _BLOCK_NAMES):
        block = names[at : at + _BLOCK_NAMES]
        if len(set(map(len, block))) == 1:
            head = pack(len(block[0]))
            parts.append(head + head.join(block))
        else:
            parts.append(b"".join([pack(len(name)) + name for name in block]))
    return b"".join(parts)
