"""Exactly-once writes: a client may retry a command through any node, after any crash.

The request wraps an ordinary write (docs/exactly-once.md)::

    serial i64 | first unanswered serial i64 | opcode i32 of the write | body of the write

The first copy executes the write and stores its reply with the session; later copies only return
that reply. This is decided at apply, so a command may be in the log many times. A failed write
(BAD_VERSION, say) is stored like any other. With these errors nothing is executed or stored:

    SERIAL_SETTLED   the client has acknowledged this serial; it may have been executed earlier
    SERIAL_REUSED    this serial was used for another command
    RESULTS_FULL     too many stored replies; the client must acknowledge some first
    UNIMPLEMENTED    the wrapped request is not a write; BAD_ARGUMENTS, MARSHALLING_ERROR: malformed

``tree.py`` refuses ended and moved sessions earlier, so a command is never executed for a session
that cannot store its reply.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from struct import Struct
from typing import Final, TypeAlias

from quorate.fast_zlib import crc32
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.refused import Refused
from quorate.tree.results import AUDITED, Result, Results
from quorate.tree.sessions import Session
from quorate.tree.state import State, Transaction

_HEAD: Final = Struct(">qqi")  # serial, first unanswered serial, opcode
_HEAD_AT: Final = 12  # behind frame length, xid and opcode of the wrapping request
_INNER_AT: Final = 20  # where the frame of the wrapped write would begin, so that its body fits
_COMMAND_AT: Final = _HEAD_AT + 16
_ANSWER_AT: Final = 8  # behind frame length and xid
_REPLY_PACK: Final = Struct(">ii").pack
_REFUSAL_PACK: Final = Struct(">qi").pack  # zxid, error

Handler: TypeAlias = Callable[[State, Transaction, bytes, int, int, int, bool], bytes]
"""Applies a write; see ``requests.py`` for the arguments."""


def once_handler(handlers: Mapping[int, Handler]) -> Handler:
    """The handler of the wrapping request, given those of the writes that it may wrap."""

    def apply_once(
        state: State,
        txn: Transaction,
        frames: bytes,
        at: int,
        stop: int,
        xid: int,
        with_reply: bool,  # noqa: ARG001  the answer is kept on every node, so it is always built
    ) -> bytes:
        """``serial, first unanswered, opcode, body -> what the write answers``."""
        if stop - at < _HEAD_AT + _HEAD.size:
            raise Refused(ErrorCode.MARSHALLING_ERROR)
        serial, first_unanswered, opcode = _HEAD.unpack_from(frames, at + _HEAD_AT)
        write = handlers.get(opcode)
        if write is None:
            raise Refused(ErrorCode.UNIMPLEMENTED)
        if not 1 <= first_unanswered <= serial:
            raise Refused(ErrorCode.BAD_ARGUMENTS)
        checksum = crc32(frames[at + _COMMAND_AT : stop])
        answer = find_answer(state, txn.session, serial, first_unanswered, checksum)
        if answer is None:
            inner = (frames, at + _INNER_AT, stop, xid)
            answer = _perform(write, state, txn, inner)
            kept = AUDITED + answer if state.is_audited else answer
            assert txn.session.results is not None
            txn.session.results.keep(serial, Result(checksum, kept))
        else:
            txn.zxid = state.zxid  # a duplicate takes no zxid
        return _REPLY_PACK(4 + len(answer), xid) + answer

    return apply_once


def find_answer(
    state: State, session: Session, serial: int, first_unanswered: int, checksum: int
) -> bytes | None:
    """The stored reply to a command; None if the command is new.

    Raises:
        Refused: SERIAL_SETTLED, SERIAL_REUSED or RESULTS_FULL; nothing happened now.
    """
    results = session.results
    if results is not None and serial < results.first_unanswered:
        raise Refused(ErrorCode.SERIAL_SETTLED)
    state.touch_session(session)
    if results is None:
        results = session.results = Results()
    results.settle(first_unanswered)
    known = results.by_serial.get(serial)
    if known is None:
        if results.is_full:
            raise Refused(ErrorCode.RESULTS_FULL)
        return None
    if known.checksum != checksum:
        raise Refused(ErrorCode.SERIAL_REUSED)
    return known.answer.removeprefix(AUDITED)


def _perform(
    handler: Handler, state: State, txn: Transaction, inner: tuple[bytes, int, int, int]
) -> bytes:
    """Execute the write; return its reply, success or error, from the zxid field on."""
    frames, at, stop, xid = inner
    try:
        return handler(state, txn, frames, at, stop, xid, True)[_ANSWER_AT:]
    except Refused as refused:
        txn.zxid = state.zxid
        return _REFUSAL_PACK(state.zxid, refused.code)
