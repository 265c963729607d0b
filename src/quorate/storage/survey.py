"""WAL survey: list every recognisable group, including those after damage.

``recovery.py`` stops at the first error; this module scans every file to its end, read-only. Repair
uses it to find the newest term and vote, and inspection to report damage.

It rests on the group headers: each can be recognised without what is before it, and carries the
CRC that its first record continues (docs/internals/wal-format.md).

Invariant: a group is reported at most once for each place where its header is.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk, read_around_holes
from quorate.storage.record import (
    GROUP_HEADER_BYTES,
    GROUP_MAGIC,
    SEGMENT_HEADER_BYTES,
    DecodedHeader,
    Record,
    RecordKind,
    Stamp,
    decode_group,
    decode_group_header,
    decode_segment_header,
    find_later_group,
    segment_key,
)
from quorate.storage.recovery import segment_name, segment_numbers


class GroupFound(NamedTuple):
    """A group with a valid header. ``records`` is None if its body is invalid."""

    segment: int
    offset: int
    sequence: int
    length: int  # of the whole group in bytes, as its header says
    record_count: int
    records: list[Record] | None
    before: int  # the CRC that it continues
    chain: int  # the CRC that the next group continues; means nothing without records
    following: int  # sequence number of the next group


class SegmentFound(NamedTuple):
    """One file of the log. ``header`` is None when it has none of its own.

    ``hole_end`` is the end of the last unreadable range; 0: all can be read. ``checksum`` is the
    CRC of the file as it was read, with zeros for unreadable ranges. ``begun`` is the sequence
    number of a group whose header is damaged, as is the one before; 0: there is none.
    """

    number: int
    size: int
    header: DecodedHeader | None
    groups: list[GroupFound]
    hole_end: int = 0
    checksum: int = 0
    begun: int = 0


def survey_log(disk: Disk, stamp: Stamp) -> list[SegmentFound]:
    """Scan all segment files in order.

    Raises:
        DiskFailed: an error other than unreadable bytes.
    """
    return [_survey(disk, stamp, number) for number in segment_numbers(disk)]


def _survey(disk: Disk, stamp: Stamp, number: int) -> SegmentFound:
    file = disk.open(segment_name(number))
    data, holes = read_around_holes(file)
    file.close()
    decoded = decode_segment_header(data[:SEGMENT_HEADER_BYTES])
    if decoded is not None and (decoded.stamp != stamp or decoded.header.number != number):
        decoded = None  # a recycled file that still carries its old header
    hole_end = holes[-1][1] if holes else 0
    groups = list(_groups(data, stamp, number))
    begun = 0
    if groups or decoded is not None:
        end, due = SEGMENT_HEADER_BYTES, decoded.header.first_sequence if decoded else 0
        for group in groups:
            if group.following > due:
                end, due = group.offset + group.length, group.following
        if find_later_group(data, end, key=segment_key(stamp, number), sequence=due) >= 0:
            begun = due + 1
    return SegmentFound(number, len(data), decoded, groups, hole_end, crc32(data), begun)


def _groups(data: bytes, stamp: Stamp, number: int) -> Iterator[GroupFound]:
    key = segment_key(stamp, number)
    tag = GROUP_MAGIC + key.to_bytes(4, "big")
    at = data.find(tag)
    while at >= 0:
        after = at + 1
        header = decode_group_header(data, at, key)
        if header is not None:
            whole = decode_group(data, at, key=key, sequence=header.sequence, chain=header.before)
            size, count = GROUP_HEADER_BYTES + header.length, header.record_count
            records, chain, following = None, 0, header.sequence + 1
            if whole is not None:
                records, after, chain, following = whole
            yield GroupFound(
                number, at, header.sequence, size, count, records, header.before, chain, following
            )
        at = data.find(tag, after)


def newest_hard_state(segments: Sequence[SegmentFound]) -> tuple[bytes | None, bool]:
    """The newest hard state that can be read, and whether there was certainly none after it.

    Every group holds the hard state, so the newest group is enough.
    """
    groups = sorted(
        (group for segment in segments for group in segment.groups),
        key=lambda group: group.sequence,
    )
    starts = (found.header.header.first_sequence for found in segments if found.header is not None)
    begun = (found.begun for found in segments)
    newest = max((*starts, *begun, *(group.sequence for group in groups)), default=0)
    hard_state, readable = None, 0
    for group in groups:
        if group.records is None:
            continue
        readable = group.sequence
        for kind, _, _, _, payload in group.records:
            if kind == RecordKind.HARD_STATE:
                hard_state = payload
    is_known = 0 < readable == newest
    return hard_state, is_known and not _may_hide_newer(segments, newest)


def _may_hide_newer(segments: Sequence[SegmentFound], newest: int) -> bool:
    """Whether an unreadable range may hide a group after sequence number ``newest``."""
    at = max(
        (
            (group.segment, group.offset)
            for found in segments
            for group in found.groups
            if group.sequence == newest
        ),
        default=(0, 0),
    )
    return any(found.hole_end and (found.number, found.hole_end) > at for found in segments)
