"""The mover: it carries out one request to move a shard (docs/internals/groups-protocol.md).

    begin  ->  copy, then catch up  ->  seal, copy the tail, prepare, decide, finish

The mover has no durable state. After any error but a conflict it stops, and the move restarts with
a higher number; supervisors resolve an open hand-over, and the target deletes the partial copy.

Invariants:
    * slices reach the target in the order of their export, and none is left out
    * decide is sent only when the final slice is staged and every other group has prepared
    * by then no group has an older access policy than the source had at that slice
    * a seal is lifted again if its tail takes longer than ``TAIL_MS`` to copy
"""

from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, Final, TypeVar

from quorate.client.core.groups import messages, policies
from quorate.client.core.groups.commit import is_in_doubt
from quorate.client.core.groups.procedure import (
    Context,
    Pause,
    Procedure,
    Role,
    Send,
    SessionIn,
    ask,
    raise_if_failed,
)
from quorate.client.core.groups.staging import STEP_TIMEOUT_MS, Immovable, Staging
from quorate.client.core.recipes.participant import RETRY_MS
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import BadVersion, ClientClosed, Conflict, Unsupported
from quorate.errors import QuorateError, UsageError
from quorate.protocol import moves
from quorate.protocol.groups import SPREAD, TransactionId, encode_id
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.moves import Move, Progress, Slice, encode_move
from quorate.protocol.zookeeper import OpCode

T = TypeVar("T")

SLICE_BYTES: Final = 64 << 10
"""The amount copied at a time: about 300 small znodes, or a few milliseconds for a node."""

SEALED_STEP_TIMEOUT_MS: Final = 2_000
"""The timeout while the shard is locked; resolving a dead client's transaction takes over 1 s."""

TAIL_MS: Final = 400
"""How long the mover copies under one seal, during which writes wait and no hold is renewed."""

OPEN_MS: Final = 2 * RETRY_MS
"""The time between two long seals, besides a round trip; a holder probes again within it."""

FUTILE_SEALS_MAX: Final = 8
"""After so many seals in a row that do not shorten the tail by a twentieth, the mover gives up."""

NOTE_EVERY_MS: Final = 250
BUSY_MS: Final = 100
HAND_OVER_ATTEMPTS: Final = 20

_POLL_MS: Final = 20
_NO_SEAL: Final = TransactionId(0, 0, 0)
_FAR_MS: Final = 10  # for each of these to the source, a slice is larger by its usual size
_FAR_SLICES_MAX: Final = 8


class _Behind(Exception):
    """The tail was too long for one seal; ``changed`` paths were left."""

    def __init__(self, changed: int) -> None:
        self.changed = changed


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
        self._position = self._noted_ms = self._znodes = self._size_bytes = self._sealed_ms = 0
        self._policy_version = 0  # that all groups have got during this move
        self._source_ms = 0  # the shortest round trip to this group, whose nodes may be far apart
        self._staging = Staging(context, self._move, slice_bytes)

    def move(self, path: bytes) -> Procedure[str]:
        """Run the next requested move of ``path``; return its outcome for the log, or ""."""
        try:
            move = yield from self._ask(OpCode.BEGIN_MOVE, encode_buffer(path), _move)
            if move is None:
                return ""
            self._move, self._noted_ms = move, self._context.now_ms
            self._position = self._znodes = self._size_bytes = self._policy_version = 0
            self._staging = Staging(self._context, move, self._slice_bytes)
            return (yield from self._carry_out())
        except BadVersion, Conflict:  # another mover, or another change of the map, came first
            yield Pause(1 + self._context.rng.randrange(BUSY_MS))
            return ""

    def _carry_out(self) -> Procedure[str]:
        move = self._move
        try:
            yield from self._check_groups()
            first = yield from self._export()
            yield from self._staging.stage(moves.OPEN, LONG.pack(first.map_version))
            last = yield from self._import(first)
            while not last.is_walked:
                last = yield from self._copy(moves.COPYING)
            for attempt in range(1, HAND_OVER_ATTEMPTS + 1):
                yield from self._check_groups()
                with suppress(Conflict):
                    yield from self._overtake_writers((yield from self._catch_up()))
                    return moves.outcome_of(move.amendment or move.target)
                yield Pause(1 + self._context.rng.randrange(10 * attempt))
                if self._context.now_ms - self._sealed_ms > TAIL_MS:
                    yield from self._copy_between_seals()
            raise Conflict("its hand-over kept meeting transactions or other hand-overs")
        except Immovable as refusal:
            with suppress(QuorateError):  # or the target gives up by itself
                yield from self._staging.stage(moves.CANCEL, b"")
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

    def _overtake_writers(self, last: Slice) -> Procedure[None]:
        """Hand over. While the tail is too long, short seals in a row slow the writers."""
        least = failures = 0
        while failures < FUTILE_SEALS_MAX:
            try:
                return (yield from self._hand_over(last))
            except _Behind as behind:
                failures += 1
                if not least or 20 * behind.changed < 19 * least:
                    least, failures = behind.changed, 0
            last = yield from self._copy_between_seals()
        raise Immovable(
            f"it is written faster than it can be copied to group {self._move.target}; "
            "try again with fewer writes, or move a part of it at a time"
        )

    def _copy_between_seals(self) -> Procedure[Slice]:
        """Leave the shard open until its holders, also far ones, have renewed their leases."""
        until_ms = self._context.now_ms + OPEN_MS + self._staging.trip_ms
        while True:
            last = yield from self._copy(moves.CATCHING_UP)
            if self._context.now_ms >= until_ms:
                return last
            if not last.changed:
                yield Pause(_POLL_MS)

    def _copy(self, phase: str) -> Procedure[Slice]:
        if self._context.now_ms - self._noted_ms >= max(NOTE_EVERY_MS, 5 * self._source_ms):
            yield from self._note(phase)
        return (yield from self._import((yield from self._export())))

    def _export(self) -> Procedure[Slice]:
        room = self._slice_bytes * min(max(self._source_ms // _FAR_MS, 1), _FAR_SLICES_MAX)
        body = encode_move(self._move) + LONG.pack(self._position) + INT.pack(room)
        body += encode_id(self.txn)
        self._position += 1
        found = yield from self._ask(OpCode.EXPORT, body, moves.read_slice, Kind.READ)
        if found.refusal:
            raise Immovable(found.refusal)
        if found.policy_version > self._policy_version:
            others = [group for group in self._context.shards.groups if group != self._group]
            try:
                yield from policies.copy(self._context, self._group, others, Role.MAIN)
            except Unsupported:
                raise Immovable(moves.UNFINISHED_UPGRADE) from None
            self._policy_version = found.policy_version
        return found

    def _import(self, found: Slice) -> Procedure[Slice]:
        is_idle = self._context.now_ms - self._staging.sent_ms < NOTE_EVERY_MS and found.is_walked
        if found.znodes or found.is_final or not is_idle:  # even an empty one keeps the import open
            yield from self._staging.add(found, self._timeout_ms)
            self._znodes += found.znodes
            self._size_bytes += len(found.data)
        return found

    def _note(self, phase: str, reason: str = "") -> Procedure[None]:
        move, self._noted_ms = self._move, self._context.now_ms
        progress = Progress(move.path, move.target, phase, self._znodes, self._size_bytes, reason)
        body = LONG.pack(move.number) + moves.encode_progress(progress)
        yield from self._ask(OpCode.NOTE_MOVE, body, _nothing)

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
        session = yield from self._session_in(home)
        txn = TransactionId(home, session, self._context.sign(home, next(self._numbers)))
        self.txn, is_deciding, prepared = txn, False, []
        self._sealed_ms, asked = self._context.now_ms, [move.source]
        try:
            if home != move.source:
                prepared += yield from self._prepare([move.source], last)
                last = yield from self._copy_tail()
            asked = others
            prepared += yield from self._prepare([g for g in others if g != move.source], last)
            yield from self._staging.flush(self._timeout_ms)
            counters = moves.summed_counters(each.values[0] for each in prepared)
            is_deciding, parts = True, self._parts(last._replace(top=last.top + counters))
            mark = max([each.mark for each in prepared], default=0)
            (decided,) = yield from self._to_each(
                [home], lambda: messages.decide(txn, others, [], parts, self._due_ms, mark)
            )
        except (QuorateError, Immovable, _Behind) as error:
            if not (is_deciding and is_in_doubt(error)):
                with suppress(QuorateError):  # or the supervisors abort it
                    yield from self._to_each(
                        asked, lambda: messages.finish(txn, (), self._due_ms, commit=False)
                    )
            if move.amendment and isinstance(error, UsageError):
                raise Immovable(moves.UNFINISHED_UPGRADE) from None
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
        copied_by_ms = self._context.now_ms + TAIL_MS
        while not (last := (yield from self._import((yield from self._export())))).is_final:
            if last.changed:
                if self._context.now_ms >= copied_by_ms:
                    raise _Behind(last.changed)
            elif self._context.now_ms >= due_ms:
                raise Conflict("a transaction in the shard stays prepared")
            elif not last.znodes:
                yield Pause(pause_ms)
                copied_by_ms += pause_ms
                pause_ms = min(2 * pause_ms, _POLL_MS)
        return last

    def _parts(self, last: Slice) -> list[Request[Any]]:
        body = encode_move(self._move) + LONG.pack(last.map_version) + encode_buffer(last.top)
        return [_request(OpCode.HAND_OVER, body, _nothing, Kind.WRITE)]

    # ---- sweeping ------------------------------------------------------------------------------

    def sweep(self) -> Procedure[str]:
        """Delete one set of the znodes that this group stores but, after a move, does not own."""
        position, is_last = 0, False
        with suppress(BadVersion):  # the walk was on another node
            while not is_last:
                room = min(self._slice_bytes, self._context.request_bytes_max) // 4
                body = LONG.pack(position) + INT.pack(room)
                found = yield from self._ask(OpCode.STRAYS, body, moves.read_sweep, Kind.READ)
                if found.paths or found.is_last:
                    yield from self._ask(OpCode.SWEEP, moves.encode_sweep(found), _nothing)
                position, is_last = position + 1, found.is_last
        return ""

    # ---- requests ------------------------------------------------------------------------------

    @property
    def _timeout_ms(self) -> int:
        return STEP_TIMEOUT_MS if self.txn is _NO_SEAL else SEALED_STEP_TIMEOUT_MS

    @property
    def _due_ms(self) -> int:
        return self._context.now_ms + self._timeout_ms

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
        self, opcode: int, body: bytes, read: Callable[[Reader], T], kind: Kind = Kind.WRITE
    ) -> Procedure[T]:
        if self._context.is_closing:
            raise ClientClosed("the supervisor is stopping")
        request = _request(opcode, body, read, kind)
        request.due_ms, sent_ms = self._due_ms, self._context.now_ms
        answer = yield from ask(self._group, Role.MAIN, request)
        took_ms = max(self._context.now_ms - sent_ms, 1)
        self._source_ms = min(self._source_ms or took_ms, took_ms)
        return answer


def _request[T](opcode: int, body: bytes, read: Callable[[Reader], T], kind: Kind) -> Request[T]:
    return Request("move", "", (opcode, body), lambda frame, at: read(Reader(frame, at)), kind)


def _move(reader: Reader) -> Move | None:
    return moves.read_move(reader) if reader.at < len(reader.data) else None


def _nothing(_reader: Reader) -> None:
    return None
