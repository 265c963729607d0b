"""The log archive: the folder ``archive`` keeps segments that the log no longer needs.

    wal-N.q             a segment, unchanged
    wal-N.from-OFFSET   empty; that segment has a reset in the group at OFFSET

The archive's segments and then the log's, by number, read like one long log. Entries are missing
wherever a number is missing or a ``RESET`` record stands. The empty files only spare the node a
search for such records; readers do not need them.

The log's thread only renames and counts. ``tidy`` does the slow work on another.

Invariants:
    * no failure here reaches the caller: it costs history, and shows in ``Coverage.problem``
    * every archived segment has a lower number than those of the log
    * nothing is added beside a segment of another data directory, and no such file is removed
"""

import re
from contextlib import closing, suppress
from threading import Lock
from typing import Final, NamedTuple

from quorate.consensus.entry import Entry
from quorate.errors import DiskFailed
from quorate.storage.disk import Disk, Folder
from quorate.storage.log_reader import first_batch
from quorate.storage.record import SEGMENT_HEADER_BYTES, Stamp, decode_segment_header, segment_key
from quorate.storage.recovery import SegmentUse, segment_name
from quorate.storage.settings import StorageSettings

ARCHIVE_NAME: Final = "archive"

LIST_EVERY: Final = 20
"""Every so many calls, ``tidy`` looks for what other programs did to the folder."""

_NAME: Final = re.compile(r"wal-([0-9]{16})\.(?:q|from-([1-9][0-9]{0,14}))")


class Coverage(NamedTuple):
    """What an archive holds."""

    size_bytes: int
    first: Entry | None  # the oldest batch from which archive and log have no gap
    problem: str  # empty: none


class Archive:
    """The archive of an open data directory. Safe to use from several threads.

    Attributes:
        is_witness: set by the driver; a witness's log has no data worth keeping.
        coverage: as of the last ``tidy``.
    """

    def __init__(self, disk: Disk, stamp: Stamp, settings: StorageSettings) -> None:
        self._disk = disk
        self._folder = disk.folder(ARCHIVE_NAME)
        self._stamp = stamp
        self._bytes_max = settings.archive_bytes
        # Ample, so that writers seldom have to make room, and other nodes on the disk have some.
        self._free_bytes_min = 2 * (settings.reserve_bytes + settings.segment_bytes)
        self._lock = Lock()  # held during slow operations; ``take`` does without it
        self._sizes: dict[int, int] = {}  # by segment number
        self._resets: dict[int, int] = {}  # offsets, likewise
        self._is_listed = False
        self._is_synced = True
        self._tidies = 0
        self._foreign = self._not_taken = self._not_dropped = ""  # problems
        self._taken_bytes = 0  # by all calls of ``take``, which alone changes this
        self._listed_bytes = 0  # its value at the last listing
        self._spare_offset: int | None = 0  # from it to ``spare_bytes``; None: nothing can be freed
        self.is_witness = False
        self.coverage = Coverage(0, None, "")

    @property
    def is_on(self) -> bool:
        """Whether it takes segments. If not, it keeps the old ones until their space is needed."""
        return self._bytes_max > 0 and not self.is_witness

    @property
    def spare_bytes(self) -> int:
        """How much ``make_room`` can free, with the segments taken since the last ``tidy``."""
        offset = self._spare_offset
        return 0 if offset is None else offset + self._taken_bytes

    def take(self, segment: SegmentUse) -> bool:
        """Move a segment here from the log; if False, the file is where it was."""
        if not self.is_on or self._foreign:
            return False
        try:
            if segment.reset_offset:
                self._folder.touch(_reset_name(segment.number, segment.reset_offset))
            self._disk.move(segment_name(segment.number), ARCHIVE_NAME)
        except DiskFailed as error:
            self._not_taken = str(error)
            return False
        self._not_taken = ""
        with suppress(DiskFailed):  # another thread may have dropped it
            self._taken_bytes += self._folder.size(segment_name(segment.number))
        self._is_listed = self._is_synced = False
        return True

    def number_after_gap(self) -> int:
        """The first segment number for a log that does not continue the archive."""
        with self._lock:
            self._list()
            return max(self._sizes) + 2 if self._sizes else 1

    def drop_from(self, first: int) -> None:
        """Remove the segments from this number on, durably."""
        with self._lock:
            self._list()
            for number in sorted({*self._sizes, *self._resets}):
                if number >= first:
                    self._drop(number)
            self._sync()

    def make_room(self, wanted_bytes: int) -> None:
        """Drop the oldest segments, if there are any, so that this much is free."""
        with self._lock:
            self._list()
            self._drop_oldest(self._lack(wanted_bytes))
            self._sync()

    def tidy(self, log: list[SegmentUse]) -> None:
        """Keep the bounds and renew ``coverage``, given the log's segments. Call it often."""
        with self._lock:
            is_due = not self._is_listed or self._tidies % LIST_EVERY == 0
            self._tidies += 1
            if is_due:
                self._is_listed = False
                self._list()
            excess = sum(self._sizes.values()) - self._bytes_max if self._bytes_max else 0
            self._drop_oldest(max(excess, self._lack(self._free_bytes_min)))
            self._sync()
            size, first = sum(self._sizes.values()), self.coverage.first
            if is_due or first is None or size != self.coverage.size_bytes:
                first = self._first_batch(log) if self.is_on else None
            problem = self._foreign or self._not_taken or self._not_dropped
            self.coverage = Coverage(size, first, problem)

    # ---- details, under the lock ---------------------------------------------------------------

    def _list(self) -> None:
        if self._is_listed:
            return
        self._is_listed = True  # first, because ``take`` may clear it meanwhile
        self._listed_bytes = self._taken_bytes
        sizes: dict[int, int] = {}
        resets: dict[int, int] = {}
        problem = ""
        try:
            for name in self._folder.names():
                match = _NAME.fullmatch(name)
                if match is None:
                    continue
                number = int(match[1])
                if match[2]:
                    resets[number] = max(int(match[2]), resets.get(number, 0))
                elif number in self._sizes:
                    sizes[number] = self._sizes[number]
                elif self._is_foreign(name):
                    problem = f"{ARCHIVE_NAME}/{name} is of another data directory; move it away"
                else:
                    sizes[number] = self._folder.size(name)
        except DiskFailed as error:  # perhaps for a moment, so this is no reason for a gap
            self._is_listed, self._not_dropped, self._spare_offset = False, str(error), None
            return
        self._sizes, self._resets, self._foreign = sizes, resets, problem

    def _is_foreign(self, name: str) -> bool:
        """A damaged segment counts as ours, so that it is dropped in its turn."""
        try:
            with closing(self._folder.open(name)) as file:
                data = file.read(0, SEGMENT_HEADER_BYTES)
        except DiskFailed:
            return False
        header = decode_segment_header(data)
        return header is not None and header.stamp != self._stamp

    def _lack(self, wanted_bytes: int) -> int:
        try:
            return wanted_bytes - self._disk.free_bytes()
        except DiskFailed:
            return 0

    def _drop_oldest(self, size_bytes: int) -> None:
        """Free space is not measured in between: some file systems show it seconds later."""
        if size_bytes > 0:
            for number in sorted(self._sizes):
                size_bytes -= self._drop(number)
                if size_bytes <= 0:
                    break
        elif self._is_listed:
            self._not_dropped = ""
        offset = sum(self._sizes.values()) - self._listed_bytes
        self._spare_offset = None if self._not_dropped else offset

    def _drop(self, number: int) -> int:
        """Remove a segment; returns the bytes that this frees."""
        try:
            if number in self._sizes:
                self._folder.remove(segment_name(number))
            if number in self._resets:
                self._folder.remove(_reset_name(number, self._resets.pop(number)))
        except DiskFailed as error:
            self._not_dropped = str(error)
            return 0
        self._not_dropped, self._is_synced = "", False
        return self._sizes.pop(number, 0)

    def _sync(self) -> None:
        if not self._is_synced:
            self._is_synced = True
            with suppress(DiskFailed):  # at worst, a crash leaves a gap
                self._folder.sync()

    def _first_batch(self, log: list[SegmentUse]) -> Entry | None:
        offsets = {number: self._resets.get(number, 0) for number in self._sizes}
        offsets.update({segment.number: segment.reset_offset for segment in log})
        first = last = log[-1].number
        while not offsets[first] and first - 1 in offsets:
            first -= 1
        for number in range(first, last + 1):
            name = segment_name(number)
            with suppress(DiskFailed):
                file = self._folder.open(name) if number in self._sizes else self._disk.open(name)
                with closing(file):
                    found = first_batch(file, segment_key(self._stamp, number), offsets[number])
                if found is not None:
                    return found
        return None


def open_archive(disk: Disk, stamp: Stamp, settings: StorageSettings) -> Archive | None:
    """The archive, after it has made room for a start; None if none is wanted or left over."""
    if not settings.archive_bytes and ARCHIVE_NAME not in disk.names():
        return None
    archive = Archive(disk, stamp, settings)
    archive.make_room(settings.reserve_bytes + settings.segment_bytes)
    return archive


def archived_names(folder: Folder) -> list[str]:
    """The files of an archive, without those of other programs; may raise ``DiskFailed``."""
    return [name for name in folder.names() if _NAME.fullmatch(name)]


def free_bytes_for(wanted_bytes: int, disk: Disk, archive: Archive | None) -> int:
    """The free space, after the archive has given way to a write that wants this much.

    Raises:
        DiskFailed: free space could not be measured.
    """
    free = disk.free_bytes()
    if free >= wanted_bytes or archive is None:
        return free
    archive.make_room(wanted_bytes)
    return disk.free_bytes()


def _reset_name(number: int, offset: int) -> str:
    return f"wal-{number:016d}.from-{offset}"
