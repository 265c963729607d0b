"""Framing of a client connection: splits bytes into frames; consecutive writes stay together.

Sans-IO: no socket, no clock, no session. Finds frame boundaries, checks lengths and classifies
frames by opcode, without parsing their bodies. A chunk is the unit of work:
neighbouring writes stay one slice of the bytes the client sent, which goes unchanged to the
leader, into the log and to apply. Cost: 0.25 µs a frame, a tuple per run of writes or per read.

Invariants:
    * the length of a frame is checked before any of it is kept, so a connection never holds more
      than one frame of ``frame_bytes_max`` plus one chunk
    * frames come in the order of the bytes; frames before a bad one are still delivered
    * after ``BROKEN``, ``WORD`` or ``CLOSE`` nothing more is delivered
"""

from collections.abc import Callable
from enum import IntEnum
from struct import Struct
from typing import Final, TypeAlias

from quorate.protocol.four_letter import WORDS
from quorate.protocol.handshake import CONNECT_BYTES_MAX, CONNECT_BYTES_MIN
from quorate.protocol.integers import header_at
from quorate.protocol.unfinished import Unfinished
from quorate.protocol.zookeeper import FRAME_SIZE_MAX, READS, REQUEST_HEADER, WRITES, OpCode

_LENGTH: Final = Struct(">i")
_HTTP: Final = frozenset({b"GET ", b"POST", b"HEAD", b"PUT ", b"OPTI", b"DELE", b"PRI "})
"""First bytes of HTTP requests. As a frame length, each would mean over a gigabyte."""

_HEAD_BYTES: Final = REQUEST_HEADER.size
_FRAME_BYTES_MIN: Final = 8


class FrameKind(IntEnum):
    """How the service must handle a frame.

    ``WRITES`` holds one frame or more; all frames keep their length prefix.
    """

    WORD = 0  # four letters; answered and closed
    CONNECT = 1  # the handshake, without its length prefix
    WRITES = 2  # goes through the log
    CLOSE = 3  # closeSession: goes through the log, and nothing follows it
    READ = 4  # answered from the local tree
    PING = 5
    SYNC = 6
    RECONFIG = 12  # changes the members: answered when that is done
    AUTH = 7  # auth and sasl
    WATCH = 8  # sets or removes watches: answered here, but not by the tree
    UNKNOWN = 9  # an unimplemented opcode
    BROKEN = 10  # a protocol error; the bytes are the error message
    REFUSED = 11  # a write rejected before the log
    DENIED = 13  # needs authentication first; set by the service, never here
    NEGOTIATE = 14  # from quorate's own client
    NO_SPACE = 15  # a write over the cap on data; set by the service, never here
    UNDECIDED = 16  # writes that may be over that cap, and wait; likewise
    RELAY = 17  # deltas of a merging value, for a node without a quorum


FrameList: TypeAlias = list[tuple[FrameKind, bytes]]
"""Frames with their kinds; a run of writes is one item."""

_WATCH_REQUESTS: Final = (
    OpCode.SET_WATCHES,
    OpCode.SET_WATCHES2,
    OpCode.ADD_WATCH,
    OpCode.CHECK_WATCHES,
    OpCode.REMOVE_WATCHES,
)
_KINDS: Final[dict[int, FrameKind]] = {
    **dict.fromkeys(map(int, sorted(WRITES)), FrameKind.WRITES),
    **dict.fromkeys(map(int, sorted(READS)), FrameKind.READ),
    **dict.fromkeys(map(int, _WATCH_REQUESTS), FrameKind.WATCH),
    int(OpCode.CLOSE_SESSION): FrameKind.CLOSE,
    int(OpCode.SYNC): FrameKind.SYNC,
    int(OpCode.RECONFIG): FrameKind.RECONFIG,
    int(OpCode.PING): FrameKind.PING,
    int(OpCode.AUTH): FrameKind.AUTH,
    int(OpCode.SASL): FrameKind.AUTH,
    int(OpCode.NEGOTIATE): FrameKind.NEGOTIATE,
    int(OpCode.RELAY): FrameKind.RELAY,
    int(OpCode.CHECK): FrameKind.BROKEN,  # only inside a multi; ZooKeeper 3.8 hangs up
}


class ClientConnection:
    """Splits one client's bytes into frames.

    Args:
        frame_bytes_max: longest frame accepted, without its length prefix.
        number: of the connection, for ``unfinished``.
        unfinished: accounts for the incomplete frames of all connections.
        short_bytes_max: longer writes are passed to ``is_refused`` first.
        is_refused: whether to reject a write before the log.
    """

    __slots__ = (
        "_connected",
        "_ended",
        "_held",
        "_is_refused",
        "_needed_bytes",
        "_number",
        "_short_bytes_max",
        "_unfinished",
        "frame_bytes_max",
    )

    def __init__(
        self,
        frame_bytes_max: int = FRAME_SIZE_MAX,
        number: int = 0,
        unfinished: Unfinished | None = None,
        short_bytes_max: int = FRAME_SIZE_MAX,
        is_refused: Callable[[bytes], bool] = lambda _frame: False,
    ) -> None:
        assert frame_bytes_max >= CONNECT_BYTES_MIN
        self.frame_bytes_max = frame_bytes_max
        self._number = number
        self._short_bytes_max = min(short_bytes_max, frame_bytes_max)
        self._is_refused = is_refused
        self._unfinished = unfinished or Unfinished()
        self._connected = False
        self._ended = False
        self._held = bytearray()  # an incomplete frame
        self._needed_bytes = 4

    def receive(self, chunk: bytes) -> FrameList:
        """Consume untrusted bytes; return the frames that they complete."""
        if self._held:
            self._held += chunk
            self._unfinished.grow(len(chunk))
            if len(self._held) < self._needed_bytes:
                return []
            chunk = bytes(self._held)
            self.drop()
        if self._ended:
            return []
        frames: FrameList = []
        position = 0
        if not self._connected:
            position = self._connect(chunk, frames)
            if not self._connected:
                return frames
        self._split(chunk, position, frames)
        return frames

    def position(self) -> tuple[bool, bytes]:
        """Whether the handshake has come, and the part of a frame that the next chunk continues."""
        return self._connected, bytes(self._held)

    def drop(self) -> None:
        """Discard the incomplete frame, if any."""
        if self._held:
            self._unfinished.end(self._number, len(self._held))
            self._held.clear()

    # ---- before the handshake ------------------------------------------------------------------

    def _connect(self, chunk: bytes, frames: FrameList) -> int:
        """Read a four-letter word or the handshake; return the position after it."""
        if len(chunk) < 4:
            self._hold(chunk, 0, 4)
            return 0
        word = chunk[:4]
        if word in WORDS:
            self._end(frames, FrameKind.WORD, word)
            return 0
        (length,) = _LENGTH.unpack_from(chunk)
        if word in _HTTP:
            self._break(frames, "it speaks HTTP, which is for the admin address")
            return 0
        if not CONNECT_BYTES_MIN <= length <= min(CONNECT_BYTES_MAX, self.frame_bytes_max):
            self._break(frames, f"it opened with a frame of {length} bytes; a handshake has 44-45")
            return 0
        stop: int = 4 + length
        if stop > len(chunk):
            self._hold(chunk, 0, stop)
            return 0
        self._connected = True
        frames.append((FrameKind.CONNECT, chunk[4:stop]))
        return stop

    # ---- after the handshake -------------------------------------------------------------------

    def _split(self, data: bytes, position: int, frames: FrameList) -> None:
        """The hot loop: classify the frames of ``data`` from ``position`` on."""
        end = len(data)
        limit = self._short_bytes_max
        # Locals: an enum member lookup takes as long as unpacking the frame's header.
        writes, reads = FrameKind.WRITES, FrameKind.READ
        run = -1  # where the present run of writes begins
        while position + _HEAD_BYTES <= end:
            length, _xid, opcode = header_at(data, position)
            stop = position + 4 + length
            if _FRAME_BYTES_MIN <= length <= limit and stop <= end:
                kind = _KINDS.get(opcode)
            elif stop > end or not self._is_allowed(length):
                break
            else:
                kind = self._kind_of_long(opcode, data[position:stop])
            if kind is writes:
                if run < 0:
                    run = position
            else:
                if run >= 0:
                    frames.append((writes, data[run:position]))
                    run = -1
                if kind is reads:
                    frames.append((reads, data[position:stop]))
                elif self._split_rare(kind, opcode, data[position:stop], frames):
                    return
            position = stop
        if run >= 0:
            frames.append((FrameKind.WRITES, data[run:position]))
        if position < end:
            self._hold_rest(data, position, frames)

    def _is_allowed(self, length: int) -> bool:
        return _FRAME_BYTES_MIN <= length <= self.frame_bytes_max

    def _kind_of_long(self, opcode: int, frame: bytes) -> FrameKind | None:
        kind = _KINDS.get(opcode)
        return FrameKind.REFUSED if kind is FrameKind.WRITES and self._is_refused(frame) else kind

    def _split_rare(
        self, kind: FrameKind | None, opcode: int, frame: bytes, frames: FrameList
    ) -> bool:
        """Add a frame that is neither write nor read; return whether it was the last."""
        if kind is FrameKind.BROKEN:
            self._break(frames, f"opcode {opcode} outside a multi")
            return True
        frames.append((FrameKind.UNKNOWN if kind is None else kind, frame))
        if kind is FrameKind.CLOSE:
            self._end(frames)
        return self._ended

    def _hold_rest(self, data: bytes, position: int, frames: FrameList) -> None:
        """Buffer an incomplete frame, validating its length first if that has arrived."""
        if len(data) - position < 4:
            self._hold(data, position, 4)
            return
        (length,) = _LENGTH.unpack_from(data, position)
        if not self._is_allowed(length):
            self._break(
                frames, f"a frame of {length} bytes; 8 to {self.frame_bytes_max} are allowed"
            )
            return
        self._hold(data, position, 4 + length)

    def _hold(self, data: bytes, position: int, needed_bytes: int) -> None:
        assert not self._held
        assert len(data) - position < needed_bytes
        self._held += data[position:] if position else data
        if self._held:
            self._unfinished.begin(self._number, len(self._held))
        self._needed_bytes = needed_bytes

    def _break(self, frames: FrameList, reason: str) -> None:
        self._end(frames, FrameKind.BROKEN, reason.encode())

    def _end(self, frames: FrameList, kind: FrameKind | None = None, data: bytes = b"") -> None:
        self._ended = True
        assert not self._held
        if kind is not None:
            frames.append((kind, data))
