"""A sparse index from entry indexes to positions in the write-ahead log.

A mark covers the entries from its own up to the next mark's. There is one every 64 KiB and one
after each truncation, so truncated entries fall outside every mark's range and are never read back.
A log of 1 GiB has 16,000 marks, taking 2 MB.

``cuts`` is a seqlock for callers that need several reads to be consistent: it is odd while entries
are being removed, and has a new value afterwards.

Invariant: marks increase in both index and position.
"""

from bisect import bisect_right
from threading import Lock
from typing import Final, NamedTuple

from quorate.storage.record import ENTRY, RESET, TRUNCATE, Record

MARK_BYTES: Final = 64 << 10
"""Distance between marks, which bounds the bytes scanned to reach an entry."""


class Mark(NamedTuple):
    """The position of the group that holds entry ``first``."""

    first: int
    segment: int
    offset: int


class LogMarks:
    """The marks of one log. One thread writes; others may read."""

    def __init__(self) -> None:
        self.cuts = 0
        self._marks: list[Mark] = []  # sorted by index and by position
        self._is_due = True
        self._lock = Lock()

    def begin_cut(self) -> None:
        """Entries are about to be removed from the files; ``note`` ends it."""
        self.cuts += 1

    def note(self, segment: int, offset: int, records: list[Record]) -> None:
        """Index a group that was appended at this position."""
        marks = self._marks
        for kind, _, _, index, _ in records:
            if kind == ENTRY:
                if self._is_due or self._is_far(segment, offset):
                    self._is_due = False
                    with self._lock:
                        marks.append(Mark(index, segment, offset))
            elif kind in (TRUNCATE, RESET):
                self._is_due = True
                with self._lock:
                    while marks and (kind == RESET or marks[-1].first >= index):
                        marks.pop()
        self.cuts += self.cuts % 2

    def _is_far(self, segment: int, offset: int) -> bool:
        last = self._marks[-1] if self._marks else None
        return last is None or last.segment != segment or offset - last.offset >= MARK_BYTES

    def drop_before(self, segment: int) -> None:
        """Drop the marks of all segments before this one."""
        with self._lock:
            gone = sum(mark.segment < segment for mark in self._marks)
            del self._marks[:gone]

    def at(self, index: int) -> tuple[Mark, Mark | None] | None:
        """The mark to begin at, and the next one; None: the entry is in no file."""
        with self._lock:
            position = bisect_right(self._marks, index, key=lambda mark: mark.first)
            if position == 0:
                return None
            return self._marks[position - 1], next(iter(self._marks[position : position + 1]), None)
