"""Exactly-once writes: a client may retry a command through any node, after any crash.

The request wraps an ordinary write (docs/reference/exactly-once.md)::

    serial i64 | first unanswered serial i64 | opcode i32 of the write | body of the write

The first copy executes the write and stores its reply with the session; later copies only return
that reply. This is decided at apply, so a command may be in the log many times. A failed write
(BAD_VERSION, say) is stored like any other. With these errors nothing is executed or stored:

    SERIAL_SETTLED   the client has acknowledged this serial; it may have been executed earlier
    SERIAL_REUSED    this serial was used for another command
    RESULTS_FULL     too many stored replies, or an earlier write was put off; acknowledge first
    UNIMPLEMENTED    the wrapped request is not a write; BAD_ARGUMENTS, MARSHALLING_ERROR: malformed

Serials above ``ORDERED_SERIALS`` keep their order when a write is put off. No reply is stored for
it, and a write is not executed while the one before it is neither stored nor acknowledged. Above
``PATIENT_SERIALS``, a write that must wait for caches is put off too, with CACHED: parked, it would
hold up the requests with which its client renews leases and drops copies.

A node that finds a write over the cap on data logs it with the opcode ``OVER_CAP``, and the
command's checksum for a body. That stores QUOTA_EXCEEDED, unless a reply is stored already.

``tree/tree.py`` refuses ended and moved sessions earlier, so a command is never executed for a
session that cannot store its reply.
"""

from collections.abc import Callable, Mapping
from struct import Struct
from typing import Final, TypeAlias

from quorate.fast_zlib import crc32
from quorate.protocol.integers import header_at
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import ORDERED_SERIALS, PATIENT_SERIALS
from quorate.replication.old_levels import LEVEL_WITH_GROUPS, LEVEL_WITH_ORDER, LEVEL_WITH_REFUSALS
from quorate.tree.caches.marks import Cached
from quorate.tree.refused import Refused
from quorate.tree.sessions.results import AUDITED, Result, Results
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction

OVER_CAP: Final = 0x71750005

_HEAD: Final = Struct(">qqi")  # serial, first unanswered serial, opcode
_HEAD_AT: Final = 12  # behind frame length, xid and opcode of the wrapping request
_INNER_AT: Final = 20  # where the frame of the wrapped write would begin, so that its body fits
_COMMAND_AT: Final = _HEAD_AT + 16
_ANSWER_AT: Final = 8  # behind frame length and xid
_REPLY_PACK: Final = Struct(">ii").pack
_REFUSAL_PACK: Final = Struct(">qi").pack  # zxid, error
_OVER_CAP_FRAME: Final = Struct(">iiiqqiI")  # a request header, ``_HEAD``, a checksum

Handler: TypeAlias = Callable[[State, Transaction, bytes, int, int, int, bool], bytes]
"""Applies a write; see ``tree/requests.py`` for the arguments."""


def once_handler(handlers: Mapping[int, Handler], of_level_2: Mapping[int, Handler]) -> Handler:
    """The handler of the wrapping request, given those of the writes that it may wrap.

    Below level 2 it stores nothing for those ``of_level_2``, as releases without them do.
    """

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
        if write is None and state.level >= LEVEL_WITH_GROUPS:
            write = of_level_2.get(opcode)
        if write is None:
            is_over_cap = opcode == OVER_CAP and stop - at == _OVER_CAP_FRAME.size
            if not is_over_cap or state.level < LEVEL_WITH_REFUSALS:
                raise Refused(ErrorCode.UNIMPLEMENTED)
            write, checksum = _refuse_over_cap, int.from_bytes(frames[stop - 4 : stop])
        else:
            checksum = crc32(frames[at + _COMMAND_AT : stop])
        if not 1 <= first_unanswered <= serial:
            raise Refused(ErrorCode.BAD_ARGUMENTS)
        answer = find_answer(state, txn.session, serial, first_unanswered, checksum)
        if answer is None:
            results = txn.session.results
            assert results is not None
            is_ordered = serial > ORDERED_SERIALS and state.level >= LEVEL_WITH_ORDER
            is_pipelined = is_ordered and serial > results.first_unanswered
            if is_pipelined and serial - 1 not in results.by_serial:
                refuse_behind_a_gap()
            txn.is_put_off = False
            try:
                answer = _perform(write, state, txn, (frames, at + _INNER_AT, stop, xid))
            except Cached:
                if serial > PATIENT_SERIALS:
                    raise Refused(ErrorCode.CACHED) from None
                raise
            if not (is_ordered and txn.is_put_off):
                kept = AUDITED + answer if state.is_audited else answer
                results.keep(serial, Result(checksum, kept))
        else:
            txn.zxid = state.zxid  # a duplicate takes no zxid
        return _REPLY_PACK(4 + len(answer), xid) + answer

    return apply_once


def refuse_behind_a_gap() -> None:
    """The write before this one was not executed, and its client does not know that yet."""
    raise Refused(ErrorCode.RESULTS_FULL)


def _refuse_over_cap(
    _state: State, _txn: Transaction, _frames: bytes, _at: int, _stop: int, _xid: int, _reply: bool
) -> bytes:
    raise Refused(ErrorCode.QUOTA_EXCEEDED)


def serials_of(frames: bytes, at: int = 0) -> tuple[int, int]:
    """Serial and first unanswered serial of the frame at ``at``; zeros if it has none."""
    length, _xid, opcode = header_at(frames, at)
    if opcode != OpCode.ONCE or 4 + length < _HEAD_AT + _HEAD.size:
        return 0, 0
    serial, first_unanswered, _opcode = _HEAD.unpack_from(frames, at + _HEAD_AT)
    return serial, first_unanswered


def over_cap_form(frame: bytes) -> bytes:
    """What to log in place of a write over the cap on data; empty if it has no serial."""
    serial, first_unanswered = serials_of(frame)
    if not serial:
        return b""
    head = (_OVER_CAP_FRAME.size - 4, header_at(frame, 0)[1], OpCode.ONCE)
    checksum = crc32(frame[_COMMAND_AT:])
    return _OVER_CAP_FRAME.pack(*head, serial, first_unanswered, OVER_CAP, checksum)


def reply_to_refused(state: State, session: Session, frame: bytes, code: ErrorCode) -> bytes:
    """The reply to a write that is kept out of the log: ``code``, unless a copy was applied.

    Call it when the request's turn has come. Then the session's attachment and this connection's
    earlier writes are applied, and copies from former connections can no longer be.
    """
    serial, results, answer = serials_of(frame)[0], session.results, b""
    if serial > 0 and results is not None:
        known = results.by_serial.get(serial)
        if known is None:
            code = ErrorCode.SERIAL_SETTLED if serial < results.first_unanswered else code
        elif known.checksum != crc32(frame[_COMMAND_AT:]):
            code = ErrorCode.SERIAL_REUSED
        else:
            answer = known.answer.removeprefix(AUDITED)
    answer = answer or _REFUSAL_PACK(state.zxid, code)
    return _REPLY_PACK(4 + len(answer), header_at(frame, 0)[1]) + answer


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
