"""A map from paths to numbers that takes about nine bytes per path and never pauses.

It is a linear hash table (Litwin 1980): it grows and shrinks by one bucket at a time. A bucket is a
byte string of entries, each 31 bits of the CRC-32 of a path, and its number. Paths are not stored,
so the number found for a path that was never added may be that of another; the caller compares.

A client can choose paths with equal checksums, or for one bucket. Those go to a dict, whose hash it
cannot predict: they cost more memory, but no more time. Nothing here has an order to observe.

Invariant: the checksums in a bucket rise, and there are at most ``BUCKET_ENTRIES_MAX``.
"""

from struct import Struct
from typing import Final

from quorate.fast_zlib import crc32
from quorate.protocol.integers import int32_at

BUCKET_ENTRIES_MAX: Final = 512

_ENTRY_BYTES: Final = 8
_PACK_ENTRY: Final = Struct(">II").pack
_CRC32: Final = crc32


class PathIndex:
    """Numbers below 2^31 by path; ``load`` is the greatest mean number of entries in a bucket."""

    __slots__ = ("_buckets", "_count", "_load", "_mask", "_others")

    def __init__(self, load: int) -> None:
        self._load = load
        self._buckets = [b""]
        self._mask = 0  # the least 2^n - 1 that covers the number of every bucket
        self._count = 0
        self._others: dict[bytes, int] = {}

    def get(self, path: bytes) -> int:
        """The number of a path that was added; for any other, -1 or some number in the index."""
        if self._others and path in self._others:
            return self._others[path]
        checksum = _checksum_of(path)
        bucket = self._buckets[self._bucket_of(checksum)]
        at, is_found = _find(bucket, checksum)
        return int32_at(bucket, at + 4) if is_found else -1

    def add(self, path: bytes, number: int) -> None:
        """Add a path that is not in the index."""
        checksum = _checksum_of(path)
        which = self._bucket_of(checksum)
        bucket = self._buckets[which]
        at, is_found = _find(bucket, checksum)
        if is_found or len(bucket) >= BUCKET_ENTRIES_MAX * _ENTRY_BYTES:
            self._others[path] = number
            return
        self._buckets[which] = b"%b%b%b" % (bucket[:at], _PACK_ENTRY(checksum, number), bucket[at:])
        self._count += 1
        if self._count > self._load * len(self._buckets):
            self._split()

    def remove(self, path: bytes) -> None:
        """Remove a path that was added."""
        if self._others and path in self._others:
            del self._others[path]
            return
        checksum = _checksum_of(path)
        which = self._bucket_of(checksum)
        bucket = self._buckets[which]
        at, is_found = _find(bucket, checksum)
        assert is_found
        self._buckets[which] = bucket[:at] + bucket[at + _ENTRY_BYTES :]
        self._count -= 1
        if 2 * self._count < self._load * (len(self._buckets) - 1):
            self._join()

    def _bucket_of(self, checksum: int) -> int:
        which = checksum & self._mask
        return which if which < len(self._buckets) else which & self._mask >> 1

    def _split(self) -> None:
        """Add a bucket, with its share of the entries of one other."""
        new = len(self._buckets)
        self._mask |= new
        old = new & self._mask >> 1
        bucket = self._buckets[old]
        staying: list[bytes] = []
        moving: list[bytes] = []
        for at in range(0, len(bucket), _ENTRY_BYTES):
            is_moving = int32_at(bucket, at) & self._mask == new
            (moving if is_moving else staying).append(bucket[at : at + _ENTRY_BYTES])
        self._buckets[old] = b"".join(staying)
        self._buckets.append(b"".join(moving))

    def _join(self) -> None:
        """Undo the last split, unless that would overfill a bucket."""
        last = len(self._buckets) - 1
        old = last & self._mask >> 1
        joined = self._buckets[old] + self._buckets[last]
        if len(joined) <= BUCKET_ENTRIES_MAX * _ENTRY_BYTES:
            starts = range(0, len(joined), _ENTRY_BYTES)
            self._buckets[old] = b"".join(sorted([joined[at : at + _ENTRY_BYTES] for at in starts]))
            self._buckets.pop()
            if not old:
                self._mask >>= 1


def _checksum_of(path: bytes) -> int:
    checksum: int = _CRC32(path)
    return checksum & 0x7FFFFFFF


def _find(bucket: bytes, checksum: int) -> tuple[int, bool]:
    """Where the entry with this checksum begins or belongs, and whether it is there.

    Checksums are spread evenly, so the search starts within a few entries of it.
    """
    size = len(bucket)
    at = ((checksum >> 16) * (size // _ENTRY_BYTES) >> 15) * _ENTRY_BYTES
    while at > 0 and int32_at(bucket, at - _ENTRY_BYTES) >= checksum:
        at -= _ENTRY_BYTES
    while at < size:
        found = int32_at(bucket, at)
        if found >= checksum:
            return at, found == checksum
        at += _ENTRY_BYTES
    return at, False
