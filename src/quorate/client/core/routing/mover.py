"""The mover: it carries out one request to move a shard (docs/groups-protocol.md).

    begin  ->  copy, then catch up  ->  seal, copy the tail, prepare, decide, finish

The mover has no durable state. After any error but a conflict it stops, and the move restarts with
a higher number; supervisors resolve an open hand-over, and the target deletes the partial copy.

Invariants:
    * slices reach the target in the order of their export, and none is left out
    * decide is sent only when the final slice is staged and every other group has prepared
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, Final, TypeVar

from quorate.client.core.requests import Kind, Request
from quorate.client.core.routing import messages
from quorate.client.core.routing.commit import is_in_doubt
from quorate.client.core.routing.procedure import (
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    SessionIn,
    ask,
    raise_if_failed,
)
from quorate.client.errors import BadVersion, ClientClosed, Conflict, QuotaExceeded
from quorate.errors import QuorateError
from quorate.protocol import moves
from quorate.protocol.groups import SPREAD, TransactionId, encode_id
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import Move, Progress, Slice, encode_move
from quorate.protocol.zookeeper import OpCode

T = TypeVar("T")

SLICE_BYTES: Final = 64 << 10
"""The amount copied at a time: about 300 small znodes, or a few milliseconds for a node."""

STEP_TIMEOUT_MS: Final = 5_000
SEALED_STEP_TIMEOUT_MS: Final = 2_000
"""The timeout while the shard is locked; resolving a dead client's transaction takes over 1 s."""

NOTE_EVERY_MS: Final = 250
BUSY_MS: Final = 100
HAND_OVER_ATTEMPTS: Final = 20

_NO_SEAL: Final = TransactionId(0, 0, 0)
_REQUEST_SPARE_BYTES: Final = 700  # headers, and a move with the longest path and all ranges


class _Immovable(Exception):
    """The shard cannot be moved, so the request is withdrawn; the message says why."""


class Mover:
    """Moves shards out of one group, one at a time, and deletes the znodes left behind.

    Attributes:
        txn: the hand-over that it is running, which its own supervisor must not abort.
    """

    def __init__(self, context: Context, group: int, slice_bytes: int = SLICE_BYTES) -> None:
        self._context, self._group, self._slice_bytes = context, group, slice_bytes
        self._numbers = count(1 << 32)  # apart from those of a committer in the same session
        self.txn = _NO_SEAL
        self._move = Move(b"", group, 0, SPREAD, b"")
        self._position = self._noted_ms = self._znodes = self._size_bytes = 0

    def move(self, path: bytes) -> Procedure[str]:
        """Run the next requested move of ``path``; return its outcome for the log, or ""."""
        try:
            move = yield from self._ask(self._group, OpCode.BEGIN_MOVE, encode_buffer(path), _move)
            if move is None:
                return ""
            self._move, self._noted_ms = move, self._context.now_ms
            self._position = self._znodes = self._size_bytes = 0
            return (yield from self._carry_out())
        except (BadVersion, Conflict):  # another mover, or another change of the map, came first
            yield Pause(1 + self._context.rng.randrange(BUSY_MS))
            return ""

    def _carry_out(self) -> Procedure[str]:
        move = self._move
        try:
            yield from self._check_groups()
            first = yield from self._export()
            yield from self._stage(moves.OPEN, LONG.pack(first.map_version))
            last = yield from self._import(first)
            while not last.is_walked:
                last = yield from self._copy(moves.COPYING)
            for attempt in range(1, HAND_OVER_ATTEMPTS + 1):
                yield from self._check_groups()
                last = yield from self._catch_up()
                with suppress(Conflict):
                    yield from self._hand_over(last)
                    return f"placed with group {move.target}" if move.target else "spread"
                yield Pause(1 + self._context.rng.randrange(10 * attempt))
            raise Conflict("its hand-over kept meeting transactions or other hand-overs")
        except _Immovable as refusal:
            with suppress(QuorateError):  # or the target gives up by itself
                yield from self._stage(moves.CANCEL, b"")
            yield from self._note(moves.WITHDRAWN, str(refusal))
            return f"withdrawn: {refusal}"

    # ---- copying -------------------------------------------------------------------------------

    def _catch_up(self) -> Procedure[Slice]:
        """Recopy changed znodes in rounds, until a round shrinks the backlog by under a quarter."""
        last = yield from self._copy(moves.CATCHING_UP)
        while last.changed:
            left = before = last.changed
            while left > 0 and last.changed:
                last = yield from self._copy(moves.CATCHING_UP)
                left -= last.znodes
            if 4 * last.changed > 3 * before:
                break
        return last

    def _copy(self, phase: str) -> Procedure[Slice]:
        if self._context.now_ms - self._noted_ms >= NOTE_EVERY_MS:
            yield from self._note(phase)
        return (yield from self._import((yield from self._export())))

    def _export(self) -> Procedure[Slice]:
        body = encode_move(self._move) + LONG.pack(self._position) + INT.pack(self._slice_bytes)
        body += encode_id(self.txn)
        self._position += 1
        found = yield from self._ask(self._group, OpCode.EXPORT, body, moves.read_slice, Kind.READ)
        if found.refusal:
            raise _Immovable(found.refusal)
        return found

    def _import(self, found: Slice) -> Procedure[Slice]:
        is_idle = self._context.now_ms - self._noted_ms < NOTE_EVERY_MS and found.is_walked
        if found.znodes or found.is_final or not is_idle:  # even an empty one keeps the import open
            data = found.data
            size = max(self._context.request_bytes_max - _REQUEST_SPARE_BYTES, 64)
            for at in range(0, len(data), size):
                piece = moves.PIECE if at + size < len(data) else moves.LAST_PIECE
                yield from self._stage(piece, data[at : at + size])
            self._znodes += found.znodes
            self._size_bytes += len(data)
        return found

    def _stage(self, piece: int, data: bytes) -> Procedure[None]:
        target = self._move.target
        if target == SPREAD:
            return
        body = encode_move(self._move) + INT.pack(piece) + encode_buffer(data)
        try:
            refusal, is_open = yield from self._ask(target, OpCode.STAGE, body, _staged)
        except QuotaExceeded:
            reason = f"group {target} has no room for it; raise its data_max, or choose another"
            raise _Immovable(reason) from None
        if refusal:
            raise _Immovable(refusal)
        if not is_open:
            raise Conflict(f"group {target} is busy with another move")

    def _note(self, phase: str, reason: str = "") -> Procedure[None]:
        move, self._noted_ms = self._move, self._context.now_ms
        progress = Progress(move.path, move.target, phase, self._znodes, self._size_bytes, reason)
        body = LONG.pack(move.number) + moves.encode_progress(progress)
        yield from self._ask(self._group, OpCode.NOTE_MOVE, body, _nothing)

    # ---- the hand-over -------------------------------------------------------------------------

    def _check_groups(self) -> Procedure[None]:
        """Raise unless every group can commit a write, so a doomed move blocks no client."""
        for group in self._context.shards.groups:
            yield from self._session_in(group)
        yield from self._to_each(
            self._context.shards.groups, lambda: messages.forget(0, [], self._due_ms)
        )

    def _hand_over(self, last: Slice) -> Procedure[None]:
        move, groups = self._move, self._context.shards.groups
        home = move.target or move.source
        others = [group for group in groups if group != home]
        txn = TransactionId(home, (yield from self._session_in(home)), next(self._numbers))
        self.txn, is_deciding, prepared = txn, False, []
        try:
            if home != move.source:
                prepared += yield from self._prepare([move.source], last)
                last = yield from self._copy_tail()
            prepared += yield from self._prepare([g for g in others if g != move.source], last)
            is_deciding, parts = True, self._parts(last)
            mark = max([each.mark for each in prepared], default=0)
            (decided,) = yield from self._to_each(
                [home], lambda: messages.decide(txn, others, [], parts, self._due_ms, mark)
            )
        except (QuorateError, _Immovable) as error:
            if not (is_deciding and is_in_doubt(error)):
                with suppress(QuorateError):  # or the supervisors abort it
                    yield from self._to_each(
                        others, lambda: messages.finish(txn, (), self._due_ms, commit=False)
                    )
            raise
        finally:
            self.txn = _NO_SEAL
        yield from self._to_each(
            others, lambda: messages.finish(txn, (), self._due_ms, commit=True, mark=decided.mark)
        )
        if others:
            yield from self._to_each(
                [home], lambda: messages.forget(txn.session, [txn.number], self._due_ms)
            )

    def _prepare(self, groups: list[int], last: Slice) -> Procedure[list[Any]]:
        parts = self._parts(last)
        return self._to_each(groups, lambda: messages.prepare(self.txn, parts, self._due_ms))

    def _copy_tail(self) -> Procedure[Slice]:
        """Copy the last changes of the locked shard, waiting for its prepared transactions."""
        due_ms, pause_ms = self._due_ms, 1
        while not (last := (yield from self._import((yield from self._export())))).is_final:
            if last.znodes:
                due_ms = self._due_ms
            elif self._context.now_ms >= due_ms:
                raise Conflict("a transaction in the shard stays prepared")
            else:
                yield Pause(pause_ms)
                pause_ms = min(2 * pause_ms, 20)
        return last

    def _parts(self, last: Slice) -> list[Request[Any]]:
        body = encode_move(self._move) + LONG.pack(last.map_version) + encode_buffer(last.top)
        return [_request(OpCode.HAND_OVER, body, _nothing, Kind.WRITE)]

    # ---- sweeping ------------------------------------------------------------------------------

    def sweep(self) -> Procedure[str]:
        """Delete one set of the znodes that this group stores but, after a move, does not own."""
        group, position, is_last = self._group, 0, False
        with suppress(BadVersion):  # the walk was on another node
            while not is_last:
                room = min(self._slice_bytes, self._context.request_bytes_max) // 4
                body = LONG.pack(position) + INT.pack(room)
                found = yield from self._ask(
                    group, OpCode.STRAYS, body, moves.read_sweep, Kind.READ
                )
                if found.paths or found.is_last:
                    yield from self._ask(group, OpCode.SWEEP, moves.encode_sweep(found), _nothing)
                position, is_last = position + 1, found.is_last
        return ""

    # ---- requests ------------------------------------------------------------------------------

    @property
    def _due_ms(self) -> int:
        is_sealed = self.txn is not _NO_SEAL
        return self._context.now_ms + (SEALED_STEP_TIMEOUT_MS if is_sealed else STEP_TIMEOUT_MS)

    def _session_in(self, group: int) -> Procedure[int]:
        session = yield SessionIn(group, self._due_ms)
        raise_if_failed(group, session)
        return int(session)

    def _to_each(
        self, groups: list[int], build: Callable[[], Request[Any]]
    ) -> Procedure[list[Any]]:
        answers = (yield [Send(group, Role.COMMIT, build()) for group in groups]) if groups else []
        for group, answer in zip(groups, answers, strict=True):
            raise_if_failed(group, answer)
        return list(answers)

    def _ask(
        self,
        group: int,
        opcode: int,
        body: bytes,
        read: Callable[[Reader], T],
        kind: Kind = Kind.WRITE,
    ) -> Procedure[T]:
        if self._context.is_closing:
            raise ClientClosed("the supervisor is stopping")
        request = _request(opcode, body, read, kind)
        request.due_ms = self._due_ms
        return (yield from ask(group, Role.MAIN, request))


def _request(opcode: int, body: bytes, read: Callable[[Reader], T], kind: Kind) -> Request[T]:
    return Request("move", "", (opcode, body), lambda frame, at: read(Reader(frame, at)), kind)


def _move(reader: Reader) -> Move | None:
    return moves.read_move(reader) if reader.at < len(reader.data) else None


def _staged(reader: Reader) -> tuple[str, bool]:
    return reader.string().decode(errors="replace"), reader.boolean()


def _nothing(_reader: Reader) -> None:
    return None
