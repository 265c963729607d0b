"""Snapshot scheduling, and the snapshot header.

A snapshot is the state machine's bytes behind a header with replication's own replicated state:
the log metadata (``log_state.py``) and the table of applied batches (the client sessions of
Raft §7 must travel with the snapshot, or a resent batch would be applied again).

    header = magic "QSNP", version u16, time_ms u64, table length u32, table
             version 2, from feature level 1 on: then length u16, level and date,
             and after a restore tag 1, count u8 and the gaps in the zxids (``zxid_floor.py``),
             then fields of tag u8, length u16 and value: 2, the wait u64 (``restore_wait.py``);
             3, node u32 and era u16 of removed members (``removals.py``); 4, marks (``marks.py``)

Invariant: at most one local snapshot is in progress; installing a received one aborts it.
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import chain

from quorate.consensus.entry import WITHHELD_BODY
from quorate.errors import CorruptData, InvariantBroken, RemoteProtocolError
from quorate.fast_zlib import crc32
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches

_HEADER = struct.Struct(">4sHQI")
_SPREAD = struct.Struct(">QQ")
_MAGIC = b"QSNP"
_VERSION = 1
_VERSION_WITH_LEVEL = 2
_LENGTH = struct.Struct(">H")
_TABLE_BYTES_MAX = 1 << 20


class SnapshotPolicy:
    """Decides when a snapshot is due (dissertation §5.1.2), and tracks the running one.

    It compares the log's size with the uncompressed state's, since a restart must process both.
    With a ``node_id``, each threshold gets up to 50 % jitter, so that a majority of nodes is
    unlikely to snapshot at the same time.

    A restart holds the log in memory beside the state. So before the jitter, the threshold is at
    most half of ``data_bytes_max`` (0: no cap), or of the state if that is larger.
    """

    def __init__(
        self, bytes_min: int, factor: float, node_id: int = 0, data_bytes_max: int = 0
    ) -> None:
        self._data_bytes_max = data_bytes_max
        self._bytes_min = bytes_min
        self._factor = factor
        self._node_id = node_id
        self._round = 0
        self._spread = _spread(node_id, 0)
        self._running: object | None = None
        self._size_bytes = 0  # of the running snapshot
        self._is_asked = False
        self._bytes_before = 0  # log bytes that the running snapshot covers
        self.bytes_since_last = 0
        self.last_size_bytes = 0

    @property
    def is_running(self) -> bool:
        """Whether a local snapshot is being written."""
        return self._running is not None

    def is_due(self) -> bool:
        """Whether a snapshot should begin now."""
        if self._running is not None:
            return False
        if self._is_asked:
            return True
        if self.bytes_since_last < self._bytes_min:
            return False
        return self.is_log_long

    @property
    def is_log_long(self) -> bool:
        """Whether the log since the last snapshot has reached the threshold."""
        return self.bytes_since_last >= self.threshold_bytes

    @property
    def threshold_bytes(self) -> int:
        """How much log makes a snapshot due."""
        threshold = int(self.last_size_bytes * self._factor)
        if self._data_bytes_max:
            threshold = min(threshold, max(self._data_bytes_max, self.last_size_bytes) // 2)
        threshold = max(threshold, self._bytes_min)
        if self._node_id:
            threshold += threshold * self._spread >> 17
        return threshold

    def ask(self) -> None:
        """Request a snapshot regardless of the threshold."""
        self._is_asked = True

    def begin(self, header: bytes, body: Iterator[bytes]) -> Iterator[bytes]:
        """Start a snapshot; return its chunks, header first. They raise after ``abandon``."""
        assert self._running is None
        ticket = self._running = object()
        self._round += 1
        self._spread = _spread(self._node_id, self._round)
        self._is_asked = False
        self._bytes_before, self.bytes_since_last = self.bytes_since_last, 0
        return self._chunks(ticket, header, body)

    def end(self) -> None:
        """Record that the running snapshot is durable."""
        self._running = None
        self.last_size_bytes = self._size_bytes

    def put_off(self) -> None:
        """Record that the running snapshot failed; its log bytes count towards the next."""
        self._running = None
        self.bytes_since_last += self._bytes_before

    def loading(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the chunks of a snapshot being loaded, and record its size."""
        self.bytes_since_last = 0
        self._size_bytes = 0
        for chunk in chunks:
            self._size_bytes += len(chunk)
            yield chunk
        self.last_size_bytes = self._size_bytes

    def abandon(self) -> bool:
        """Abort the running snapshot; return whether there was one."""
        was_running = self._running is not None
        self._running = None
        return was_running

    def _chunks(self, ticket: object, header: bytes, body: Iterator[bytes]) -> Iterator[bytes]:
        self._size_bytes = 0
        for chunk in chain((header,), body):
            if self._running is not ticket:
                raise InvariantBroken("an abandoned snapshot was pulled further")
            self._size_bytes += len(chunk)
            yield chunk
        if self._running is not ticket:
            raise InvariantBroken("an abandoned snapshot was pulled to its end")


def _spread(node_id: int, round_: int) -> int:
    """Deterministic jitter: sixteen bits of a checksum."""
    return crc32(_SPREAD.pack(node_id, round_)) >> 16


def encode_header(state: LogState, applied: AppliedBatches) -> bytes:
    """Encode replication's part of a snapshot."""
    table, more = applied.encode(), state.encode_with_gaps()
    version = _VERSION_WITH_LEVEL if more else _VERSION
    head = _HEADER.pack(_MAGIC, version, state.time_ms, len(table)) + table
    return head + _LENGTH.pack(len(more)) + more if more else head


def split_header(chunks: Iterable[bytes]) -> tuple[LogState, AppliedBatches, Iterator[bytes]]:
    """Read the header from chunks of any size; return its contents and the remaining chunks.

    Raises:
        CorruptData: these bytes are not a quorate snapshot.
    """
    iterator = iter(chunks)
    head = _read(iterator, b"", _HEADER.size)
    magic, version, time_ms, length = _HEADER.unpack_from(head)
    is_known = version in (_VERSION, _VERSION_WITH_LEVEL)
    if magic != _MAGIC or not is_known or length > _TABLE_BYTES_MAX:
        raise CorruptData("snapshot", 0, f"unknown header {head[: _HEADER.size]!r}")
    end = _HEADER.size + length
    head = _read(iterator, head, end)
    state, more = LogState(time_ms), b""
    if version == _VERSION_WITH_LEVEL:
        head = _read(iterator, head, end + _LENGTH.size)
        (size,) = _LENGTH.unpack_from(head, end)
        begin = end + _LENGTH.size
        head = _read(iterator, head, begin + size)
        more = head[begin : begin + size]
    try:
        applied = AppliedBatches.decode(head[_HEADER.size : end])
        state.decode(more)
    except RemoteProtocolError as error:
        raise CorruptData("snapshot", _HEADER.size, str(error)) from None
    rest = head[end + _LENGTH.size + len(more) if more else end :]
    return state, applied, _rest(rest, iterator)


def split_withheld(chunks: Iterable[bytes]) -> tuple[bool, Iterator[bytes]]:
    """Return whether this is a witness's empty snapshot, and all its chunks."""
    iterator = iter(chunks)
    head = b""
    while len(head) < len(WITHHELD_BODY):
        chunk = next(iterator, None)
        if chunk is None:
            break
        head += chunk
    return head == WITHHELD_BODY, _rest(head, iterator)


def _read(iterator: Iterator[bytes], head: bytes, size: int) -> bytes:
    while len(head) < size:
        chunk = next(iterator, None)
        if chunk is None:
            raise CorruptData("snapshot", len(head), "cut short in the header")
        head += chunk
    return head


def _rest(first: bytes, iterator: Iterator[bytes]) -> Iterator[bytes]:
    if first:
        yield first
    yield from iterator
