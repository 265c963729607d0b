"""The records of a recording, and the buffer that collects them on the event loop.

    record    kind u8 | time_us i64 | first i64 | second i64 | length u32 | data

An input is recorded before the server gets it, so an input that raises is in the recording.

Invariant: the buffer is bounded. When it overflows, it drops everything and switches itself off.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct
from time import monotonic_ns
from typing import Final, NamedTuple
from zlib import crc32

from quorate.service.server import ServerTurn

TICK: Final = 1  # monotonic time, date
CLOCK: Final = 2  # monotonic time
CLIENT: Final = 3  # connection; bytes
PEER: Final = 4  # peer, channel; message
PERSISTED: Final = 5  # sequence
ANNOUNCE: Final = 6
END_DELAY: Final = 7  # number of the wait
CALL: Final = 8  # any other method: an image of its name and arguments
INSTALL: Final = 9  # an image of the snapshot's metadata; its chunks follow as answers
PULL: Final = 10  # the driver takes a chunk of the running snapshot
TAKE: Final = 11
OUTPUT: Final = 12  # checksum of the turn
ANSWER: Final = 13  # an image of what the server asked for, such as a random number
END: Final = 14  # applied index; an image of the state digest and the reason
FOLD: Final = 15  # monitoring asks for the digest, which brings its running sum up to date

BUFFER_BYTES_MAX: Final = 64 << 20
_CHECKED_BYTES_MAX: Final = 256  # of a message or reply; keeps large reads cheap
_HEAD: Final = Struct("<BqqqI")
_HEAD_BYTES: Final = 29
_pack: Final = _HEAD.pack


class Record(NamedTuple):
    """One record; the comment at each kind says what its fields hold."""

    kind: int
    time_us: int
    first: int
    second: int
    data: bytes


class Tape:
    """Records that are not yet written. It starts switched off."""

    def __init__(self) -> None:
        self.is_on = False
        self._parts: list[bytes] = []
        self._size_bytes = 0

    def add(self, kind: int, first: int = 0, second: int = 0, data: bytes = b"") -> None:
        """Append a record with the monotonic time."""
        if self.is_on:
            size = len(data)
            self._parts.append(_pack(kind, monotonic_ns() // 1000, first, second, size))
            if size:
                self._parts.append(data)
            self._size_bytes += _HEAD_BYTES + size
            if self._size_bytes > BUFFER_BYTES_MAX:
                self.switch_off()

    def take(self) -> bytes:
        """Remove and return the records. Call between inputs, so that each is complete."""
        parts, self._parts, self._size_bytes = self._parts, [], 0
        return b"".join(parts)

    def switch_off(self) -> None:
        """Drop the records, and ignore further ones."""
        self.is_on, self._parts, self._size_bytes = False, [], 0


def read_records(block: bytes, offset_us: int = 0) -> Iterator[Record]:
    """The records of one ``Tape.take``, with ``offset_us`` added to their times."""
    position = 0
    while position < len(block):
        kind, time_us, first, second, size = _HEAD.unpack_from(block, position)
        start = position + _HEAD_BYTES
        position = start + size
        yield Record(kind, time_us + offset_us, first, second, block[start:position])


def output_checksum(turn: ServerTurn) -> int:
    """A checksum of the receiver, the length and the beginning of each message and reply."""
    checksum: int = len(turn.persists) + 256 * len(turn.closings)
    for peer, _, data in turn.sends:
        checksum = crc32(data[:_CHECKED_BYTES_MAX], checksum + peer + len(data))
    for connection, data in turn.writes:
        checksum = crc32(data[:_CHECKED_BYTES_MAX], checksum + connection + len(data))
    return checksum
