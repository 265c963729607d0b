"""Scrubbing: verify closed WAL segments while peers can still repair any damage.

Bit rot is found only by reading; without scrubbing it would accumulate on several disks between
restarts. So every closed segment and the newest snapshot are read periodically. Cost: one read of
each file per pass, in chunks; the caller pauses between them.

The scrubber runs concurrently with the writer, without a lock. Damage reported for a segment that
was recycled meanwhile must be ignored.

Invariants:
    * nothing is written
    * the active segment is skipped, because it is still growing
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from quorate.errors import CorruptData, DiskFailed, OutOfResources
from quorate.storage.disk import Disk
from quorate.storage.record import (
    GROUP_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    Stamp,
    decode_group,
    decode_group_header,
    decode_segment_header,
    segment_key,
)
from quorate.storage.recovery import segment_name

CHUNK_BYTES = 256 << 10


def scrub_segment(
    disk: Disk, stamp: Stamp, number: int, first_after: int
) -> Iterator[CorruptData | None]:
    """Verify a closed segment; yield None after each good chunk, or the damage found.

    Args:
        disk: the directory.
        stamp: its owner.
        number: of the segment.
        first_after: sequence number of the first group of the next segment.

    Raises:
        DiskFailed: it cannot be read, or is not there any more.
    """
    name = segment_name(number)
    file = disk.open(name)
    try:
        decoded = decode_segment_header(file.read(0, SEGMENT_HEADER_BYTES))
        if decoded is None or decoded.stamp != stamp or decoded.header.number != number:
            yield CorruptData(name, 0, "the segment's header is wrong")
            return
        key, offset, chain = segment_key(stamp, number), SEGMENT_HEADER_BYTES, decoded.chain
        since_pause = 0
        sequence = decoded.header.first_sequence
        while sequence < first_after:
            head = file.read(offset, GROUP_HEADER_BYTES)
            header = decode_group_header(head, 0, key)
            size = GROUP_HEADER_BYTES + (header.length if header is not None else 0)
            data = file.read(offset, size)
            group = decode_group(data, 0, key=key, sequence=sequence, chain=chain)
            if group is None:
                yield CorruptData(name, offset, f"group {sequence} is wrong")
                return
            offset, chain, sequence = offset + size, group.chain, group.following
            since_pause += size
            if since_pause >= CHUNK_BYTES:
                since_pause = 0
                yield None
    finally:
        file.close()


def scrub_log(disk: Disk, stamp: Stamp, numbers: Sequence[int]) -> Iterator[CorruptData | None]:
    """Read all segments but the last of these, which must be consecutive.

    Raises:
        OutOfResources: files cannot be opened or read now; that is not damage.
    """
    for number, following in pairwise(numbers):
        try:
            after = disk.open(segment_name(following))
            try:
                decoded = decode_segment_header(after.read(0, SEGMENT_HEADER_BYTES))
            finally:
                after.close()
            if decoded is None or decoded.header.number != following:
                yield CorruptData(segment_name(following), 0, "the segment's header is wrong")
                continue
            yield from scrub_segment(disk, stamp, number, decoded.header.first_sequence)
        except OutOfResources:
            raise
        except DiskFailed as error:
            yield CorruptData(segment_name(number), 0, str(error))
