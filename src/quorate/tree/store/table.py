"""The znodes of a tree by path, each in the form that suits its use.

    an object in ``loose``    all that are not plain (``znode.py``), and those in frequent use
    packed in ``loose``       plain ones in a small tree, or among the latest children of a parent
    packed in a page          all other plain ones; these take no Python object (``pages.py``)

A write rewrites a packed record, unless the znode was written a moment ago: then it is unpacked,
because further writes are cheaper that way and are hashed only once. The znodes unpacked longest
ago are packed again. So a large tree has a dict of bounded size, besides its parents and the
znodes that are not plain.

Forms differ between replicas. They show in no reply, digest or snapshot, but in the order of
iteration.

Invariants: a znode is in ``loose`` or inside a page, never both; a child is in its parent's dict of
paths or has a slot, never both; the digest's sum and notes cover only ``loose``.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from quorate.tree.access.acl import InternedAcls
from quorate.tree.paths import parent_of
from quorate.tree.store.digest import Digest
from quorate.tree.store.page import SLOTS_MAX, PagedChildren
from quorate.tree.store.pages import Pages, content_of, hash_in
from quorate.tree.store.snapshot import Capture
from quorate.tree.store.znode import (
    RECORD,
    ObjectZnode,
    Stored,
    Znode,
    acl_in,
    acl_of,
    acl_size_of,
    encode_record,
    is_plain,
    mzxid_of,
    unpack,
)

PAGED_BYTES_MAX: Final = 2_048
"""A larger record stays outside its page, where a change of size moves the records after it."""

_FIXED_BYTES: Final = RECORD.size


class Packing(NamedTuple):
    """When znodes change their form. Simulations and tests use small numbers.

    Attributes:
        paged_from: a tree with fewer znodes makes no pages.
        page_slots: children for which a parent gets a page.
        unpacked_max: how many znodes stay objects because they were used.
        hot_zxids: two writes within so many transactions unpack a znode.
    """

    paged_from: int = 4_096
    page_slots: int = SLOTS_MAX
    unpacked_max: int = 4_096
    hot_zxids: int = 512


DEFAULT_PACKING: Final = Packing()


class Table:
    """A mapping of paths to znodes. Methods that take ``capture`` keep that snapshot exact.

    Attributes:
        loose: hot paths look here first.
        digest: of these znodes, and of the sessions.
    """

    __slots__ = (
        "_acls",
        "_hot_zxids",
        "_paged_from",
        "_unpacked",
        "_unpacked_max",
        "digest",
        "loose",
        "pages",
    )

    def __init__(
        self, packing: Packing, objects: dict[bytes, ObjectZnode], acls: InternedAcls
    ) -> None:
        self._acls = acls
        self._paged_from = packing.paged_from
        self._unpacked_max = packing.unpacked_max
        self._hot_zxids = packing.hot_zxids
        self._unpacked: dict[bytes, None] = {}  # what may be packed again, oldest first
        self.loose: dict[bytes, Stored] = {}
        self.pages = Pages(packing.page_slots, acls)
        self.digest = Digest(objects, self.pages)

    # ---- reading -------------------------------------------------------------------------------

    def get(self, path: bytes) -> Stored | None:
        znode = self.loose.get(path)
        if znode is None and self.pages.count:
            place, content = self.pages.find(path)
            return self.pages.record_at(place, content) if place >= 0 else None
        return znode

    def shown(self, path: bytes) -> Znode | None:
        """The znode at ``path`` as an object, for reading only: changes to it may be lost."""
        znode = self.get(path)
        return unpack(znode, self._acls.peek(acl_in(znode))) if isinstance(znode, bytes) else znode

    def __getitem__(self, path: bytes) -> Stored:
        znode = self.get(path)
        if znode is None:
            raise KeyError(path)
        return znode

    def __contains__(self, path: bytes) -> bool:
        return path in self.loose or (self.pages.count > 0 and self.pages.find(path)[0] >= 0)

    def __len__(self) -> int:
        return len(self.loose) + self.pages.count

    def __iter__(self) -> Iterator[bytes]:
        yield from self.loose
        yield from self.pages.paths()

    def items(self) -> Iterator[tuple[bytes, Stored]]:
        for path in self:
            yield path, self[path]

    # ---- writing -------------------------------------------------------------------------------

    def add(self, path: bytes, znode: Stored, parent: Znode, capture: Capture | None) -> None:
        """Insert a znode as the last child of ``parent``."""
        assert path not in self.loose
        if capture is not None:
            capture.keep_children(parent_of(path), parent)
        self.loose[path] = znode
        # If the digest still holds something for a path that was just removed, that is noted.
        self.digest.znodes.setdefault(path, 0)
        children = parent.children
        if children is None:
            children = parent.children = {}
        if isinstance(children, dict):
            children[path] = None
            is_due = (
                2 * len(children) > self.pages.slots
                and len(self.loose) + self.pages.count >= self._paged_from
            )
        else:
            children.recent[path] = None
            is_due = len(children.recent) >= self.pages.slots
        if is_due:
            self.make_page(parent, capture, is_loading=False)

    def remove(self, path: bytes, parent: Znode, capture: Capture | None) -> None:
        """Remove a child of ``parent``."""
        znode = self.loose.pop(path, None)
        if capture is not None:
            capture.keep_children(parent_of(path), parent)
        if znode is not None:
            if capture is not None:
                capture.keep_znode(path, znode)
            self.digest.forget(path, znode)
            self._unpacked.pop(path, None)
        children = parent.children
        assert children is not None
        if isinstance(children, dict):
            del children[path]
            if not children:
                parent.children = None
        elif path in children.recent:
            del children.recent[path]
        else:
            self.pages.remove(children, path)
            if not children.pages:
                parent.children = children.recent or None

    def rewritable(
        self, path: bytes, loose: bytes | None, data_bytes: int, zxid: int
    ) -> tuple[int, bytes]:
        """The place and record of a znode that should stay packed in a write; else no record.

        ``loose`` is what the caller has found in that dict.
        A record from a page is a content (``pages.py``), which lacks the ACL.
        """
        if (
            len(self._unpacked) < self._unpacked_max
            or _FIXED_BYTES + len(path) + data_bytes > PAGED_BYTES_MAX
        ):
            return -1, b""
        if loose is None:
            place, record = self.pages.find(path)
        elif _fits_a_page(loose):
            place, record = -1, loose
        else:
            return -1, b""
        if len(record) and zxid - mzxid_of(record) < self._hot_zxids:
            return -1, b""
        return place, record

    def rewrite(
        self, path: bytes, place: int, old: bytes, new: bytes, capture: Capture | None
    ) -> None:
        """Replace the record that ``rewritable`` returned."""
        if place >= 0:
            self.pages.put(place, old, content_of(new))
            return
        if capture is not None:
            capture.keep_znode(path, old)
        self.digest.znodes.setdefault(path, old)
        self.loose[path] = new

    # ---- changing forms ------------------------------------------------------------------------

    def unpacked(self, path: bytes) -> Znode | None:
        """The znode at ``path`` as an object, which it stays until the next ``pack_idle``."""
        stored = self.loose.get(path)
        if isinstance(stored, Znode):
            return stored
        if stored is not None:
            znode = unpack(stored, acl_of(stored, self._acls))
            if path in self.digest.znodes:  # which says what the digest holds
                znode.folded = 0
        else:
            place, content = self.pages.find(path)
            if place < 0:
                return None
            record = self.pages.record_at(place, content)
            self.pages.put(place, content, b"")
            znode = unpack(record, acl_of(record, self._acls))
            znode.folded = self.digest.adopt(record, hash_in(content))
        self.loose[path] = znode
        self._unpacked[path] = None
        return znode

    def note_changed(self) -> None:
        """Call before the digest drops its notes: a changed znode may have become plain."""
        loose = self.loose
        for path in self.digest.znodes:
            if isinstance(loose.get(path), Znode):
                self._unpacked[path] = None

    def pack_idle(self, capture: Capture | None) -> None:
        """Pack the znodes that were unpacked longest ago. Nobody may hold one of them."""
        excess = len(self._unpacked) - self._unpacked_max
        if excess <= self._unpacked_max // 64:  # finding the oldest key of a dict takes a scan
            return
        for path in list(islice(self._unpacked, excess)):
            del self._unpacked[path]
            znode = self.loose.get(path)
            if isinstance(znode, Znode) and is_plain(znode) and path != b"/":
                self._pack(path, znode, capture)

    def _pack(self, path: bytes, znode: Znode, capture: Capture | None) -> None:
        if _FIXED_BYTES + len(path) + len(znode.data or b"") > PAGED_BYTES_MAX:
            return
        record = encode_record(path, znode)
        parent = self.loose[parent_of(path)]
        assert isinstance(parent, Znode)
        if not isinstance(parent.children, PagedChildren) or path in parent.children.recent:
            self.loose[path] = record
            return
        if capture is not None:
            capture.keep_znode(path, record)
        del self.loose[path]
        self.digest.release(path, znode.folded)
        self.pages.take_in(path, record)

    def make_page(self, parent: Znode, capture: Capture | None, *, is_loading: bool) -> bool:
        """Give the oldest recent children of ``parent`` a page, if it is time for one.

        While a snapshot is loading, the digest holds nothing for packed znodes.
        """
        loose, digest, recent = self.loose, self.digest, recent_children(parent)
        children, count = parent.children, self.pages.slots
        if not isinstance(children, PagedChildren):
            if len(loose) + self.pages.count < self._paged_from:
                return False
            count -= parent.czxid % (count // 2)  # parents that grow in step take turns
        if len(recent) < count:
            return False
        paths: list[bytes] = list(islice(recent, count))
        if not isinstance(children, PagedChildren):
            prefix = paths[0][: paths[0].rfind(b"/") + 1]
            children = parent.children = PagedChildren(prefix, recent)
        records: list[bytes] = []
        contents: list[bytes] = []
        for path in paths:
            del recent[path]
            znode = loose[path]
            if isinstance(znode, bytes) and _fits_a_page(znode):
                if capture is not None:
                    capture.keep_znode(path, znode)
                del loose[path]
                content = content_of(znode, is_loading=is_loading)
                digest.release(path, hash_in(content))
                records.append(znode)
                contents.append(content)
            else:
                records.append(b"")
                contents.append(b"")
        if not recent:
            recent.clear()  # frees its table
        self.pages.append(children, paths, records, contents)
        return True

    def end_loading(self, total: int) -> None:
        """Begin the digest; ``total`` sums the hashes of the sessions and of znodes not plain."""
        self._unpacked.clear()
        self.pages.end_loading()
        held = [each if isinstance(each, bytes) else each.folded for each in self.loose.values()]
        self.digest.begin_with(total, [each for each in held if isinstance(each, bytes)])


def _fits_a_page(record: bytes) -> bool:
    return len(record) - acl_size_of(record) <= PAGED_BYTES_MAX


def recent_children(parent: Znode) -> dict[bytes, None]:
    """The children that have no slot in a page; the caller is about to add one."""
    children = parent.children
    if children is None:
        children = parent.children = {}
    return children if isinstance(children, dict) else children.recent
