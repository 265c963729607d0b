"""The client side of ZooKeeper's wire protocol: encodes requests and decodes replies.

The mirror of what ``tree/`` parses and builds. Clients, tests and benchmarks use it; no server
does, because frames are never re-encoded. Paths are bytes; ACLs are given as they go over the wire.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.zookeeper import (
    ANY_VERSION,
    MULTI_END,
    MULTI_HEADER,
    REQUEST_HEADER,
    STAT,
    OpCode,
    Stat,
    decode_stat,
    encode_request,
)


def encode_acl(*entries: tuple[int, str, str]) -> bytes:
    """An ACL on the wire, from ``(permissions, scheme, id)``."""
    parts = [INT.pack(len(entries))]
    for permissions, scheme, id_ in entries:
        parts += (
            INT.pack(permissions),
            encode_buffer(scheme.encode()),
            encode_buffer(id_.encode()),
        )
    return b"".join(parts)


OPEN_ACL_WIRE: Final = encode_acl((31, "world", "anyone"))
"""Everybody may do everything."""


class Part(NamedTuple):
    """A request without its xid: sent alone by ``frame``, or as a part by ``multi``."""

    opcode: int
    body: bytes

    def frame(self, xid: int) -> bytes:
        """The request as a whole frame."""
        return encode_request(xid, self.opcode, self.body)


def create(
    path: bytes,
    data: bytes | None = b"",
    flags: int = 0,
    acl: bytes = OPEN_ACL_WIRE,
    *,
    opcode: int = OpCode.CREATE,
    ttl_ms: int | None = None,
) -> Part:
    """Any of the create requests; ``ttl_ms`` makes it a createTTL."""
    body = encode_buffer(path) + encode_buffer(data) + acl + INT.pack(flags)
    if ttl_ms is None:
        return Part(opcode, body)
    return Part(OpCode.CREATE_TTL, body + LONG.pack(ttl_ms))


def delete(path: bytes, version: int = ANY_VERSION) -> Part:
    return Part(OpCode.DELETE, encode_buffer(path) + INT.pack(version))


def set_data(path: bytes, data: bytes | None, version: int = ANY_VERSION) -> Part:
    return Part(OpCode.SET_DATA, encode_buffer(path) + encode_buffer(data) + INT.pack(version))


def set_acl(path: bytes, acl: bytes, version: int = ANY_VERSION) -> Part:
    """``setACL``; ``version`` is the expected ``aversion``."""
    return Part(OpCode.SET_ACL, encode_buffer(path) + acl + INT.pack(version))


def check(path: bytes, version: int) -> Part:
    """``check``: only as a part of a multi."""
    return Part(OpCode.CHECK, encode_buffer(path) + INT.pack(version))


def get(opcode: int, path: bytes, *, watch: bool = False) -> Part:
    """A read of one path; getACL and the counting reads have no watch flag and ignore it."""
    return Part(opcode, encode_buffer(path) + (b"\1" if watch else b"\0"))


def multi(parts: Iterable[tuple[int, bytes]], opcode: int = OpCode.MULTI) -> Part:
    """``multi``, or ``multiRead``."""
    framed = [MULTI_HEADER.pack(inner, False, -1) + body for inner, body in parts]
    return Part(opcode, b"".join(framed) + MULTI_END)


ORDERED_SERIALS: Final = 1 << 48
"""A client that numbers from above this asks that no write overtake one that was put off."""

PATIENT_SERIALS: Final = 1 << 49
"""From above this, it also asks that a write which waits for caches be put off, and not parked."""

ONCE_HEADER: Final = Struct(">iiiqqi")
"""The request header, then the arguments of ``once``: serial, first unanswered, inner opcode."""

HEADS_BYTES_MAX: Final = 28
"""Maximum header bytes in a request frame, including those of ``once``."""


def once(part: Part, serial: int, first_unanswered: int) -> Part:
    """Wrap a write so that it is executed exactly once and is safe to retry.

    Args:
        part: the write; the same whenever this serial is used.
        serial: its number within the session, from 1.
        first_unanswered: the lowest serial without an answer yet, this one at most.

    See docs/reference/exactly-once.md.
    """
    head = ONCE_HEADER.pack(0, 0, 0, serial, first_unanswered, part.opcode)
    return Part(OpCode.ONCE, head[REQUEST_HEADER.size :] + part.body)


def auth(scheme: str, secret: bytes) -> Part:
    """``auth``: claim an identity for the connection. Its xid is ``Xid.AUTH``."""
    head = INT.pack(0) + encode_buffer(scheme.encode())
    return Part(OpCode.AUTH, head + encode_buffer(secret))


CLOSE_SESSION: Final = Part(OpCode.CLOSE_SESSION, b"")


class Reply(NamedTuple):
    """A decoded reply frame."""

    xid: int
    zxid: int
    error: int
    body: bytes

    def stat(self) -> Stat:
        """The Stat at the end of the body, where every reply that has one keeps it."""
        return decode_stat(self.body, max(len(self.body) - STAT.size, 0))

    def path(self) -> bytes:
        """The path that a create made."""
        return Reader(self.body).string()

    def data(self) -> bytes | None:
        """The data that a getData found."""
        return Reader(self.body).buffer()

    def names(self) -> list[bytes]:
        """The names that a getChildren found."""
        return Reader(self.body).strings()

    def results(self) -> list[tuple[int, int, bytes | Stat | None]]:
        """The result of each part of a multi: type (-1: error), error, and path or Stat."""
        reader = Reader(self.body)
        results: list[tuple[int, int, bytes | Stat | None]] = []
        while True:
            opcode, is_end, error = reader.int32(), reader.boolean(), reader.int32()
            if is_end:
                return results
            value: bytes | Stat | None = None
            if opcode == -1:
                error = reader.int32()
            elif opcode in {OpCode.CREATE, OpCode.CREATE2}:
                value = reader.string()
            if opcode in {OpCode.SET_DATA, OpCode.CREATE2, OpCode.SET_ACL}:
                stat = decode_stat(self.body, reader.at)
                reader.at += STAT.size
                value = stat if value is None else value
            results.append((opcode, error, value))


def decode_reply(frame: bytes) -> Reply:
    """Decode a whole reply frame.

    Raises:
        RemoteProtocolError: the frame is malformed; whether the request happened is unknown.
    """
    reader = Reader(frame)
    size = reader.int32()
    if size != len(frame) - 4:
        raise RemoteProtocolError(f"a reply declares {size} bytes but has {len(frame) - 4}")
    return Reply(reader.int32(), reader.int64(), reader.int32(), frame[reader.at :])
