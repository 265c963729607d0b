"""The files of a recording: numbered segments, of which the oldest are deleted.

    0000000007.checkpoint    the server's state when segment 7 began
    0000000007.inputs        a JSON header, then the records since

    file     block*
    block    length u32 | crc32 u32 | monotonic time_us i64 | data

Nothing is synced. A reader ignores a last block that is cut short, and reports other damage.

Invariants:
    * the files never exceed the size; a quarter of it is reserved for the next checkpoint
    * the newest complete checkpoint and the inputs after it are never deleted
"""

import errno
import fcntl
import json
import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from struct import Struct
from typing import BinaryIO, NamedTuple, get_type_hints

from quorate.errors import BadInput, SettingsError
from quorate.fast_zlib import crc32
from quorate.recording.image import PACKAGES

FORMAT = 1
_SEGMENTS_MAX = 256
_BLOCK = Struct("<IIq")
BLOCK_HEAD_BYTES = _BLOCK.size
_NAME = re.compile(r"([0-9]{10})\.(checkpoint|inputs|unfinished)")


class Header(NamedTuple):
    """Describes a segment.

    Attributes:
        code: the ``code_checksum`` of the node.
        offset_us: turns the monotonic times of the process into time since 1970.
        began_us: since 1970.
        continues: no input is missing between the previous segment and this one.
    """

    format: int
    release: str
    code: int
    cluster_id: str
    node_id: int
    incarnation: int
    offset_us: int
    began_us: int
    continues: bool


@cache
def code_checksum() -> int:
    """Identifies the sources of the pure server."""
    checksum, root = 0, Path(__file__).parents[1]
    for package in PACKAGES:
        for file in sorted((root / package).rglob("*.py")):
            checksum = crc32(file.read_bytes(), checksum)
    return checksum


def write_block(file: BinaryIO, data: bytes, time_us: int = 0) -> None:
    """Append ``BLOCK_HEAD_BYTES`` and the data."""
    file.write(_BLOCK.pack(len(data), crc32(data), time_us))
    file.write(data)
    file.flush()


def create(path: Path) -> BinaryIO:
    """Create a file that only its owner can read."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")


class Ring:
    """Writes segments; used by one thread at a time.

    Raises:
        SettingsError: the directory cannot be used.
    """

    def __init__(self, directory: Path, size_bytes: int) -> None:
        self.directory = directory
        self.checkpoint_bytes_max = size_bytes // 4
        self._capacity_bytes = size_bytes - self.checkpoint_bytes_max
        self._sizes: dict[int, int] = {}
        self._file: BinaryIO | None = None
        self._continues = False
        self._lock = -1
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not os.access(directory, os.W_OK):
                raise OSError(errno.EACCES, os.strerror(errno.EACCES))
            self._lock = os.open(directory, os.O_RDONLY)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            for file in sorted(directory.iterdir()):
                if found := _NAME.fullmatch(file.name):
                    number = int(found[1])
                    self._sizes[number] = self._sizes.get(number, 0) + file.stat().st_size
            self.newest = max(self._sizes, default=0)
            self._needed = self.newest + 1
            self._make_space(0)
        except OSError as error:
            self.close()
            is_used = isinstance(error, BlockingIOError)
            raise SettingsError(
                f"--record {directory}: {'another node uses it' if is_used else error.strerror}; "
                "give each node a writable directory of its own"
            ) from None

    def path(self, number: int, suffix: str) -> Path:
        """A file of a segment."""
        return self.directory / f"{number:010}.{suffix}"

    def begin(self, number: int, header: Header) -> None:
        """Start the inputs of a new segment."""
        self.newest, self._sizes[number], self._continues = number, 0, header.continues
        previous, self._file = self._file, None
        if previous is not None:
            previous.close()
        self._file = create(self.path(number, "inputs"))
        data = json.dumps(header._asdict()).encode()
        self._write(data, header.began_us - header.offset_us, spare_bytes=0)

    def append(self, records: bytes, time_us: int) -> None:
        """Append records to the newest segment.

        Raises:
            OSError: they cannot be written, or do not fit.
        """
        self._write(records, time_us, spare_bytes=4096)  # for the next header

    def _write(self, data: bytes, time_us: int, spare_bytes: int) -> None:
        assert self._file is not None
        # The newest segment must also fit alone, with a checkpoint that may still be unfinished.
        limit_bytes = self._capacity_bytes - self.checkpoint_bytes_max
        size_bytes = BLOCK_HEAD_BYTES + len(data) + spare_bytes
        if self._file.tell() + size_bytes > limit_bytes or not self._make_space(size_bytes):
            raise OSError("the inputs since the last checkpoint do not fit; raise --record-size")
        self._sizes[self.newest] += BLOCK_HEAD_BYTES + len(data)
        write_block(self._file, data, time_us)

    def add_checkpoint(self) -> int:
        """Account for the newest segment's finished checkpoint; return its size."""
        size_bytes = self.path(self.newest, "checkpoint").stat().st_size
        self._sizes[self.newest] += size_bytes
        self._needed = self.newest
        self._make_space(0)
        return size_bytes

    def drop_checkpoint(self) -> None:
        """Remove the newest segment, whose checkpoint failed, unless it continues another."""
        self.path(self.newest, "unfinished").unlink(missing_ok=True)
        if not self._continues:
            self.path(self.newest, "inputs").unlink(missing_ok=True)
            del self._sizes[self.newest]

    def _make_space(self, size_bytes: int) -> bool:
        sizes, free_bytes = self._sizes, self._capacity_bytes - size_bytes
        if sum(size for number, size in sizes.items() if number >= self._needed) > free_bytes:
            return False
        for number in [number for number in sizes if number < self._needed]:
            if sum(sizes.values()) <= free_bytes and len(sizes) <= _SEGMENTS_MAX:
                break
            for suffix in ("checkpoint", "unfinished", "inputs"):
                self.path(number, suffix).unlink(missing_ok=True)
            del sizes[number]
        return True

    def close(self) -> None:
        """Release the directory."""
        if self._lock >= 0:
            os.close(self._lock)
        if self._file is not None:
            self._file.close()


class Segment(NamedTuple):
    """A segment to read; ``checkpoint`` is None if the node did not finish it."""

    number: int
    header: Header
    inputs: Path
    checkpoint: Path | None

    def ended_us(self) -> int:
        """When its last block was written, since 1970."""
        with self.inputs.open("rb") as file:
            return max(time_us for _, _, time_us in _heads(file)) + self.header.offset_us


def _heads(file: BinaryIO) -> Iterator[tuple[int, int, int]]:
    position, end = 0, os.fstat(file.fileno()).st_size
    while position + _BLOCK.size <= end:
        file.seek(position)
        size, checksum, time_us = _BLOCK.unpack(file.read(_BLOCK.size))
        position += _BLOCK.size + size
        if position <= end:
            yield size, checksum, time_us


def read_blocks(path: Path) -> Iterator[bytes]:
    """The complete blocks of a file.

    Raises:
        BadInput: a block is damaged.
    """
    with path.open("rb") as file:
        for size, checksum, _ in _heads(file):
            data = file.read(size)
            if crc32(data) != checksum:
                reason = f"the block at byte {file.tell() - size - _BLOCK.size} is damaged"
                raise BadInput(str(path), 0, f"{reason}; remove this file to replay the rest")
            yield data


def read_segments(directory: Path) -> list[Segment]:
    """The segments in a directory, oldest first.

    Raises:
        BadInput: a header is damaged, or has another format.
    """
    segments = []
    for file in sorted(directory.iterdir()):
        found = _NAME.fullmatch(file.name)
        if found and found[2] == "inputs" and (text := next(read_blocks(file), b"")):
            checkpoint = file.with_suffix(".checkpoint")
            finished = checkpoint if checkpoint.exists() else None
            segments.append(Segment(int(found[1]), _header(file, text), file, finished))
    return segments


def _header(file: Path, text: bytes) -> Header:
    try:
        header = Header(**json.loads(text))
        if header.format == FORMAT and all(
            map(isinstance, header, get_type_hints(Header).values())
        ):
            return header
    except ValueError, TypeError:
        pass  # reported below
    raise BadInput(str(file), 0, "unknown format; replay it with the release that recorded it")
