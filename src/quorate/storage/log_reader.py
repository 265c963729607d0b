"""Reading entries from the write-ahead log of a running node.

Lagging or damaged peers need entries that are no longer in memory; segments hold them until they
are recycled. Reads run in chunks, concurrently with the writer; ``marks.py`` gives the offsets.

Invariants:
    * what is returned is the log as it is now, from the first entry on without a gap, or nothing
    * a segment recycled during the read yields nothing, because its key has changed
    * nothing is written, and nothing is kept in memory
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress

from quorate.consensus.entry import Entry, EntryKind
from quorate.errors import DiskFailed, Unreadable
from quorate.storage.disk import Disk, File
from quorate.storage.marks import LogMarks, Mark
from quorate.storage.record import (
    GROUP_HEADER_BYTES,
    HARD_STATE,
    SEGMENT_HEADER_BYTES,
    Group,
    Record,
    RecordKind,
    Stamp,
    decode_group,
    decode_group_header,
    segment_key,
)
from quorate.storage.recovery import segment_name, segment_numbers


def read_entries(
    disk: Disk, stamp: Stamp, marks: LogMarks, first: int, last: int, bytes_max: int
) -> list[Entry]:
    """Read entries ``first .. last``, as many as fit, and at least one.

    Returns:
        A contiguous prefix of the range; empty when ``first`` is in no file any more.
    """
    entries: list[Entry] = []
    size = 0
    while first <= last and (found := marks.at(first)) is not None:
        begin, end = found
        before = first
        for entry in _entries_from(disk, stamp, begin, end):
            if first <= entry.index <= last:
                size += len(entry.payload)
                if entry.index != first or (entries and size > bytes_max):
                    return entries
                entries.append(entry)
                first += 1
        if first == before:  # gone while it was read, or not there yet
            break
    return entries


def first_hard_state(disk: Disk, stamp: Stamp) -> bytes | None:
    """An early hard state of the newest segment that has one; safe beside a running node."""
    for number in reversed(segment_numbers(disk)):
        found = _hard_state_in(disk, stamp, number)
        if found is not None:
            return found
    return None


def first_batch(file: File, key: int, offset: int) -> Entry | None:
    """The first batch of a segment from the group at ``offset`` on; 0: from its first group."""
    for group in read_groups(file, key, offset or SEGMENT_HEADER_BYTES):
        for entry in _live_entries(group.records, 0, None):
            if entry.kind == EntryKind.BATCH:
                return entry
    return None


def _hard_state_in(disk: Disk, stamp: Stamp, number: int) -> bytes | None:
    try:
        file = disk.open(segment_name(number))
    except DiskFailed:
        return None  # the segment was recycled
    found: bytes | None = None
    with closing(file), suppress(Unreadable):
        for group in read_groups(file, segment_key(stamp, number), SEGMENT_HEADER_BYTES):
            states = [record[4] for record in group.records if record[0] == HARD_STATE]
            if states:
                found = states[0]
                break
    return found


def _entries_from(disk: Disk, stamp: Stamp, begin: Mark, end: Mark | None) -> Iterator[Entry]:
    """The readable entries from mark ``begin`` up to mark ``end``."""
    try:
        file = disk.open(segment_name(begin.segment))
    except DiskFailed:
        return  # the segment was recycled
    key, stop = segment_key(stamp, begin.segment), None
    if end is not None and end.segment == begin.segment:
        stop = end.offset
    try:
        for group in read_groups(file, key, begin.offset, stop):
            yield from _live_entries(group.records, begin.first, None if end is None else end.first)
    except Unreadable:
        return  # the scrubber or the next start reports it
    finally:
        file.close()


def read_groups(file: File, key: int, offset: int, stop: int | None = None) -> Iterator[Group]:
    """The groups from ``offset`` up to ``stop`` or the first invalid one; ``end`` is a size."""
    expected: tuple[int, int] | None = None
    while expected is None or stop is None or offset < stop:
        header = decode_group_header(file.read(offset, GROUP_HEADER_BYTES), 0, key)
        if header is None:
            return
        sequence, chain = expected or (header.sequence, header.before)
        data = file.read(offset, GROUP_HEADER_BYTES + header.length)
        group = decode_group(data, 0, key=key, sequence=sequence, chain=chain)
        if group is None:
            return
        yield group
        offset, expected = offset + group.end, (group.following, group.chain)


def _live_entries(records: Sequence[Record], first: int, end: int | None) -> list[Entry]:
    """A group's entries from ``first`` on and before ``end``, without those that it removed."""
    entries: list[Entry] = []
    for kind, entry_kind, epoch, index, payload in records:
        if kind in (RecordKind.TRUNCATE, RecordKind.RESET):
            is_cut = kind == RecordKind.TRUNCATE
            entries = [entry for entry in entries if is_cut and entry.index < index]
        elif kind == RecordKind.ENTRY and index >= first and (end is None or index < end):
            entries.append(Entry(index, epoch, entry_kind, payload))
    return entries
