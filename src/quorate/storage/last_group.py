"""The log's last group, when it does not parse: what a cut may lose, and the marker ``doubt.q``.

A crash may have torn the group before it was acknowledged, or it was damaged afterwards. Recovery
cuts it in both cases. Unless the bytes show a tear, the node is then *in doubt* about the group's
entries (``consensus/raft/doubt.py``). It is never in doubt about term and vote: ``wal.py`` writes
a new hard state twice before it counts.

Invariant: the marker is durable before the group is overwritten, and stays until the engine reports
that the doubt is settled.
"""

from typing import Final

from quorate.consensus.entry import ANY_INDEX
from quorate.fast_zlib import crc32
from quorate.storage.disk import Disk
from quorate.storage.record import (
    GROUP_HEADER_BYTES,
    RECORD_HEADER_BYTES,
    GroupHeader,
    group_identity,
    restore_group_header,
)
from quorate.storage.whole_file import read_whole, replace_whole

DOUBT_NAME: Final = "doubt.q"


def entries_in_doubt(data: bytes, offset: int, key: int, sequence: int, chain: int | None) -> int:
    """How many acknowledged entries the group that is due at ``offset`` may have held.

    ``chain`` is the CRC that it continues; None if the file has no header.

    Returns:
        0 if it was never begun, or was torn; ``ANY_INDEX`` if nothing tells its size.
    """
    header = restore_group_header(data, offset, key, sequence)
    if header is not None:
        if _is_torn(data, offset + GROUP_HEADER_BYTES, header):
            return 0
        return max(0, header.record_count - 1)  # one record is the hard state
    found, due = data[offset : offset + GROUP_HEADER_BYTES], group_identity(key, sequence)
    is_begun = found[8:16] == due[8:] and (found[:4] == due[:4] or found[4:8] == due[4:8])
    if chain is not None:  # else: an earlier crash may have left this key here
        is_begun = is_begun or found[4:8] == due[4:8] or found[24:28] == chain.to_bytes(4, "big")
    first_record = offset + GROUP_HEADER_BYTES
    if not is_begun or not any(data[first_record : first_record + RECORD_HEADER_BYTES]):
        return 0
    return ANY_INDEX


def _is_torn(data: bytes, position: int, header: GroupHeader) -> bool:
    """Whether one of the records that begin at ``position`` was never written.

    Zeros inside a record show no tear: a client may have written them, and the record's CRC may be
    wrong because of damage elsewhere in it.
    """
    if position + header.length > len(data):
        return True
    chain = header.chain
    for _ in range(header.record_count):
        payload_at = position + RECORD_HEADER_BYTES
        if not any(data[position:payload_at]):
            return True
        stored = int.from_bytes(data[position : position + 4], "big")
        following = payload_at + int.from_bytes(data[position + 4 : position + 8], "big")
        if stored != crc32(data[position + 4 : following], chain):
            return False
        position, chain = following, stored
    return False


def load_doubt(disk: Disk) -> int:
    """The last index that a cut may have lost; 0: none. A damaged marker gives ``ANY_INDEX``."""
    data = read_whole(disk, DOUBT_NAME)
    if data is None:
        return 0
    index = int.from_bytes(data[:8], "big")
    return index if index and data == _encode(index) else ANY_INDEX


def save_doubt(disk: Disk, index: int) -> None:
    """Replace the marker; durable on return."""
    replace_whole(disk, DOUBT_NAME, "doubt.tmp", _encode(index))


def _encode(index: int) -> bytes:
    body = index.to_bytes(8, "big")
    return body + crc32(body).to_bytes(4, "big")
