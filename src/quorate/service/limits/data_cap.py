"""The cap on total data: refuses writes that would take the tree past it.

Replicas hold the same data, so without a cap they run out of memory together, and again at every
restart. The client's node decides before the log, so replicas need not agree on the cap or on the
size. It counts its own writes that are on their way. It cannot see those of other nodes, so each
node may have only its share of the free room on its way, or a single write; the next ones wait.

What those writes will add, and what objects have grown by since their audits, are only guessed: an
overwrite adds nothing. A write that only guesses keep out waits, and is checked again at each tick.
Later writes then wait behind it, so that those on their way come to an end.

A write that its connection holds back, as behind a sync, is checked when it is released. It
reserves no room meanwhile, since a client that does not read its replies could keep that for ever.

In a group, a write also waits if only parked writes keep it out, or if it would be parked and there
is no room for that (``parking_room.py``). That may last, so other clients' writes pass it.

Requests are parsed only if the bytes on their way could matter for the space that is left, or while
writes are parked.

A write without a grant adds nothing, so its answer is NO_AUTH whatever exists. Behind a login, it
waits for that, or it could pass the cap uncounted.

After a restore, the ephemeral znodes of ZooKeeper clients wait here too
(``service/restore_gap.py``).

Invariants:
    * a write that adds nothing is never refused
    * splitting a run keeps the order of its frames

See docs/reference/limits.md.
"""

from collections import deque
from typing import Final

from quorate.protocol.connection import FrameKind, FrameList
from quorate.protocol.extensions import is_own_session
from quorate.protocol.integers import int32_at
from quorate.service.client import Client, RequestHandler
from quorate.service.limits.growth import Growth, growth_of, takes_hold
from quorate.service.limits.parking_room import ParkingRoom, is_commit_step
from quorate.tree.limits.reserve import WHOLE_RESERVE, reserve_of
from quorate.tree.objects import unaudited
from quorate.tree.sessions.once import over_cap_form
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State

NO_CAP: Final = 1 << 60

GROWTH_FACTOR: Final = 16
"""What a byte of a request adds, at most about."""

UNCHECKED_PARTS: Final = 4
"""Unchecked writes may fill a quarter of what is left, and less than this node's share."""

LOCKED_RETRY_MS: Final = 250
"""How often writes that wait for locks are parsed again, while there are any locks."""


class DataCap:
    """Decides which writes still fit.

    Attributes:
        bytes_max: the cap in force; ``NO_CAP`` if there is none.
        checks_all: every write must go through ``take_in``. Whoever parks a write sets it.
        margin_factor: writes are checked if this many times those on their way would not fit.
        refused: how many writes were refused.
        waiting: the clients that hold ``UNDECIDED`` writes, by connection.
    """

    def __init__(self, state: State, room: ParkingRoom | None = None) -> None:
        self.bytes_max = NO_CAP
        self.checks_all = False
        self.margin_factor = GROWTH_FACTOR * UNCHECKED_PARTS
        self.refused = 0
        self.waiting: dict[int, Client] = {}
        self._state = state
        self._room = room
        self._members = 1
        self._unchecked_bytes = 0  # of the requests on their way
        self._is_draining = False  # a write waits for those on their way, and no other may pass it
        self._is_locked_out = False  # why the last ``split`` left a rest
        self._retry_ms: dict[int, int] = {}  # of the waiting clients that are locked out
        self._admitted: deque[tuple[int, int]] = deque()  # size and growth, oldest first
        self._request_bytes = self._growth_bytes = 0  # their sums

    def share_among(self, members: int) -> None:
        """Note how many nodes take writes."""
        self._members = max(1, members)
        self.margin_factor = GROWTH_FACTOR * max(UNCHECKED_PARTS, members + 1)

    def is_near(self, request_bytes: int) -> bool:
        """Whether requests of this size, with the parked ones, could matter for what is left."""
        left_bytes = self.bytes_max - self._state.size_bytes
        return (request_bytes + self._state.parking.size_bytes) * self.margin_factor > left_bytes

    def take_in(
        self, client: Client, run: bytes, in_log_bytes: int, handler: RequestHandler
    ) -> None:
        """Hand a run of writes to its client's queue, split by whether they fit."""
        self._set_checks_all()
        is_held = bool(client.held) or client.holds_writes()
        is_early = is_held and self.is_near(in_log_bytes + len(run))
        if self._is_draining or client.number in self.waiting or is_early:
            self.waiting[client.number] = client
            client.take_in(FrameKind.UNDECIDED, run, handler)
            return
        if is_held and not self.checks_all:  # checked when it is released
            client.take_in(FrameKind.WRITES, run, handler)
            return
        self._forget_applied(max(in_log_bytes, client.outstanding_bytes))
        may_log_in = bool(client.held) or self._may_log_in(client)
        for kind, frames in self.split(run, client.session, may_log_in=may_log_in):
            if kind is FrameKind.UNDECIDED:
                self.waiting[client.number] = client
            client.take_in(kind, frames, handler)

    def decide_waiting(self, in_log_bytes: int, handler: RequestHandler) -> None:
        """Measure the objects, and check the writes that wait again."""
        unaudited.measure(self._state)
        self._forget_applied(in_log_bytes)
        self._is_draining = False
        if not self._state.withholds and (self._room is None or not self._room.has_locks):
            self._retry_ms.clear()
        for client in list(self.waiting.values()):
            if client.number in self._retry_ms:
                if handler.now_ms < self._retry_ms[client.number]:
                    continue
                del self._retry_ms[client.number]
                if self._state.withholds:
                    client.answer_pings(handler)
            held = client.held
            while held and held[0][0] is FrameKind.UNDECIDED and not client.holds_writes():
                run = held[0][1]
                runs = self.split(run, client.session, may_log_in=self._may_log_in(client))
                if runs[0][0] is FrameKind.UNDECIDED:
                    if self._is_locked_out:
                        self._retry_ms[client.number] = handler.now_ms + LOCKED_RETRY_MS
                    elif self._growth_bytes:
                        self._is_draining = self.checks_all = True
                        return
                    break
                del self.waiting[client.number]  # the others go first at the next tick
                self.waiting[client.number] = client
                client.replace_held(runs, handler)
            if not any(kind is FrameKind.UNDECIDED for kind, _frames in held):
                del self.waiting[client.number]
        self._set_checks_all()

    def _may_log_in(self, client: Client) -> bool:
        """Whether a request on its way may yet give grants to this client."""
        if not self._state.is_gated:
            return False
        return client.session is None or any(it[1] is FrameKind.AUTH for it in client.pending)

    def _set_checks_all(self) -> None:
        has_parked = not (self._room is None or self._room.is_empty)
        self.checks_all = self._is_draining or has_parked or self._state.withholds

    def _forget_applied(self, unapplied_bytes: int) -> None:
        admitted = self._admitted
        while admitted and self._request_bytes - admitted[0][0] >= unapplied_bytes:
            request_bytes, growth_bytes = admitted.popleft()
            self._request_bytes -= request_bytes
            self._growth_bytes -= growth_bytes
        self._unchecked_bytes = max(0, unapplied_bytes - self._request_bytes)

    def split(self, run: bytes, session: Session | None, *, may_log_in: bool = False) -> FrameList:
        """Split writes into ``WRITES`` for the log, ``NO_SPACE``, and an ``UNDECIDED`` rest."""
        runs: FrameList = []
        logged: list[bytes] = []
        before_bytes = self._growth_bytes
        at = size = 0
        room = self._room if self._room is not None and self._room.has_locks else None
        parked_bytes = 0 if room is None else room.growth_bytes()
        self._is_locked_out = False
        while at < len(run):
            frame = run[at : at + 4 + int32_at(run, at)]
            if self._is_withheld(session, frame) or (
                room is not None and room.keeps_out(session, frame, self.bytes_max)
            ):
                self._is_locked_out = True
                break
            growth = growth_of(self._state, session, frame)
            if growth.lacks_grant and may_log_in:
                self._is_locked_out = True
                break
            excess_bytes = self._excess_bytes(growth, parked_bytes)
            passing_bytes = self._growth_bytes + self._state.guessed_bytes
            if excess_bytes <= 0:
                if growth.added_bytes and self.is_over_share(growth.added_bytes, -excess_bytes):
                    break
                self._growth_bytes += growth.added_bytes
                logged.append(frame)
            elif excess_bytes <= passing_bytes:
                break
            elif excess_bytes <= passing_bytes + parked_bytes and not is_commit_step(frame):
                self._is_locked_out = True
                break
            else:
                self.refused += 1
                if short := over_cap_form(frame):
                    logged.append(short)
                else:
                    size += _flush(logged, runs)
                    runs.append((FrameKind.NO_SPACE, frame))
            at += len(frame)
        size += _flush(logged, runs)
        if at < len(run):
            runs.append((FrameKind.UNDECIDED, run[at:]))
        if size:
            self._admitted.append((size, self._growth_bytes - before_bytes))
            self._request_bytes += size
        return runs

    def _is_withheld(self, session: Session | None, frame: bytes) -> bool:
        if not self._state.withholds or (session is not None and is_own_session(session.password)):
            return False
        return takes_hold(frame)

    def is_over_share(self, added_bytes: int, left_bytes: int) -> bool:
        """Whether a write must wait, although ``left_bytes`` would be free after it."""
        if not self._growth_bytes or self._members == 1:
            return False
        own_bytes = self._growth_bytes + added_bytes
        share_bytes = (own_bytes + left_bytes) // self._members
        # Half, since others refill their shares for a few rounds before they see these writes.
        guessed_bytes = max(own_bytes, self._unchecked_bytes * GROWTH_FACTOR)
        return own_bytes + guessed_bytes > share_bytes

    def _excess_bytes(self, growth: Growth, parked_bytes: int) -> int:
        """By how much a write would pass its limit, after those on their way or parked."""
        added_bytes = growth.added_bytes
        if not added_bytes:
            return 0
        # What a multi frees is not credited: several that are on their way could free the same.
        percent = growth.reserve_percent
        if growth.freed_bytes >= added_bytes:
            percent = max(percent, WHOLE_RESERVE)
        reserve_bytes = reserve_of(self.bytes_max, percent)
        expected_bytes = self._state.size_bytes + self._growth_bytes + parked_bytes + added_bytes
        return expected_bytes - self.bytes_max - reserve_bytes


def _flush(frames: list[bytes], runs: FrameList) -> int:
    """Move the frames to ``runs``, as one run; return its size."""
    run = b"".join(frames)
    if run:
        runs.append((FrameKind.WRITES, run))
        frames.clear()
    return len(run)
