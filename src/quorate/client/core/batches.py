"""Decodes the pages of a feed into batches, and gives cursors their text."""

import re
from typing import Any, Final

from quorate.client.values import Batch, Stat, Znode
from quorate.errors import RemoteProtocolError, UsageError
from quorate.protocol.feeds import ENTRY_HEAD, PAGE_HEAD, PATH_AT
from quorate.protocol.integers import int32_at
from quorate.protocol.zookeeper import STAT

_CURSOR: Final = re.compile(r"f1-([0-9a-f]{26})-([0-7][0-9a-f]{15})")
_STAT_AT: Final = ENTRY_HEAD.size
_stat_at: Final[Any] = STAT.unpack_from
_new: Final[Any] = tuple.__new__
_hex: Final = bytes.hex


def format_cursor(scope: bytes, zxid: int) -> str:
    """The text that users see."""
    return f"f1-{scope.hex()}-{zxid:016x}"


def parse_cursor(cursor: object) -> tuple[bytes, int]:
    """Scope and zxid. Blanks and a byte order mark around it are ignored: a file may have them."""
    found = _CURSOR.fullmatch(cursor.strip("\ufeff \t\r\n")) if isinstance(cursor, str) else None
    if found is None:
        raise UsageError(
            f"feed: {repr(cursor)[:80]} is not a cursor; pass the str that a batch has as its "
            "cursor, or None to begin with the whole subtree"
        )
    return bytes.fromhex(found[1]), int(found[2], 16)


def decode_batches(page: bytes, scope: bytes, prefix_size: int) -> list[Batch]:
    """One batch for each zxid in a page. Paths lose the chroot, which has ``prefix_size`` bytes."""
    batches: list[Any] = []
    znodes: dict[str, Any] = {}
    at, end, last_zxid, start = PAGE_HEAD.size, len(page), b"", format_cursor(scope, 0)[:-16]
    while at < end:
        zxid, path_size = page[at : at + 8], int32_at(page, at + 8)
        data_at, data_size = at + PATH_AT + path_size, int32_at(page, at + 12)
        if path_size <= 0:
            raise RemoteProtocolError("a feed's entry has no path")
        if zxid != last_zxid:
            last_zxid, znodes = zxid, {}
            batches.append(_new(Batch, (znodes, start + _hex(zxid), False)))
        path = page[at + PATH_AT + prefix_size : data_at].decode() or "/"
        if data_size < 0:
            znodes[path], at = None, data_at
        else:
            stat, at = _new(Stat, _stat_at(page, at + _STAT_AT)), data_at + data_size
            znodes[path] = _new(Znode, (page[data_at:at], stat))
    return batches
