"""Encoding of the write-ahead log: segment headers, groups and records.

Pure functions between values and bytes; docs/internals/wal-format.md draws them byte by byte. This
module opens no file and knows no policy: whether bytes that fail to parse are a torn write or
damage is decided by ``recovery.py``.

What the format must make possible:
    * one persist call is one *group*: a header that carries a sequence number and the group's
      length, then records. A group is atomic.
    * every record's CRC continues the CRC before it, through all groups and segments, so records
      cannot be swapped, repeated or left out unnoticed
    * a group's header can be recognised alone, without the chain before it, so that groups
      *after* a bad one can be found: they prove that the bad one had been acknowledged
    * recycled files are full of older groups. A segment's ``key`` (from directory id and segment
      number) is part of each group header, so an old group never looks like a new one; and as no
      client knows the key, no payload can pretend to be a group.
"""

import struct
from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

import quorate.fast_zlib

crc32: Final = quorate.fast_zlib.crc32

VERSION: Final = 1

SEGMENT_MAGIC: Final = b"QUORAWAL"
GROUP_MAGIC: Final = b"QGRP"

_SEGMENT: Final = struct.Struct(">8sI16s16sQQQQQI4x")
_GROUP: Final = struct.Struct(">4sIQIII")
_BODY: Final = struct.Struct(">IBBxxQQ")
_CRC: Final = struct.Struct(">I")
_U64: Final = struct.Struct(">Q")
_pack_group: Final = _GROUP.pack
_pack_body: Final = _BODY.pack

SEGMENT_HEADER_BYTES: Final = _SEGMENT.size + _CRC.size
GROUP_HEADER_BYTES: Final = _GROUP.size + _CRC.size
RECORD_HEADER_BYTES: Final = _CRC.size + _BODY.size
assert (SEGMENT_HEADER_BYTES, GROUP_HEADER_BYTES, RECORD_HEADER_BYTES) == (96, 32, 28)

GROUP_BYTES_MAX: Final = (1 << 32) - 1

_NEAR_BYTES: Final = 1 << 20
"""How far a header with a damaged key is searched for. That search is slow."""


class RecordKind(IntEnum):
    """The type of a WAL record."""

    ENTRY = 1  # an entry of the replicated log
    HARD_STATE = 2  # the engine's private state, replaced as a whole
    TRUNCATE = 3  # entries at and after ``index`` are gone
    COMPACT = 4  # entries up to ``index`` may be discarded: a snapshot covers them
    RESET = 5  # the log is empty and continues after the snapshot at ``index``
    SPLICE = 6  # lost groups were here: the next one is ``index`` and continues the CRC ``epoch``


# Every write compares with these, which is slow with an enum member.
ENTRY: Final = int(RecordKind.ENTRY)
HARD_STATE: Final = int(RecordKind.HARD_STATE)
TRUNCATE: Final = int(RecordKind.TRUNCATE)
RESET: Final = int(RecordKind.RESET)

Record: TypeAlias = tuple[int, int, int, int, bytes]
"""``(kind, entry kind, epoch, index, payload)``; a plain tuple because there are many."""


class Stamp(NamedTuple):
    """The owner of a write-ahead log, stored in every segment header."""

    cluster_id: bytes
    directory_id: bytes
    node_id: int


class SegmentHeader(NamedTuple):
    """The state of the log just before a segment's first group, so that reading may begin here."""

    number: int
    first_sequence: int  # of the segment's first group
    next_index: int  # index that the next entry must have
    floor: int  # entries up to here may be discarded
    chain: int  # CRC at the end of the previous segment


class Group(NamedTuple):
    """A group that parsed: its records, where it ends, and what the next one continues."""

    records: list[Record]
    end: int
    chain: int
    following: int  # sequence number of the next group


def segment_key(stamp: Stamp, number: int) -> int:
    """The 32 bits that tell this segment's groups from everything else."""
    return crc32(_U64.pack(number), crc32(stamp.directory_id))


def encode_segment_header(stamp: Stamp, header: SegmentHeader) -> tuple[bytes, int]:
    """Return the header's bytes and the CRC that the first group continues."""
    body = _SEGMENT.pack(
        SEGMENT_MAGIC,
        VERSION,
        stamp.cluster_id,
        stamp.directory_id,
        stamp.node_id,
        header.number,
        header.first_sequence,
        header.next_index,
        header.floor,
        header.chain,
    )
    chain = crc32(body)
    return body + _CRC.pack(chain), chain


class DecodedHeader(NamedTuple):
    """A segment header whose CRC is right."""

    version: int
    stamp: Stamp
    header: SegmentHeader
    chain: int  # the CRC that the first group continues


def decode_segment_header(data: bytes) -> DecodedHeader | None:
    """Parse a header; None if it is invalid (zeros, torn, damaged)."""
    if len(data) < SEGMENT_HEADER_BYTES or not data.startswith(SEGMENT_MAGIC):
        return None
    (crc,) = _CRC.unpack_from(data, _SEGMENT.size)
    if crc != crc32(data[: _SEGMENT.size]):
        return None
    _, version, cluster, directory, node, *rest = _SEGMENT.unpack_from(data)
    return DecodedHeader(version, Stamp(cluster, directory, node), SegmentHeader(*rest), crc)


def group_size(records: list[Record]) -> int:
    """Size of the encoded group in bytes."""
    payloads = sum(len(record[4]) for record in records)
    return GROUP_HEADER_BYTES + RECORD_HEADER_BYTES * len(records) + payloads


def encode_group(
    records: list[Record], *, key: int, sequence: int, chain: int
) -> tuple[list[bytes], int]:
    """Return the chunks of a group, to be joined once, and the CRC that the next one continues."""
    length = group_size(records) - GROUP_HEADER_BYTES
    assert length <= GROUP_BYTES_MAX
    header = _pack_group(GROUP_MAGIC, key, sequence, length, len(records), chain)
    chain = crc32(header)
    parts = [header, chain.to_bytes(4, "big")]
    for kind, entry_kind, epoch, index, payload in records:
        body = _pack_body(len(payload), kind, entry_kind, epoch, index)
        chain = crc32(payload, crc32(body, chain))
        parts += (chain.to_bytes(4, "big"), body, payload)
    return parts, chain


class GroupHeader(NamedTuple):
    """A group header whose CRC and key are right."""

    sequence: int
    length: int  # bytes of records that follow
    record_count: int
    before: int  # the chain's CRC before this group
    chain: int  # its own CRC, which the first record continues


def decode_group_header(data: bytes, offset: int, key: int) -> GroupHeader | None:
    """Recognise a group header of the segment with this key; needs nothing before it."""
    if offset + GROUP_HEADER_BYTES > len(data):
        return None
    magic, found, sequence, length, count, before = _GROUP.unpack_from(data, offset)
    if magic != GROUP_MAGIC or found != key:
        return None
    (crc,) = _CRC.unpack_from(data, offset + _GROUP.size)
    if crc != crc32(data[offset : offset + _GROUP.size]):
        return None
    return GroupHeader(sequence, length, count, before, crc)


def decode_group(data: bytes, offset: int, *, key: int, sequence: int, chain: int) -> Group | None:
    """Parse the group with this sequence number at ``offset``; None unless all of it is valid."""
    header = decode_group_header(data, offset, key)
    if header is None or header.sequence != sequence or header.before != chain:
        return None
    position = offset + GROUP_HEADER_BYTES
    end = position + header.length
    if end > len(data):
        return None
    chain = header.chain
    records: list[Record] = []
    for _ in range(header.record_count):
        start = position + RECORD_HEADER_BYTES
        if start > end:
            return None
        length, kind, entry_kind, epoch, index = _BODY.unpack_from(data, position + _CRC.size)
        if start + length > end:
            return None
        payload = data[start : start + length]
        expected = crc32(payload, crc32(data[position + _CRC.size : start], chain))
        (chain,) = _CRC.unpack_from(data, position)
        if chain != expected:
            return None
        records.append((kind, entry_kind, epoch, index, payload))
        position = start + length
    if position != end:
        return None
    following = sequence + 1
    if records and records[-1][0] == RecordKind.SPLICE:
        _, _, chain, following, _ = records[-1]
    return Group(records, end, chain, following)


def group_identity(key: int, sequence: int) -> bytes:
    """The first half of a group's header: magic, key and sequence number."""
    return GROUP_MAGIC + _CRC.pack(key) + _U64.pack(sequence)


def restore_group_header(data: bytes, offset: int, key: int, sequence: int) -> GroupHeader | None:
    """Recognise this group's header by its CRC, even if its first half is damaged."""
    identity = group_identity(key, sequence)
    rest = data[offset + len(identity) : offset + GROUP_HEADER_BYTES]
    return decode_group_header(identity + rest, 0, key)


def find_later_group(data: bytes, offset: int, *, key: int, sequence: int) -> int:
    """Offset of any group header at or after ``offset`` with a higher sequence; -1 if none.

    The header of the very next group also counts if one of its halves is damaged.
    """
    identity = group_identity(key, sequence + 1)
    tag, number = identity[:8], identity[8:]
    # Damage to the number of the group that is due must not make it look like the next one.
    is_due_here = restore_group_header(data, offset, key, sequence) is not None
    position = data.find(tag, offset + is_due_here)
    while position >= 0:
        header = decode_group_header(data, position, key)
        header = header or restore_group_header(data, position, key, sequence + 1)
        if (header is not None and header.sequence > sequence) or (
            data[position : position + len(identity)] == identity
        ):
            return position
        position = data.find(tag, position + 1)
    due = decode_group_header(data, offset, key)
    end = offset + _NEAR_BYTES + (due.length if due is not None else 0)
    position = data.find(number, offset + len(tag), end)
    while position >= 0:
        if restore_group_header(data, position - len(tag), key, sequence + 1) is not None:
            return position - len(tag)
        position = data.find(number, position + 1, end)
    return -1
