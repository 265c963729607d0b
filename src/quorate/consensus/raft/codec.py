"""Wire encoding of Raft's messages, in the formats of ``common/codec.py``.

Invariants:
    * ``decode(encode(m)) == m``
    * ``decode`` of anything else raises RemoteProtocolError
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final

from quorate.consensus.common.codec import (
    APPEND,
    DECODERS,
    ENCODERS,
    decode_append,
    encode_append,
    fixed_decoder,
    fixed_encoder,
)
from quorate.consensus.raft.messages import (
    Append,
    AppendReply,
    RaftMessage,
    RemovalNotice,
    VoteReply,
    VoteRequest,
)
from quorate.errors import RemoteProtocolError

_APPEND_REPLY: Final = 4
_REPLY: Final = struct.Struct(">BQQ")  # kind, term, match index
_REPLY_BYTES: Final = _REPLY.size

_FIXED: Final[tuple[tuple[int, type[Any], str, tuple[str, ...]], ...]] = (
    (1, VoteRequest, "QQQ??", ("term", "last_index", "last_term", "is_pre_vote", "is_forced")),
    (2, VoteReply, "QQ??", ("term", "request_term", "is_pre_vote", "is_granted")),
    (14, RemovalNotice, "QQ", ("term", "index")),
)
_ENCODERS: Final[dict[type[Any], Callable[[Any], bytes]]] = {
    **ENCODERS,
    **{cls: fixed_encoder(kind, layout, fields) for kind, cls, layout, fields in _FIXED},
}
_DECODERS: Final[dict[int, Callable[[bytes], RaftMessage]]] = {
    **DECODERS,
    **{kind: fixed_decoder(cls, layout) for kind, cls, layout, _ in _FIXED},
}


def _decode_reply(data: bytes) -> AppendReply:
    if len(data) != _REPLY_BYTES:
        raise RemoteProtocolError(f"AppendReply has {len(data)} bytes, expected {_REPLY_BYTES}")
    fields: tuple[int, int, int] = _REPLY.unpack(data)
    return AppendReply(fields[1], fields[2])


def encode(message: RaftMessage) -> bytes:
    """Turn a message into bytes."""
    if isinstance(message, AppendReply):  # the two messages of every write skip the tables
        return _REPLY.pack(_APPEND_REPLY, message.term, message.match_index)
    if isinstance(message, Append):
        return encode_append(message)
    return _ENCODERS[type(message)](message)


def decode(data: bytes) -> RaftMessage:
    """Turn bytes into a message.

    Raises:
        RemoteProtocolError: the bytes are not a valid message; nothing happened.
    """
    if not data:
        raise RemoteProtocolError("an empty message")
    if data[0] == APPEND:
        return decode_append(data)
    if data[0] == _APPEND_REPLY:
        return _decode_reply(data)
    decoder = _DECODERS.get(data[0])
    if decoder is None:
        raise RemoteProtocolError(f"unknown kind of message {data[0]}")
    return decoder(data)
