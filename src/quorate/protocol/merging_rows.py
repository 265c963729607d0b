"""The stored form of a merging value, and how its rows merge (docs/reference/merging.md).

The data of its znode is ``HEAD`` and a sorted line ``key<TAB>value`` for each row. A key's first
word says how two values merge, so a node needs no class:

    sum ["requests","acme"]      1042            added; each delta must be applied exactly once
    set ["visitors","10.0.0.7"]  1
    max ["slowest_ms"]           310             a JSON number, string or flat array; also min
    versions ["motto"]           9f..:3:"a"      replica:write:JSON, without JSON once replaced;
                                                 one for each writer, with tabs between
    field requests               Map[Count]
    replica 9f..                 17 1798761600   its last delta, and its log time in seconds
    replica ffffffffffffffff     0 1798761600    stands for lost updates, and never leaves
    is closing                   1               also sealed, checked, full

A delta has such lines too. In a list of changes, an empty value removes the row.

Invariant: whatever ``parse`` accepts merges without an error, and alike in every Python.
"""

import json
import re
from typing import Any, Final, TypeAlias

from quorate.errors import RemoteProtocolError

Rows: TypeAlias = dict[bytes, bytes]

HEAD: Final = b"# quorate merging 1\n"
SUM: Final = b"sum "
VERSIONS: Final = b"versions "
FIELD: Final = b"field "
REPLICA: Final = b"replica "
LOST_ID: Final = b"f" * 16
LOST: Final = REPLICA + LOST_ID
"""The row of a replica that never has a znode. It outlasts the rows of those that lost updates."""
CLOSING: Final = b"is closing"
SEALED: Final = b"is sealed"
CHECKED: Final = b"is checked"
"""Comes with the seal. Without it, a replica that closed during the seal may still have its row."""
FULL: Final = b"is full"
BOOKKEEPING: Final = (FIELD, REPLICA, b"is ")

FULL_BYTES: Final = 900_000
"""Beyond this size a value takes no new key; the rest of a znode is for its rows to grow."""

SUM_MAX: Final = 10**20 - 1

_NUMBER: Final = rb"-?(?:0|[1-9][0-9]{0,39})(?:\.[0-9]{1,40})?(?:e[+-]?[0-9]{1,3})?"
_SCALAR: Final = rb'(?:%b|"(?:[ !#-\[\]-~]|\\["\\bfnrt]|\\u[0-9a-f]{4})*")' % _NUMBER
_LINE: Final = re.compile(
    rb"sum [^\t]+\t[0-9]{1,20}|(?:set|is) [^\t]+\t1|field [^\t]+\t[^\t]+"
    rb"|replica [0-9a-f]{16}\t(?:[0-9]{1,19} -?[0-9]{1,19})?"
    rb"|versions [^\t]+(?:\t[0-9a-f]{16}:[0-9]{1,19}:[^\t]*)+"
    rb"|(?:max|min) [^\t]+\t(?:%b|\[%b(?:,%b)*\])" % (_SCALAR, _SCALAR, _SCALAR)
)
_NEARBY_BYTES: Final = 2_048


def split(line: bytes) -> tuple[bytes, bytes]:
    """The key and the value of a line; raises ``RemoteProtocolError`` if it is no row."""
    if _LINE.fullmatch(line) is None:
        raise RemoteProtocolError(f"{line[:80]!r} is no row of a merging value")
    key, _, value = line.partition(b"\t")
    return key, value


def parse(lines: bytes) -> Rows:
    """Read whole lines; raises as ``split`` does."""
    return dict([split(line) for line in lines.split(b"\n") if line])


def parse_whole(data: bytes) -> Rows:
    """Read the data of a znode. A node would miss rows that are out of order."""
    found = parse(data[len(HEAD) :])
    if data and data != HEAD + encode(dict(sorted(found.items()))):
        raise RemoteProtocolError("the data is no merging value, or its rows are not sorted")
    return found


def encode(rows: Rows) -> bytes:
    """The lines of these rows."""
    return b"".join([key + b"\t" + value + b"\n" for key, value in rows.items()])


def join(key: bytes, first: bytes, second: bytes) -> bytes:
    """Merge two values of one key; an empty one stands for a missing row."""
    if not first or not second:
        return first or second
    if key.startswith(SUM):
        return b"%d" % min(int(first) + int(second), SUM_MAX)
    if first == second:
        return first
    if key.startswith(VERSIONS):
        entries = sorted(read_versions(first + b"\t" + second))
        return write_versions(list({entry[0]: entry for entry in entries}.values()))
    return first if (_rank(first) > _rank(second)) == key.startswith(b"max ") else second


def covers(key: bytes, newer: bytes, older: bytes) -> bool:
    """Whether a row can have grown from ``older`` to ``newer``."""
    if not newer or key.startswith(VERSIONS):  # whose replaced entries are dropped in time
        return bool(newer)
    return int(newer) >= int(older) if key.startswith(SUM) else join(key, newer, older) == newer


def _rank(value: bytes) -> Any:
    """A total order that agrees with Python's wherever that has one."""
    found = json.loads(value)
    items = found if isinstance(found, list) else [found]
    return [(isinstance(item, str), item) for item in items], value


def read_versions(value: bytes) -> list[tuple[bytes, int, bool, bytes]]:
    """The writer, its number of the write, whether that is replaced, and what was written."""
    entries = [entry.split(b":", 2) for entry in value.split(b"\t") if entry]
    return [(entry[0], int(entry[1]), not entry[2], entry[2]) for entry in entries]


def write_versions(entries: list[tuple[bytes, int, bool, bytes]]) -> bytes:
    """The inverse of ``read_versions``."""
    return b"\t".join([b"%b:%d:%b" % (writer, number, text) for writer, number, _, text in entries])


def number_of(record: bytes) -> int:
    """The last delta in the value of a replica's row."""
    return int(record.partition(b" ")[0])


class Document:
    """Reads and changes rows in place, so that a small delta is cheap in a large value.

    Raises ``RemoteProtocolError`` where it meets data of another kind.

    Attributes:
        changes: since it was made.
        size_bytes: with those.
    """

    def __init__(self, data: bytes) -> None:
        self._data = data or HEAD
        if not self._data.startswith(HEAD) or not self._data.endswith(b"\n"):
            raise RemoteProtocolError("the data is no merging value")
        self.changes: Rows = {}
        self.size_bytes = len(self._data)
        self._found: dict[bytes, tuple[int, int, bytes]] = {}  # a line's start, end and value
        self._last = 0

    def get(self, key: bytes) -> bytes:
        """The value of a row, or nothing. It is fastest in the order of the keys."""
        if key not in self._found:
            data, head = self._data, key + b"\t"
            start = data.find(b"\n" + head, self._last, self._last + _NEARBY_BYTES) + 1
            end = start = self._last = start or self._search(key)
            if data.startswith(head, start):
                end = data.index(b"\n", start) + 1
            self._found[key] = (start, end, split(data[start : end - 1])[1] if end > start else b"")
        return self.changes.get(key, self._found[key][2])

    def put(self, key: bytes, value: bytes) -> None:
        """Set a row; an empty value removes it."""
        old = self.get(key)
        if value != old:
            self.size_bytes += len(value) - len(old) + (bool(value) - bool(old)) * (len(key) + 2)
            self.changes[key] = value

    def replicas(self) -> Rows:
        """The rows of all replicas, without the changes."""
        found = parse(self._data[self._search(REPLICA) : self._search(REPLICA + b"~")])
        return {key: value for key, value in found.items() if value and key.startswith(REPLICA)}

    def _search(self, key: bytes) -> int:
        """The start of the first line that is not below this key."""
        data, low, high = self._data, len(HEAD), len(self._data)
        while low < high:
            start = data.rfind(b"\n", 0, (low + high) // 2) + 1
            if data[start : start + len(key)] < key:
                low = data.index(b"\n", start) + 1
            else:
                high = start
        return low

    def data(self) -> bytes:
        """The data with the changes."""
        parts: list[Any] = []
        old, at = memoryview(self._data), 0
        for key in sorted(self.changes):
            start, end, _ = self._found[key]
            if start < at:
                raise RemoteProtocolError("the rows are not sorted")
            parts.append(old[at:start])
            if value := self.changes[key]:
                parts.append(key + b"\t" + value + b"\n")
            at = end
        return b"".join([*parts, old[at:]])
