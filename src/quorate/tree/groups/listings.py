"""The listings that clients of this node are reading page by page. They are not state.

A listing walks the pages of siblings (``tree/store/page.py``) that the parent had at its start.
Their names never change, so no child that stays is missed, and a reply costs no more than its size.
A cursor that this node does not know, or has dropped, starts the listing again.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final

from quorate.tree.sessions.sessions import Owner
from quorate.tree.store.page import Page
from quorate.tree.store.table import Table
from quorate.tree.store.znode import Znode

PAGE_BYTES: Final = 256 * 1024
LISTINGS_MAX: Final = 128
"""Each holds two pointers for 32 children."""

_CURSOR: Final = Struct(">qqqq")  # the connection, which ends with this object; a serial number


class Listings:
    """Unfinished listings by path and cursor, the least recently used first."""

    __slots__ = ("_open", "_serial")

    def __init__(self) -> None:
        self._open: dict[tuple[bytes, bytes], Iterator[bytes]] = {}
        self._serial = 0

    def next_page(
        self, znodes: Table, owner: Owner, path: bytes, znode: Znode, cursor: bytes
    ) -> tuple[list[bytes], bytes]:
        """Some names of the children of ``znode``, and the cursor for the rest, if any."""
        rest = self._open.pop((path, cursor), None) or all_names(znodes, znode)
        names, size = [], 0
        for name in rest:
            names.append(name)
            size += 4 + len(name)
            if size >= PAGE_BYTES:
                if len(self._open) >= LISTINGS_MAX:
                    del self._open[next(iter(self._open))]
                self._serial += 1
                cursor = _CURSOR.pack(*owner, self._serial)
                self._open[path, cursor] = rest
                return names, cursor
        return names, b""


def all_names(znodes: Table, znode: Znode) -> Iterator[bytes]:
    """Of each child that a znode has now, once and in order; the tree may change meanwhile."""
    children = znode.children
    if children is None or isinstance(children, dict):
        return _Names(znodes, [], list(children or ()))
    return _Names(znodes, list(children.pages), list(children.recent))


class _Names:
    """Not a generator, which a recording's checkpoint could not save. Its lists run backwards."""

    def __init__(self, znodes: Table, pages: list[Page], paths: list[bytes]) -> None:
        self._znodes = znodes
        self._pages = pages[::-1]
        self._gone = [page.gone() for page in self._pages]
        self._paths = paths[::-1]
        self._names: list[bytes] = []  # of the current page

    def __iter__(self) -> _Names:
        return self

    def __next__(self) -> bytes:
        while self._pages and not self._names:
            page, was_gone = self._pages.pop(), self._gone.pop()
            names = page.all_names()
            if was_gone:  # one that has come back has a later place
                names = [name for slot, name in enumerate(names) if not was_gone >> slot & 1]
            if page.gone() != was_gone:  # a delete that is undone takes the child out of its page
                names = [name for name in names if page.prefix + name in self._znodes]
            self._names = names[::-1]
        if self._names:
            return self._names.pop()
        if not self._paths:
            raise StopIteration
        path = self._paths.pop()
        return path[path.rfind(b"/") + 1 :]
