"""The requests of ``protocol/cache_marks.py``. Being idempotent, they are resent like reads."""

from typing import Final, NamedTuple

from quorate.client.core.requests import Request, decode_znode
from quorate.client.values import Znode
from quorate.protocol.cache_marks import DROP, NOTE_BYTES_MAX, RECALL, STEP, TAKE, TAKEN
from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.zookeeper import ErrorCode, OpCode

_MARK: Final = int(OpCode.MARK)


class Taken(NamedTuple):
    """The answer to a request for a mark.

    Attributes:
        lease_ms: how long the mark lasts; 0: there is none.
        version: the znode's mzxid and aversion.
        is_read: ``znode`` is what a linearizable read would return.
    """

    lease_ms: int
    version: tuple[int, int]
    is_read: bool
    znode: Znode | None


def _part(wire_path: bytes, step: int, token: int = 0, note: bytes = b"") -> tuple[int, bytes]:
    return _MARK, encode_buffer(wire_path) + STEP.pack(step, token) + note


def _taken(frame: bytes, at: int) -> Taken:
    lease_ms, mzxid, aversion, is_read = TAKEN.unpack_from(frame, at)
    at += TAKEN.size
    znode = decode_znode(frame, at) if at < len(frame) else None
    return Taken(lease_ms, (mzxid, aversion), is_read, znode)


def _blocker(frame: bytes, at: int) -> bytes | None:
    return Reader(frame, at + 1).string() if frame[at] else None


def take(wire_path: bytes, path: str, token: int, note: bytes) -> Request[Taken]:
    """Mark a znode, or renew the mark."""
    return Request("cache", path, _part(wire_path, TAKE, token, note[:NOTE_BYTES_MAX]), _taken)


def drop(wire_path: bytes, token: int) -> Request[None]:
    """End a mark."""
    return Request("cache", "", _part(wire_path, DROP, token), lambda _frame, _at: None)


def recall(wire_path: bytes, path: str) -> Request[bytes | None]:
    """Recall the copies of a znode. The result is the note of one that is left; None if none is."""
    request = Request("cache", path, _part(wire_path, RECALL), _blocker)
    request.values_of_errors = {int(ErrorCode.UNIMPLEMENTED): None}  # then there are no marks
    return request
