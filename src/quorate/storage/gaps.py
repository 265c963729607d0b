"""Gap analysis of a damaged WAL: which ranges are unreadable, and the bytes that fill them.

The WAL is still readable after the damage, because each group has a sequence number and names the
CRC it continues. From a survey, this module derives which groups are missing, where, and between
which two entries; given these entries from a peer, it encodes the replacement. It does no I/O.

A peer's entries equal the lost ones by Log Matching (Raft §5.3): two logs that have an entry of the
same index and epoch, at any time, are equal up to it. A gap lies between two readable entries, so a
peer whose log has both has the lost entries between them. Its answer also confirms the entries
*before* the gap, which a truncation among the lost groups could have removed.

Where possible the original group is rebuilt byte for byte, verified by the CRC that the next group
continues. Otherwise (several groups are lost, or one that did more than append) the gap is filled
with one equivalent group whose last record, a SPLICE, gives the next group's sequence and CRC.

``find_gaps`` returns None, and ``repair.py`` takes over, if the newest term and vote may be lost,
if nothing after a gap shows where the log resumes, if a group is misplaced, and on a witness.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from quorate.consensus.entry import Entry, EntryKind, SnapshotMeta
from quorate.errors import InvariantBroken
from quorate.storage.record import (
    SEGMENT_HEADER_BYTES,
    Record,
    RecordKind,
    SegmentHeader,
    Stamp,
    encode_group,
    encode_segment_header,
    group_size,
    segment_key,
)
from quorate.storage.recovery import LogImage, LogState
from quorate.storage.survey import SegmentFound, newest_hard_state


@dataclass(frozen=True, slots=True)
class Place:
    """An entry's identity. ``epoch`` is None where it is not known, and does not matter."""

    index: int
    epoch: int | None


class EntryRange(NamedTuple):
    """A request for the entries, possibly none, strictly between two entries of one log."""

    after: Place
    before: Place

    def accepts(self, entries: Sequence[Entry]) -> bool:
        """Whether these can be the entries between the two places."""
        epoch = self.after.epoch or 0
        for index, entry in enumerate(entries, self.after.index + 1):
            if entry.index != index or entry.epoch < epoch or entry.kind == EntryKind.WITHHELD:
                return False
            epoch = entry.epoch
        last = self.after.index + len(entries)
        return last + 1 == self.before.index and epoch <= (self.before.epoch or epoch)


@dataclass(frozen=True, slots=True)
class Gap:
    """An unreadable range of a segment file.

    Attributes:
        segment: number of the file.
        begin: first invalid byte; 0: the segment's header, too.
        end: first valid byte after it; None: the file's end.
        header: what the lost segment header says; None: it is not lost.
        stamp: the log's owner.
        sequence: of the first lost group.
        chain: the CRC that it continued.
        following: sequence number of the next group.
        following_chain: the CRC that this one continues.
        removal: a record that stands for what the lost groups removed; None: nothing.
        hard_states: what the lost group may have carried.
        wanted: the entries to fetch from peers; None: none are needed.
    """

    segment: int
    begin: int
    end: int | None
    header: SegmentHeader | None
    stamp: Stamp
    sequence: int
    chain: int
    following: int
    following_chain: int
    removal: Record | None
    hard_states: tuple[bytes, ...]
    wanted: EntryRange | None

    def close(self, entries: Sequence[Entry]) -> bytes | None:
        """Encode the bytes that fill this gap; None if they do not fit."""
        head, chain = b"", self.chain
        if self.header is not None:
            head, chain = encode_segment_header(self.stamp, self.header)
        space = None if self.end is None else self.end - self.begin - len(head)
        if self.following == self.sequence:  # nothing is lost but the header
            return head if space == 0 and chain == self.following_chain else None
        records: list[Record] = [
            (RecordKind.ENTRY, entry.kind, entry.epoch, entry.index, entry.payload)
            for entry in entries
        ]
        body = self._rebuild(records, chain, space) or self._splice(records, chain, space)
        return None if body is None else head + body

    def _rebuild(self, records: Sequence[Record], chain: int, space: int | None) -> bytes | None:
        """Rebuild the single original group; None unless its CRC matches."""
        if self.removal is not None or self.following != self.sequence + 1:
            return None
        carried = [[(RecordKind.HARD_STATE, 0, 0, 0, state)] for state in self.hard_states]
        for before in ([], *carried):
            group: list[Record] = [*before, *records]
            if space is None or group_size(group) == space:
                data, after = self._encode(group, chain)
                if after == self.following_chain:
                    return data
        return None

    def _splice(self, records: Sequence[Record], chain: int, space: int | None) -> bytes | None:
        """One group with the same effect as all that are lost."""
        removal = [self.removal] if self.removal is not None else []
        splice: Record = (RecordKind.SPLICE, 0, self.following_chain, self.following, b"")
        size = group_size([*removal, *records, splice])
        filler = bytes(space - size) if space is not None and space >= size else b""
        if space is not None and size + len(filler) != space:
            return None
        return self._encode([*removal, *records, (*splice[:4], filler)], chain)[0]

    def _encode(self, records: Sequence[Record], chain: int) -> tuple[bytes, int]:
        key = segment_key(self.stamp, self.segment)
        parts, after = encode_group(list(records), key=key, sequence=self.sequence, chain=chain)
        return b"".join(parts), after


class _Part(NamedTuple):
    """A segment's header or a whole group: where it is, and what it continues."""

    segment: int
    begin: int
    end: int
    sequence: int  # of this group, or of the first one after this header
    before: int
    following: int
    chain: int
    header: SegmentHeader | None
    records: Sequence[Record]

    def continues(self, other: _Part) -> bool:
        return (self.sequence, self.before) == (other.following, other.chain)


def find_gaps(
    found: Sequence[SegmentFound], stamp: Stamp, snapshot: SnapshotMeta | None
) -> tuple[list[Gap], LogImage] | None:
    """Find the gaps in a damaged log.

    Args:
        found: all of its files.
        stamp: its owner.
        snapshot: the newest intact one.

    Returns:
        The gaps, and the log with entries of epoch 0 where some are missing. None: it cannot be
        backfilled.
    """
    parts = list(_parts(found))
    if not newest_hard_state(found)[1] or not parts or parts[0].header is None:
        return None
    if any(later.sequence < one.following for one, later in pairwise(parts)):
        return None  # a misdirected write
    breaks = [n for n in range(1, len(parts)) if not parts[n].continues(parts[n - 1])]
    if not breaks:
        return None  # it is not the log that is damaged
    first = parts[0].header
    image = LogImage(LogState(first.next_index, first.floor), first.next_index)
    gaps: list[Gap] = []
    try:
        _add(image, parts[: breaks[0]])
        for number, end in zip(breaks, [*breaks[1:], None], strict=True):
            stretch = parts[number:end]
            gap = _gap(parts[number - 1], stretch, stamp, image, snapshot)
            if gap is None:
                return None
            gaps.append(gap)
            _add(image, stretch)
    except InvariantBroken:
        return None
    is_witness = any(entry.kind == EntryKind.WITHHELD for entry in image.entries)
    return None if is_witness else (gaps, image)


def _parts(found: Sequence[SegmentFound]) -> Iterator[_Part]:
    """Headers and whole groups of the segments in use, in disk order."""
    used = [segment for segment in found if segment.header is not None or segment.groups]
    begin = len(used) - 1
    while begin > 0 and used[begin - 1].number == used[begin].number - 1:
        begin -= 1
    for segment in used[max(begin, 0) :]:
        number = segment.number
        if segment.header is not None:
            _, _, header, chain = segment.header
            first = header.first_sequence
            yield _Part(
                *(number, 0, SEGMENT_HEADER_BYTES, first, header.chain, first, chain, header, ())
            )
        for group in segment.groups:
            if group.records is not None:
                end, about = group.offset + group.length, (group.following, group.chain, None)
                place = (number, group.offset, end, group.sequence, group.before)
                yield _Part(*place, *about, group.records)


def _add(image: LogImage, parts: Sequence[_Part]) -> None:
    """Apply the parts to the image.

    Raises:
        InvariantBroken: a part is inconsistent with the preceding log.
    """
    for part in parts:
        if part.header is not None and part.header.next_index != image.state.next_index:
            raise InvariantBroken("a segment begins with another entry")
        image.add(list(part.records))


def _gap(
    last: _Part,
    stretch: Sequence[_Part],
    stamp: Stamp,
    image: LogImage,
    snapshot: SnapshotMeta | None,
) -> Gap | None:
    """Build the gap between ``last`` and ``stretch``, and advance the image past it."""
    behind = stretch[0]
    header = None
    if behind.segment == last.segment:
        begin, end = last.end, behind.begin
    elif behind.segment == last.segment + 1 and behind.header is not None:
        begin, end = last.end, None
    elif behind.segment == last.segment + 1:
        begin, end, state = 0, behind.begin, image.state
        header = SegmentHeader(
            behind.segment, last.following, state.next_index, state.floor, last.chain
        )
    else:
        return None
    records = [record for part in stretch for record in part.records]
    next_record = next((r for r in records if r[0] in (RecordKind.ENTRY, RecordKind.RESET)), None)
    if next_record is None:
        return None
    carried = [image.state.hard_state, *(r[4] for r in records if r[0] == RecordKind.HARD_STATE)]
    removal, wanted = _step_over(image, next_record, snapshot)
    return Gap(
        segment=last.segment if header is None else behind.segment,
        begin=begin,
        end=end,
        header=header,
        stamp=stamp,
        sequence=last.following,
        chain=last.chain,
        following=behind.sequence,
        following_chain=behind.before,
        removal=removal,
        hard_states=tuple(dict.fromkeys(state for state in carried[:2] if state is not None)),
        wanted=wanted,
    )


def _step_over(
    image: LogImage, next_record: Record, snapshot: SnapshotMeta | None
) -> tuple[Record | None, EntryRange | None]:
    """Advance the image to where the log resumes; return the removal record and what to fetch."""
    kind, _, epoch, index, _ = next_record
    if kind == RecordKind.RESET:
        return None, None  # no earlier entry is needed
    removal: Record | None = None
    if index < image.state.next_index:
        removal = (RecordKind.TRUNCATE, 0, 0, index, b"")
        image.add([removal])
    after = image.state.next_index - 1
    before_epoch = image.epoch_at(after) if after else 0
    if before_epoch is None and snapshot is not None and after == snapshot.index:
        before_epoch = snapshot.epoch
    if after + 1 == index and before_epoch in (epoch, None):
        return removal, None
    if snapshot is not None and index <= snapshot.index + 1:
        removal = (RecordKind.RESET, 0, 0, index - 1, b"")
        image.add([removal])
        return removal, None
    missing = range(after + 1, index)
    image.add([(RecordKind.ENTRY, EntryKind.NOOP, 0, lost, b"") for lost in missing])
    return removal, EntryRange(Place(after, before_epoch), Place(index, epoch))


def entries_between(held: Sequence[Entry], first: int, wanted: EntryRange) -> list[Entry] | None:
    """The entries between the two ends of ``wanted``; None if the log lacks any of them.

    Args:
        held: the log's entries; one of epoch 0 stands for one that is missing.
        first: index of the first.
        wanted: the requested range.
    """
    after, before = wanted.after, wanted.before
    if not first <= before.index < first + len(held):
        return None
    if held[before.index - first].epoch != before.epoch:
        return None
    if after.epoch:  # else: the requester has no earlier entry that could differ
        if after.index < first or held[after.index - first].epoch != after.epoch:
            return None
    elif after.index + 1 < first:
        return None
    entries = list(held[after.index + 1 - first : before.index - first])
    return entries if wanted.accepts(entries) and all(entry.epoch for entry in entries) else None


def describe_gaps(gaps: Sequence[Gap]) -> str:
    """Describe what is missing: ``entries 5 to 6, entry 13``."""
    parts: list[str] = []
    for gap in gaps:
        wanted = gap.wanted
        first, last = (wanted.after.index + 1, wanted.before.index - 1) if wanted else (1, 0)
        if first == last:
            parts.append(f"entry {first}")
        elif first < last:
            parts.append(f"entries {first} to {last}")
        else:
            parts.append(f"nothing but the notes of group {gap.sequence}")
    return ", ".join(parts)
