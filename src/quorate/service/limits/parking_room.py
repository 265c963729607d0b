"""Keeps writes out of the log while too much is parked, and sizes what is.

Parked writes are replicated, so every node sees those of all others. ``DataCap`` asks here, and
does the holding: a write that is held must be checked against the cap afterwards.

Invariant: a step of a commit never waits for a lock, or it could wait for a ``finish`` behind it.

See docs/reference/limits.md.
"""

from struct import error as struct_error
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.integers import int32_at
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.service.limits.growth import growth_of, opcode_at
from quorate.service.submissions import Submissions
from quorate.tree.groups.group import Group
from quorate.tree.limits.work import Work
from quorate.tree.multi import Create, Delete, read_parts
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State

SHARE_DIVISOR: Final = 4
"""Parked writes may fill this part of ``data_max`` or ``outstanding_max``, whichever is less."""

_STEPS: Final = frozenset(
    {OpCode.PREPARE, OpCode.DECIDE, OpCode.FINISH, OpCode.OUTCOME, OpCode.FORGET, OpCode.RESHARD}
    | {OpCode.CLAIM, OpCode.PUBLISH, OpCode.CUT, OpCode.TURN, OpCode.END_TURN}
    | {OpCode.BEGIN_MOVE, OpCode.NOTE_MOVE, OpCode.STAGE, OpCode.SWEEP, OpCode.RECONCILE}
)


class ParkingRoom:
    """What is parked in this node's tree, against what its settings allow."""

    def __init__(self, state: State, submissions: Submissions, outstanding_bytes_max: int) -> None:
        self._state = state
        self._submissions = submissions
        self._outstanding_bytes_max = outstanding_bytes_max

    @property
    def has_locks(self) -> bool:
        """Whether anything is parked, or could be at a lock."""
        group = self._state.group
        return bool(self._state.parking.sessions) or (group is not None and bool(group.locks))

    @property
    def is_empty(self) -> bool:
        """Whether nothing is parked at a lock."""
        group = self._state.group
        return group is None or not (group.locks and group.parking.size_bytes)

    def keeps_out(self, session: Session | None, frame: bytes, cap_bytes: int) -> bool:
        """Whether this write would be parked, and there is no room: all on their way may be too."""
        group = self._state.group
        if group is None or not group.locks or is_commit_step(frame):
            return False
        share_bytes = min(cap_bytes, self._outstanding_bytes_max) // SHARE_DIVISOR
        if group.parking.size_bytes + self._submissions.in_log_bytes <= share_bytes:
            return False
        is_behind = session is not None and session.session_id in group.parking.sessions
        return is_behind or _meets_lock(group, frame, self._state.work)

    def growth_bytes(self) -> int:
        """What the parked writes will add to the data; each is parsed once."""
        parking = self._state.parking
        while parking.unsized:
            session_id, runs = parking.unsized.popitem()
            session = self._state.sessions.get(session_id)
            growth_bytes = sum([self._growth_of(session, run) for run in runs])
            parking.sessions[session_id].growth_bytes += growth_bytes
            parking.growth_bytes += growth_bytes
        return parking.growth_bytes

    def _growth_of(self, session: Session | None, run: bytes) -> int:
        at = added_bytes = 0
        while at < len(run):
            frame = run[at : at + 4 + int32_at(run, at)]
            added_bytes += growth_of(self._state, session, frame).added_bytes
            at += len(frame)
        return added_bytes


def is_commit_step(frame: bytes) -> bool:
    """Whether this write is answered at a lock, and not parked."""
    return int32_at(frame, opcode_at(frame)) in _STEPS


def _meets_lock(group: Group, frame: bytes, work: Work) -> bool:
    reader = Reader(frame, opcode_at(frame))
    try:
        opcode = reader.int32()
        if opcode == OpCode.MULTI:
            parts = read_parts(reader, opcode, work)
            paths = [(part.path, isinstance(part, (Create, Delete))) for part in parts]
        else:
            paths = [(reader.string(), opcode != OpCode.SET_DATA)]
    except struct_error, RemoteProtocolError:
        return False  # apply reports the error
    return any(
        group.is_pinned(path) if needs_parent else group.is_locked(path)
        for path, needs_parent in paths
    )
