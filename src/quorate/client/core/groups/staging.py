"""Sends the slices of one move to its target, without waiting for each answer.

A *window* limits what is under way. It grows while answers take at most twice the shortest round
trip, and shrinks otherwise. So a far link is filled, and a slow link or target gets no long queue.

Invariants:
    * ``flush`` returns only if the target has staged every piece, in the order of sending
    * the last of several pieces is under way alone. A full target may refuse one piece and accept
      the next, and would then take the middle of a znode's data for a slice
"""

from collections import deque
from typing import Final

from quorate.client.core.groups.procedure import Await, Context, Procedure, Role, Signal, ask
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import BadVersion, ClientClosed, Conflict, QuotaExceeded, TimedOut
from quorate.errors import QuorateError
from quorate.protocol import moves
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.moves import Move, Slice, encode_move
from quorate.protocol.zookeeper import OpCode

STEP_TIMEOUT_MS: Final = 5_000
WINDOW_SLICES_MAX: Final = 64

_JITTER_MS: Final = 2
_ZNODE_BYTES: Final = 200  # in the window, for the target's work on each znode
_REQUEST_SPARE_BYTES: Final = 700  # headers, and a move with the longest path and all ranges


class Immovable(Exception):
    """The shard cannot be moved, so the request is withdrawn; the message says why."""


class Staging:
    """The ``stage`` requests of one move. After one has failed, ``add`` and ``flush`` raise.

    Attributes:
        trip_ms: the shortest time that the target took to answer; 0 before the first answer.
        sent_ms: when the last request was sent.
    """

    def __init__(self, context: Context, move: Move, slice_bytes: int) -> None:
        self.trip_ms = self.sent_ms = 0
        self._context, self._move, self._slice_bytes = context, move, slice_bytes
        self._window_bytes, self._used_bytes = slice_bytes, 0
        self._takes_restored = False  # a target whose upgrade is unfinished does not
        self._under_way: deque[Signal] = deque()
        self._failure: QuorateError | Immovable | None = None

    def stage(self, piece: int, data: bytes) -> Procedure[None]:
        """Send one request, and wait for its answer."""
        target = self._move.target
        if target == SPREAD:
            return
        body = encode_move(self._move) + INT.pack(piece) + encode_buffer(data)
        request = Request("move", "", (OpCode.STAGE, body), _staged, Kind.WRITE)
        self.sent_ms = sent_ms = self._context.now_ms
        request.due_ms = sent_ms + STEP_TIMEOUT_MS
        try:
            refusal, is_open, takes_restored = yield from ask(target, Role.MAIN, request)
        except QuotaExceeded:
            reason = f"group {target} has no room for it; raise its data_max, or choose another"
            raise Immovable(reason) from None
        if refusal:
            raise Immovable(refusal)
        if not is_open:
            raise Conflict(f"group {target} is busy with another move")
        self._takes_restored |= takes_restored
        took_ms = max(self._context.now_ms - sent_ms, 1)
        self.trip_ms = min(self.trip_ms or took_ms, took_ms)

    def add(self, found: Slice, timeout_ms: int) -> Procedure[None]:
        """Send a slice as soon as the window has room; wait so long for each answer until then."""
        data = found.data
        if not self._takes_restored and moves.split_restored(data)[0]:  # it would misread them
            raise Immovable(moves.UNFINISHED_UPGRADE)
        size = max(self._context.request_bytes_max - _REQUEST_SPARE_BYTES, 64)
        for at in range(0, len(data), size):
            part, is_last = data[at : at + size], at + size >= len(data)
            yield from self._await_less(1 if is_last and at else self._window_bytes, timeout_ms)
            cost = max(len(part) + is_last * found.znodes * _ZNODE_BYTES, self._slice_bytes // 4, 1)
            answered = Signal()
            self._under_way.append(answered)
            self._used_bytes += cost
            piece = moves.LAST_PIECE if is_last else moves.PIECE
            self._context.spawn(self._carry(piece, part, cost, answered))
        if len(data) > size:
            yield from self.flush(timeout_ms)

    def flush(self, timeout_ms: int) -> Procedure[None]:
        """Wait until the target has all that was added."""
        return self._await_less(1, timeout_ms)

    def _await_less(self, limit_bytes: int, timeout_ms: int) -> Procedure[None]:
        while self._failure is None and self._used_bytes >= limit_bytes:
            oldest = self._under_way[0]
            yield Await(oldest, self._context.now_ms + timeout_ms)
            if self._context.is_closing:
                raise ClientClosed("the supervisor is stopping")
            if not oldest.is_set:
                raise TimedOut(f"group {self._move.target} has not taken a slice in time")
        if self._failure is not None:
            raise type(self._failure)(str(self._failure))

    def _carry(self, piece: int, data: bytes, cost: int, answered: Signal) -> Procedure[None]:
        sent_ms, is_busy = self._context.now_ms, 2 * self._used_bytes >= self._window_bytes
        try:
            yield from self.stage(piece, data)
            if self._under_way[0] is not answered:
                raise BadVersion("a slice has overtaken one that was put off")
        except (QuorateError, Immovable) as error:
            # Without its traceback, since a node never collects old cycles.
            self._failure = self._failure or type(error)(str(error))
        if self._context.now_ms - sent_ms > 2 * self.trip_ms + _JITTER_MS:
            self._window_bytes = max(self._window_bytes - cost // 2, self._slice_bytes)
        elif is_busy:
            largest_bytes = WINDOW_SLICES_MAX * self._slice_bytes
            self._window_bytes = min(self._window_bytes + cost, largest_bytes)
        self._used_bytes -= cost
        self._under_way.remove(answered)
        answered.set()


def _staged(frame: bytes, at: int) -> tuple[str, bool, bool]:
    reader = Reader(frame, at)
    return reader.string().decode(errors="replace"), reader.boolean(), any(frame[reader.at :])
