"""Path length limit: detects requests that would create a znode with too long a path.

A path could be as long as a request, a megabyte, and every child list and watch that contains it
would cost as much. To refuse it at apply, replicas would have to agree on the limit, so the
client's node refuses it before it enters the log.

Only requests longer than the limit are parsed, so ordinary ones cost nothing. Depth needs no limit
of its own: every level takes at least two bytes of the path.
"""

from struct import Struct
from struct import error as struct_error
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import INT, Reader
from quorate.protocol.zookeeper import OpCode
from quorate.tree.limits.work import Work
from quorate.tree.multi import CREATES, WITH_PARTS, Create, read_parts

_OPCODE_AT: Final = 8
_BODY_AT: Final = 12
_ONCE_HEAD: Final = Struct(">qqi")


def creates_long_path(frame: bytes, path_bytes_max: int, work: Work) -> bool:
    """Whether this length-prefixed request creates a path over the limit; False if malformed."""
    try:
        (opcode,) = INT.unpack_from(frame, _OPCODE_AT)
        body_at = _BODY_AT
        if opcode == OpCode.ONCE:
            _serial, _first, opcode = _ONCE_HEAD.unpack_from(frame, body_at)
            body_at += _ONCE_HEAD.size
        if opcode in CREATES or opcode == OpCode.CALL:
            (size,) = INT.unpack_from(frame, body_at)
            return bool(size > path_bytes_max)
        if opcode not in WITH_PARTS:
            return False
        parts = read_parts(Reader(frame, body_at), opcode, work)
    except struct_error, RemoteProtocolError:
        return False  # apply reports the error
    return any(isinstance(part, Create) and len(part.path) > path_bytes_max for part in parts)
