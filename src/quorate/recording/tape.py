"""The records of a recording, and the buffer that collects them on the event loop.

    block    count i64 | head of each record | data of each record
    head     (256 * length + kind) i64 | time_us i64 | first i64 | second i64

Heads are packed all at once, which is several times cheaper than one by one. A time of 0 repeats
the previous one: the clock is not read for clients' bytes and for checksums.

An input is recorded before the server gets it, so an input that raises is in the recording.

Invariant: the buffer is bounded. When it overflows, it drops everything and switches itself off.
"""

from collections.abc import Iterator
from struct import Struct, pack
from time import monotonic_ns
from typing import Final, NamedTuple

from quorate.fast_zlib import crc32
from quorate.service.server import ServerTurn

TICK: Final = 1  # monotonic time, date
CLOCK: Final = 2  # monotonic time
CLIENT: Final = 3  # connection; bytes
PEER: Final = 4  # peer, channel; message
PERSISTED: Final = 5  # sequence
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
_CHECKED_BYTES_MAX: Final = 128  # of a message or reply; keeps large reads cheap
_HEAD: Final = Struct("<qqqq")
_HEAD_BYTES: Final = 32
_COUNT_BYTES: Final = 8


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
        self._heads: list[int] = []
        self._parts: list[bytes] = []
        self._size_bytes = 0

    def add(self, kind: int, first: int = 0, second: int = 0, data: bytes = b"") -> None:
        """Append a record."""
        if self.is_on:
            heads, size = self._heads, len(data)
            time_us = 0 if kind in (CLIENT, OUTPUT) and heads else monotonic_ns() // 1000
            heads.append(256 * size + kind)
            heads.append(time_us)
            heads.append(first)
            heads.append(second)
            if size:
                self._parts.append(data)
            self._size_bytes += _HEAD_BYTES + size
            if self._size_bytes > BUFFER_BYTES_MAX:
                self.switch_off()

    def take(self) -> bytes:
        """Remove the records and return their block. Call between inputs, not during one."""
        heads, parts = self._heads, self._parts
        if heads:
            parts.insert(0, pack(f"<q{len(heads)}q", len(heads) // 4, *heads))
        self._heads, self._parts, self._size_bytes = [], [], 0
        return b"".join(parts)

    def switch_off(self) -> None:
        """Drop the records, and ignore further ones."""
        self.is_on, self._heads, self._parts, self._size_bytes = False, [], [], 0


def read_records(block: bytes, offset_us: int = 0) -> Iterator[Record]:
    """The records of a block, with ``offset_us`` added to their monotonic times."""
    position = _COUNT_BYTES + _HEAD_BYTES * int.from_bytes(block[:_COUNT_BYTES], "little")
    now_us = 0
    for both, time_us, first, second in _HEAD.iter_unpack(block[_COUNT_BYTES:position]):
        start, position, now_us = position, position + both // 256, time_us or now_us
        yield Record(both % 256, now_us + offset_us, first, second, block[start:position])


def output_checksum(turn: ServerTurn) -> int:
    """A checksum of the receiver, the length and the beginning of each message and reply."""
    checksum = len(turn.persists) + 256 * len(turn.closings)
    beginnings: list[bytes] = []
    for peer, _, data in turn.sends:
        checksum = (31 * checksum + 257 * peer + len(data)) & 0xFFFFFFFF
        beginnings.append(data if len(data) <= _CHECKED_BYTES_MAX else data[:_CHECKED_BYTES_MAX])
    for connection, data in turn.writes:
        checksum = (31 * checksum + 257 * connection + len(data)) & 0xFFFFFFFF
        beginnings.append(data if len(data) <= _CHECKED_BYTES_MAX else data[:_CHECKED_BYTES_MAX])
    return crc32(b"".join(beginnings), checksum) if beginnings else checksum
