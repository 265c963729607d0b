"""All pages of a tree: finds a record by path, and keeps the pages full and their hashes summed.

The content of a slot is a packed record with its hash in place of its ACL, so a write hashes once.
A *place* is a page's number times ``SLOTS_MAX``, plus a slot.

Invariants: every slot that is not gone is in the index; ``total()`` sums the stored hashes;
a stored hash is right, or 0 in a page below ``unhashed``; of two neighbouring pages, one is more
than half full. A running snapshot gets the content of a slot before it changes.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final

from quorate.protocol.integers import int32_at
from quorate.tree.access.acl import InternedAcls
from quorate.tree.store.page import SLOTS_MAX, Page, PagedChildren
from quorate.tree.store.path_index import PathIndex
from quorate.tree.store.znode import RECORD, acl_in, acl_size_of, hash_bytes

HASH_BYTES: Final = 8
_NO_HASH: Final = bytes(HASH_BYTES)
_PATH_AT: Final = RECORD.size
_PACK_KEPT: Final = Struct(">ii").pack


def content_of(record: bytes, *, is_loading: bool = False) -> bytes:
    """What a slot holds for this record; one from a snapshot is hashed later."""
    size = acl_size_of(record)
    return (record[:-size] if size else record) + (_NO_HASH if is_loading else hash_bytes(record))


def _record_of(page: Page, slot: int, content: bytes) -> bytes:
    record, acl = content[:-HASH_BYTES], page.acl(slot)
    return record + acl if len(acl) else record


def hash_in(content: bytes) -> int:
    """The hash that is stored in a content."""
    return int.from_bytes(content[-HASH_BYTES:])


class KeptSlots:
    """What the pages held when a snapshot began, as far as it has changed and is still needed.

    Each page has one buffer: a flag for each slot, then number, size and record of those that are
    kept. An object for each would take arenas that Python's allocator hardly ever returns.
    """

    __slots__ = ("_by_page",)

    def __init__(self) -> None:
        self._by_page: dict[Page, bytearray | None] = {}

    def keep(self, page: Page, slot: int, content: bytes) -> None:
        """Call before a slot changes."""
        kept = self._by_page.get(page)
        if kept is None:
            if page in self._by_page:
                return
            kept = self._by_page[page] = bytearray(SLOTS_MAX)
        if not kept[slot]:
            kept[slot] = 1
            record = _record_of(page, slot, content)
            kept += _PACK_KEPT(slot, len(record)) + record

    def ignore(self, page: Page) -> None:
        """Keep nothing of this page from now on."""
        self._by_page[page] = None

    def take(self, page: Page) -> tuple[list[int], list[bytes]]:
        """The slots of a page as they were, and the records by slot; empty for a znode outside."""
        kept = self._by_page.get(page)
        self.ignore(page)
        records, slots = page.records(HASH_BYTES), page.slots()
        if kept is not None:
            whole, end = bytes(kept), SLOTS_MAX
            while end < len(whole):
                slot, begin = int32_at(whole, end), end + 8
                end = begin + int32_at(whole, end + 4)
                records[slot] = whole[begin:end]
            if len(slots) < len(records):
                slots = [slot for slot in range(len(records)) if whole[slot] or slot in slots]
        return slots, records


class Pages:
    """Pages of ``slots`` znodes each.

    Attributes:
        count: the records in them.
        unhashed: pages with lower numbers may lack hashes; they come from a snapshot.
        kept: of the running snapshot.
    """

    __slots__ = (
        "_acls",
        "_high",
        "_index",
        "_low",
        "_numbered",
        "_taken",
        "count",
        "kept",
        "slots",
        "unhashed",
    )

    def __init__(self, slots: int, acls: InternedAcls) -> None:
        assert 1 < slots <= SLOTS_MAX
        self.slots = slots
        self._acls = acls
        self._index = PathIndex(load=2 * slots)
        self._numbered: list[Page | None] = []
        self._taken = bytearray()  # by number; a list of free ones would pin the allocator's arenas
        self.count = self.unhashed = 0
        self._high = self._low = 0  # halves of the hashes: compiled code adds those natively
        self.kept: KeptSlots | None = None

    def total(self) -> int:
        """The sum of the stored hashes, modulo 2^64; a part of the digest."""
        return ((self._high << 32) + self._low) % 2**64

    def is_unused(self) -> bool:
        """Whether no page was ever made."""
        return not self._numbered

    def find(self, path: bytes) -> tuple[int, bytes]:
        """The place and the content of a znode inside a page; else -1 and nothing."""
        place = self._index.get(path)
        if place >= 0:
            content = self._page_at(place).get(place % SLOTS_MAX)
            size = len(path)
            if len(content) > 0 and int32_at(content, 0) == size:
                return (
                    (place, content) if content[_PATH_AT : _PATH_AT + size] == path else (-1, b"")
                )
        return -1, b""

    def record_at(self, place: int, content: bytes) -> bytes:
        """The whole record of what ``find`` returned."""
        if not acl_size_of(content):
            return content[:-HASH_BYTES]
        return _record_of(self._page_at(place), place % SLOTS_MAX, content)

    def acl_at(self, place: int) -> bytes:
        """The ACL in that record."""
        return self._page_at(place).acl(place % SLOTS_MAX)

    def place_of(self, path: bytes) -> int:
        """Of a znode that has a slot, whether it is inside the page or not."""
        place = self._index.get(path)
        assert place >= 0
        return place

    def paths(self) -> Iterator[bytes]:
        """Of the znodes inside pages."""
        for page in self._numbered:
            if page is not None:
                names = page.all_names()
                for slot in page.slots():
                    if page.get(slot):
                        yield page.prefix + names[slot]

    def put(self, place: int, old: bytes, new: bytes) -> None:
        """Replace the content ``old``; an empty one stands for a znode outside the page."""
        page, slot = self._page_at(place), place % SLOTS_MAX
        if self.kept is not None:
            self.kept.keep(page, slot, old)
        page.put(slot, new)
        if not len(new):
            page.drop_acl(slot)
        self._count(old, new)

    def take_in(self, path: bytes, record: bytes) -> None:
        """Put a znode that was outside its page into its slot."""
        place = self.place_of(path)
        self.put(place, b"", content_of(record))
        self._share_acl(self._page_at(place), place % SLOTS_MAX, record)

    def _share_acl(self, page: Page, slot: int, record: bytes) -> None:
        if len(record) and acl_size_of(record):
            page.give_acl(slot, self._acls.decode(acl_in(record)).wire)

    def append(
        self,
        children: PagedChildren,
        paths: list[bytes],
        records: list[bytes],
        contents: list[bytes],
    ) -> None:
        """Give these children a new last page."""
        skip = len(children.prefix)
        rank = children.pages[-1].rank + 1 if children.pages else 0
        page = Page(children.prefix, rank, [path[skip:] for path in paths], contents)
        self._enter(page, paths)
        children.pages.append(page)
        children.paged_count += page.count
        for slot, content in enumerate(contents):
            self._share_acl(page, slot, records[slot])
            self._count(b"", content)

    def end_loading(self) -> None:
        """Note that no page has hashes yet."""
        self.unhashed = len(self._numbered)

    def remove(self, children: PagedChildren, path: bytes) -> None:
        """Give up the slot of one of these children."""
        place = self.place_of(path)
        page = self._page_at(place)
        self.put(place, page.get(place % SLOTS_MAX), b"")
        page.give_up(place % SLOTS_MAX)
        self._index.remove(path)
        children.paged_count -= 1
        if 2 * page.count > self.slots:
            return
        pages, position = children.pages, children.position_of(page)
        if not page.count:
            self._drop(page)
            del pages[position]
        # After a page has gone, this compares the two that it stood between.
        for first in (position, position - 1):
            if 0 <= first < len(pages) - 1 and (
                pages[first].count + pages[first + 1].count <= self.slots
            ):
                pages[first : first + 2] = [self._merged(pages[first], pages[first + 1])]

    def hash_some(self, count: int) -> None:
        """Store the missing hashes of about ``count`` records."""
        for _ in range(min(self.unhashed, count // self.slots + 1)):
            self.unhashed -= 1
            page = self._numbered[self.unhashed]
            if page is not None:
                self._hash(page)

    def _hash(self, page: Page) -> None:
        for slot in page.slots():
            content = page.get(slot)
            if content.endswith(_NO_HASH):
                hashed = content_of(_record_of(page, slot, content))
                page.put(slot, hashed)
                self._count(content, hashed)

    def _count(self, old: bytes, new: bytes) -> None:
        """Take one content out of the sums, and add another."""
        if size := len(old):
            self.count -= 1
            self._high -= int32_at(old, size - 8)
            self._low -= int32_at(old, size - 4) & 0xFFFFFFFF
        if size := len(new):
            self.count += 1
            self._high += int32_at(new, size - 8)
            self._low += int32_at(new, size - 4) & 0xFFFFFFFF

    def _merged(self, first: Page, second: Page) -> Page:
        """A new page in place of two, which stay as they are for a snapshot that lists them."""
        names = first.names() + second.names()
        contents = [page.get(slot) for page in (first, second) for slot in page.slots()]
        merged = Page(first.prefix, first.rank, names, contents)
        acls = [page.acl(slot) for page in (first, second) for slot in page.slots()]
        for slot, acl in enumerate(acls):
            if acl:
                merged.give_acl(slot, acl)
        paths = [first.prefix + name for name in names]
        for path in paths:
            self._index.remove(path)
        self._drop(first)
        self._drop(second)
        self._enter(merged, paths)
        if self.unhashed:
            self._hash(merged)
        return merged

    def _enter(self, page: Page, paths: list[bytes]) -> None:
        page.number = self._taken.find(0)
        if page.number < 0:
            page.number = len(self._numbered)
            self._numbered.append(None)
            self._taken.append(0)
        self._numbered[page.number], self._taken[page.number] = page, 1
        for slot, path in enumerate(paths):
            self._index.add(path, page.number * SLOTS_MAX + slot)
        if self.kept is not None:
            self.kept.ignore(page)

    def _drop(self, page: Page) -> None:
        self._numbered[page.number] = None
        self._taken[page.number] = 0

    def _page_at(self, place: int) -> Page:
        page = self._numbered[place // SLOTS_MAX]
        assert page is not None
        return page
