"""Pages: up to 32 siblings in one buffer, in the order of their creation.

A page is made whole and never gains a slot. A slot is *gone* once its znode is deleted. Until then
it has a content, which is empty while the znode is kept outside the page (``table.py``).
A content has no ACL. Slots with equal ACLs refer to one byte string, which goes with the last.

Invariant: the buffer has no gaps, and little spare capacity, so there is nothing to clean.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate
from struct import pack
from typing import Final

from quorate.protocol.integers import int32_at

SLOTS_MAX: Final = 32

_ONES: Final = tuple(int.from_bytes(b"\0\0\0\1" * count) for count in range(SLOTS_MAX + 1))
"""Adds one to each of the last so many offsets, when all are read as one integer."""


class Page:
    """Names and contents by slot.

    Attributes:
        prefix: the parent's path with a final slash.
        rank: grows from page to page of one parent.
        number: its place in ``Pages``.
        count: slots that are not gone.
    """

    __slots__ = (
        "_acl",
        "_buffer",
        "_gone",
        "_names",
        "_offsets",
        "_other_acls",
        "_peak_bytes",
        "_with_acl",
        "count",
        "number",
        "prefix",
        "rank",
    )

    def __init__(self, prefix: bytes, rank: int, names: list[bytes], contents: list[bytes]) -> None:
        assert 0 < len(names) == len(contents) <= SLOTS_MAX
        self.prefix = prefix
        self.rank = rank
        self.number = -1
        self.count = len(names)
        self._gone = 0  # a bit for each slot
        self._names = b"/".join(names)
        self._offsets = pack(f">{len(names) + 1}i", 0, *accumulate(map(len, contents)))
        self._buffer = bytearray().join(contents)
        self._peak_bytes = len(self._buffer)
        self._acl, self._with_acl = b"", 0  # siblings mostly have one ACL; a bit for each that does
        self._other_acls: list[bytes] | None = None

    def all_names(self) -> list[bytes]:
        """By slot, including those that are gone."""
        return self._names.split(b"/")

    def names(self) -> list[bytes]:
        """Of the slots that are not gone."""
        names = self.all_names()
        return [names[slot] for slot in self.slots()] if self._gone else names

    def gone(self) -> int:
        """A bit for each slot that is gone."""
        return self._gone

    def slots(self) -> list[int]:
        """Those that are not gone."""
        gone = self._gone
        return [slot for slot in range(len(self._offsets) // 4 - 1) if not gone >> slot & 1]

    def get(self, slot: int) -> bytes:
        offsets, buffer = self._offsets, self._buffer  # together, their cache misses overlap
        begin, end = int32_at(offsets, 4 * slot), int32_at(offsets, 4 * slot + 4)
        return b"" + buffer[begin:end]  # a third of the time that ``bytes()`` takes

    def acl(self, slot: int) -> bytes:
        """Encoded as in a record."""
        if self._with_acl >> slot & 1:
            return self._acl
        return b"" if self._other_acls is None else self._other_acls[slot]

    def give_acl(self, slot: int, acl: bytes) -> None:
        """To a slot that has just got a content."""
        if not self._with_acl or acl == self._acl:
            self._acl = acl
            self._with_acl |= 1 << slot
        else:
            self._other_acls = self._other_acls or [b""] * SLOTS_MAX
            self._other_acls[slot] = acl

    def drop_acl(self, slot: int) -> None:
        """Of a slot that has just become empty."""
        self._with_acl &= ~(1 << slot)
        if not self._with_acl:
            self._acl = b""
        if self._other_acls is not None:
            self._other_acls[slot] = b""

    def records(self, trailer_bytes: int) -> list[bytes]:
        """All contents with their ACLs in place of their last bytes; an empty one stays empty."""
        offsets, whole = self._offsets, bytes(self._buffer)
        records: list[bytes] = []
        begin = 0
        for at in range(4, len(offsets), 4):
            end = int32_at(offsets, at)
            records.append(whole[begin : end - trailer_bytes] if end > begin else b"")
            begin = end
        if self._with_acl or self._other_acls is not None:
            return [record + self.acl(slot) for slot, record in enumerate(records)]
        return records

    def put(self, slot: int, content: bytes) -> None:
        """Replace a content; if its size changes, the later ones move."""
        offsets = self._offsets
        begin, end = int32_at(offsets, 4 * slot), int32_at(offsets, 4 * slot + 4)
        # The assignment would make this copy too, but mypyc has a shortcut for that of a slice.
        self._buffer[begin:end] = bytearray(content[:])
        growth = len(content) - (end - begin)
        if not growth:
            return
        moved = int.from_bytes(offsets) + growth * _ONES[len(offsets) // 4 - 1 - slot]
        self._offsets = moved.to_bytes(len(offsets))
        size = len(self._buffer)
        if size > self._peak_bytes:
            self._peak_bytes = size
        elif 8 * size < 7 * self._peak_bytes:  # a bytearray keeps up to twice its size
            self._buffer, self._peak_bytes = bytearray(self._buffer), size

    def give_up(self, slot: int) -> None:
        """Mark a slot, which must be empty, as gone."""
        assert not self._gone >> slot & 1
        self._gone |= 1 << slot
        self.count -= 1


class PagedChildren:
    """The children of a znode that has many: the older ones in pages, then the ``recent`` paths.

    Like the dict that other znodes have, it has a length and yields paths in order of creation.
    """

    __slots__ = ("paged_count", "pages", "prefix", "recent")

    def __init__(self, prefix: bytes, recent: dict[bytes, None]) -> None:
        self.prefix = prefix
        self.pages: list[Page] = []
        self.paged_count = 0
        self.recent = recent

    def __len__(self) -> int:
        return self.paged_count + len(self.recent)

    def __iter__(self) -> Iterator[bytes]:
        for page in self.pages:
            for name in page.names():
                yield self.prefix + name
        yield from self.recent

    def names(self) -> list[bytes]:
        """In order of creation."""
        names: list[bytes] = []
        for page in self.pages:
            names += page.names()
        skip = len(self.prefix)
        names += [path[skip:] for path in self.recent]
        return names

    def position_of(self, page: Page) -> int:
        """Its index in ``pages``."""
        position = bisect_left(self.pages, page.rank, key=_rank_of)
        assert self.pages[position] is page
        return position


def _rank_of(page: Page) -> int:
    return page.rank
