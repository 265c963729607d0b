"""Applies clients' frames where they may have to wait, and resumes them.

It goes by the tree, never by the settings, so that every member applies alike.

Invariants:
    * what is parked and resumed does not depend on which node has the client
    * the ``APPLY`` requests of a parked client are its parked frames, then those still in the log
"""

from typing import Final

from quorate.protocol.cache_marks import RECALL_EVENT
from quorate.protocol.connection import FrameKind
from quorate.protocol.jute import LONG
from quorate.protocol.zookeeper import encode_event
from quorate.replication.state_machine import ApplyContext
from quorate.service.batch import Ran
from quorate.service.client import Client, Due, RequestHandler
from quorate.service.connections import Connections
from quorate.service.groups.member import GroupMember
from quorate.service.limits.data_cap import DataCap
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.service.sessions.tracker import SessionTracker
from quorate.service.submissions import Submissions
from quorate.tree.caches.marks import Holder
from quorate.tree.parking import RUNNER
from quorate.tree.tree import Tree

_CLOSE: Final = FrameKind.CLOSE  # quicker than the enum member


class ParkingStateMachine:
    """The part of ``TreeStateMachine`` for groups, for users' classes and for caches."""

    def __init__(
        self,
        handler: RequestHandler,
        tree: Tree,
        connections: Connections,
        submissions: Submissions,
        tracker: SessionTracker,
        member: GroupMember,
        data_cap: DataCap,
        schedule: RunnerSchedule,
    ) -> None:
        self._handler = handler
        self._tree = tree
        self._state = tree.state
        self._connections = connections
        self._submissions = submissions
        self._tracker = tracker
        self._member = member
        self._data_cap = data_cap
        self._schedule = schedule
        self._state.cache_marks.on_recall = self._recall

    def apply_frames(
        self, session_id: int, number: int, frames: bytes, context: ApplyContext
    ) -> None:
        """Apply a run from the log, and then what it has freed."""
        group = self._state.group
        if group is not None:
            group.cut_turns.epoch = context.epoch
        self._tracker.applied(session_id)
        self._schedule.on_frames(session_id, frames)
        client: Client | None = None
        if context.local:  # parked bytes do not count, or they could keep a finish out of the log
            submissions = self._submissions
            submissions.in_log_bytes = max(0, submissions.in_log_bytes - len(frames))
            submissions.in_log_runs = max(0, submissions.in_log_runs - 1)
            client = self._connections.clients.get(number)
        owner = (context.node, context.incarnation, number)
        self._apply(session_id, owner, frames, context.date_ms, client)
        self.resume_freed(context.date_ms)

    def apply_outcome(self, run: Ran, context: ApplyContext) -> None:
        """Resume the sessions of an outcome, with its effects at hand."""
        state, zxid = self._state, self._state.zxid
        if state.group is not None:
            state.group.cut_turns.epoch = context.epoch
        if is_of_its_epoch(run, context):
            for session_id in self._tree.open_outcome(run.outcome, context.date_ms):
                parked = state.parking.sessions.get(session_id)
                if parked is not None and parked.needs_runner:
                    self._resume(session_id, context.date_ms)
        effects = self._tree.close_outcome()
        self.resume_freed(context.date_ms)
        if context.local:
            self._schedule.on_applied(run.number, effects, state.zxid != zxid)

    def _recall(self, path: bytes, holder: Holder) -> None:
        session = self._tree.sessions.get(holder[0])
        client = None if session is None else self._member.client_of(session.owner)
        if client is not None and client.session is session:
            client.notify(encode_event(RECALL_EVENT, LONG.pack(holder[1]) + path))

    def repeat_recalls(self, session_id: int) -> None:
        """Tell a client's new connection what its former one may have missed."""
        marks = self._state.cache_marks
        for path, holder in marks.of_session(session_id):
            if path in marks.claims.by_path or path in self._state.parking.waits:
                self._recall(path, holder)

    def resume_freed(self, date_ms: int) -> None:
        """Apply the parked writes whose marks or locks have ended."""
        group, marks, parking = self._state.group, self._state.cache_marks, self._state.parking
        while marks.is_freed:
            marks.is_freed = False
            for freed_id in parking.freed(marks.marks.by_path):
                parked = parking.sessions.get(freed_id)
                if parked and parked.paths and not (group and parked.paths[0] in group.locks):
                    self._resume(freed_id, date_ms)
        if group is None:
            return
        while group.moves.dismissed:
            client = self._member.client_of(group.moves.dismissed.pop())
            if client is not None:
                self._connections.close(client, "its session moved or expired")
        while group.is_freed:
            group.is_freed = False
            self._connections.lock_waits.wake_reads(self._handler)
            for freed_id in group.parking.freed(group.locks):
                if freed_id in group.parking.sessions:  # or a freed write has dismissed it
                    self._resume(freed_id, date_ms)
        while group.released:
            adopted = group.released.pop()
            if adopted.session_id in self._tree.sessions:  # or a freed write has claimed it
                self._tracker.attached(adopted.session_id, adopted.timeout_ms)
        if self._state.cache_marks.is_freed:  # by a request that was parked at a lock
            self.resume_freed(date_ms)

    def _apply(
        self,
        session_id: int,
        owner: tuple[int, int, int],
        frames: bytes,
        date_ms: int,
        client: Client | None,
    ) -> None:
        parking, group = self._state.parking, self._state.group
        if parking.sessions and self.stays_behind(session_id, owner, frames):
            self._close_if_dropped(session_id, client)
            self._schedule.is_due = True
            return
        shards, directory = (None, None) if group is None else (group.shards, group.directory)
        policy_version = self._state.gate.policy.version
        request = client.begin_apply(self._handler) if client is not None else None
        out: list[bytes] | None = None
        before = 0
        if client is not None and request is not None:
            out, before = client.out, len(client.out)
            if not before:
                self._connections.dirty.append(client)
        blocked = self._tree.apply_frames(session_id, owner, frames, date_ms, out)
        if blocked is not None:
            parking.park(session_id, frames[blocked[0] :], blocked[1])
            if blocked[1] == RUNNER:
                self._schedule.is_due = True
            else:
                self._data_cap.checks_all = True
        if group is not None and (group.shards is not shards or group.directory is not directory):
            self._member.tell_layout(client, before)
        elif self._state.gate.policy.version != policy_version:
            self._member.tell_layout(client, before, is_new=False)
        if client is None or request is None:
            return
        assert len(request[2]) == len(frames)
        if len(client.out) > before:
            client.traffic.count_writes(len(client.out) - before, self._handler.now_ms - request[3])
        if blocked is not None:
            client.park(request, blocked[0])
            self._connections.lock_waits.clients[client.number] = client
            self._close_if_dropped(session_id, client)
        elif request[1] is _CLOSE:
            self._connections.close(client, "the client closed its session")
        elif client.outstanding_bytes:
            client.advance(self._handler)

    def stays_behind(self, session_id: int, owner: tuple[int, int, int], frames: bytes) -> bool:
        """Park these frames if earlier ones of their connection are parked."""
        session = self._tree.sessions.get(session_id)
        is_owner = session is not None and session.owner == owner
        return is_owner and self._state.parking.keeps_behind(session_id, frames)

    def _close_if_dropped(self, session_id: int, client: Client | None) -> None:
        if client is not None and not self._state.parking.sessions[session_id].runs:
            self._connections.close(client, "too many writes wait for locks")

    def _resume(self, session_id: int, date_ms: int) -> None:
        """A local client's frames go in its own runs, since its reads lie between those."""
        parked = self._state.parking.drop(session_id)
        assert parked is not None
        owner, frames = self._tree.sessions[session_id].owner, b"".join(parked.runs)
        client = self._member.client_of(owner)
        sizes: list[int] = []
        if client is not None:
            assert client.is_parked
            client.is_parked = False
            self._connections.lock_waits.clients.pop(client.number, None)
            sizes = [len(request[2]) for request in client.pending if request[0] is Due.APPLY]
        at = 0
        for size in sizes or [len(frames)]:
            if at < len(frames):
                local = client if client is not None and not client.ended else None
                self._apply(session_id, owner, frames[at : at + size], date_ms, local)
            at += size
        self._state.parking.keep_waits(session_id, parked)


def is_of_its_epoch(run: Ran, context: ApplyContext) -> bool:
    """A later leader does not know which objects the outcomes of an earlier one are about."""
    return run.epoch == context.epoch
