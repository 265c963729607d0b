"""The state machine of a node: applies committed batches to the tree, and answers local clients.

Invariants:
    * replicated state is in the tree and changes only in ``apply`` and ``restore``, as a function
      of payload and context; everything else is local to this node
    * a read sees exactly the writes that its client sent before it, because the reads behind a run
      are answered before the next run is applied
    * a session has one attachment; when it moves or ends, this node closes its connection
"""

from collections.abc import Iterable, Iterator
from typing import Final

from quorate.errors import InvariantBroken
from quorate.protocol.connection import FrameKind
from quorate.replication.state_machine import ApplyContext
from quorate.service.access.departures import Departures
from quorate.service.batch import (
    FRAMES,
    FRAMES_HEAD,
    AddIdentities,
    Attach,
    BackupCut,
    Dismiss,
    Expire,
    Found,
    Open,
    Ran,
    Reap,
    Run,
    Wake,
    read_run,
)
from quorate.service.client import RequestHandler
from quorate.service.config_znode import WRITER_CONNECTION, ConfigZnodeWriter
from quorate.service.connections import Connections
from quorate.service.groups.member import GroupMember
from quorate.service.limits.data_cap import DataCap
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.service.parking_state_machine import ParkingStateMachine
from quorate.service.rare_requests import RareRequests
from quorate.service.sessions.expiry import SessionExpiry
from quorate.service.sessions.handshake import Handshakes
from quorate.service.submissions import Submissions
from quorate.tree.access.logins import has_void_password
from quorate.tree.objects.audits import Audit
from quorate.tree.objects.classes import Switch
from quorate.tree.sessions.sessions import Owner
from quorate.tree.tree import Tree

_FRAMES_HEAD_BYTES: Final = FRAMES_HEAD.size
_frames_head_at: Final = FRAMES_HEAD.unpack_from
_CLOSE: Final = FrameKind.CLOSE  # quicker than the enum member


class TreeStateMachine:
    """The ``StateMachine`` of a server's replica.

    Attributes:
        is_catching_up: the digest is being rebuilt after a restore.
    """

    def __init__(
        self,
        handler: RequestHandler,
        tree: Tree,
        connections: Connections,
        submissions: Submissions,
        handshakes: Handshakes,
        requests: RareRequests,
        expiry: SessionExpiry,
        departures: Departures,
        members: ConfigZnodeWriter,
        member: GroupMember,
        data_cap: DataCap,
        schedule: RunnerSchedule,
    ) -> None:
        self.is_catching_up = False
        self._handler = handler
        self._tree = tree
        self._connections = connections
        self._submissions = submissions
        self._handshakes = handshakes
        self._requests = requests
        self._expiry = expiry
        self._departures = departures
        self._members = members
        self._member = member
        self._data_cap = data_cap
        self._parking = ParkingStateMachine(
            handler, tree, connections, submissions, expiry.tracker, member, data_cap, schedule
        )
        self._state = tree.state
        self._feeds = tree.feeds
        self._clients = connections.clients
        self._tracker = expiry.tracker

    def apply(self, payload: bytes, context: ApplyContext) -> None:
        """Apply a committed batch: state on every node, replies where its clients are.

        Raises:
            RemoteProtocolError: the payload is malformed, which only a bug can commit.
        """
        self._tree.begin_batch(context.time_ms, context.level)
        position, end = 0, len(payload)
        while position < end:
            if payload[position] == FRAMES:
                head: tuple[int, int, int, int] = _frames_head_at(payload, position)
                _, session_id, number, length = head
                start = position + _FRAMES_HEAD_BYTES
                position = start + length
                frames = payload[start:position]
                state = self._state
                if state.group is None and not (state.may_park or state.parking.sessions):
                    self._apply_frames(session_id, number, frames, context)
                else:
                    self._parking.apply_frames(session_id, number, frames, context)
            else:
                run, position = read_run(payload, position)
                self._apply_run(run, context)
        if self._feeds.live:
            self._feeds.push()
        self._state.work.pulse()
        self._tree.fold_changes()

    def snapshot(self) -> Iterator[bytes]:
        """Begin a snapshot of the tree; it excludes watches and connections."""
        return self._tree.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the tree. Clients are disconnected: they missed events and perhaps replies.

        Raises:
            CorruptData: the bytes are not a complete snapshot; the tree is undefined.
        """
        for client in list(self._clients.values()):
            self._connections.close(client, "this node loaded a snapshot")
        self._submissions.in_log_bytes = self._submissions.queue.size_bytes
        self._submissions.in_log_runs = 0
        self._tree.restore(chunks)
        self._tree.bind_classes()
        if self._state.group is not None:
            self._data_cap.checks_all = True  # writes may be parked
        self.is_catching_up = True
        self._members.forget()
        if self._tracker.is_leading:
            self._tracker.lead(self._tree, self._handler.now_ms, self._tracker.epoch)

    def digest(self) -> int:
        return self._tree.digest()

    def _apply_frames(
        self, session_id: int, number: int, frames: bytes, context: ApplyContext
    ) -> None:
        tree = self._tree
        owner = (context.node, context.incarnation, number)  # equal to an Owner, and cheaper
        self._tracker.applied(session_id)
        if not context.local:
            tree.apply_frames(session_id, owner, frames, context.date_ms, None)
            return
        submissions = self._submissions
        submissions.in_log_bytes = max(0, submissions.in_log_bytes - len(frames))
        submissions.in_log_runs = max(0, submissions.in_log_runs - 1)
        client = self._clients.get(number)
        request = client.begin_apply(self._handler) if client is not None else None
        if client is None or request is None:
            tree.apply_frames(session_id, owner, frames, context.date_ms, None)
            return
        _due, kind, _frames, since_ms = request
        assert len(_frames) == len(frames)
        out = client.out
        if not out:
            self._connections.dirty.append(client)
        before = len(out)
        tree.apply_frames(session_id, owner, frames, context.date_ms, out)
        client.traffic.count_writes(len(out) - before, self._handler.now_ms - since_ms)
        if kind is _CLOSE:
            self._connections.close(client, "the client closed its session")
        elif client.outstanding_bytes:
            client.advance(self._handler)

    def _apply_run(self, run: Run, context: ApplyContext) -> None:
        match run:
            case Open():
                self._apply_open(run, context)
            case Attach():
                self._apply_attach(run, context)
            case AddIdentities():
                self._apply_identities(run, context)
            case Expire():
                self._expiry.expire_sessions(run, context)
            case Dismiss():
                self._departures.dismiss(run.sessions if run.epoch == context.epoch else ())
            case Switch():
                self._tree.switch(run, context.epoch, context.date_ms)
            case Audit():
                self._tree.audit(run, context.date_ms)
            case Wake():
                self._tree.wake(run.path, context.date_ms)
            case Ran():
                self._parking.apply_outcome(run, context)
            case Found():
                self._member.found(run)
            case BackupCut():
                self._member.cut_for_backup(run.number, run.wait_ms, context.date_ms)
            case Reap(paths):
                for path in paths:
                    self._tree.reap(path, context.time_ms)
                if self._state.cache_marks.is_freed:
                    self._parking.resume_freed(context.date_ms)
            case _:
                raise InvariantBroken(f"cannot apply {type(run).__name__}")

    def _apply_open(self, run: Open, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        session = self._tree.open_session(run.password, run.timeout_ms, owner, run.identities)
        self._tracker.attached(session.session_id, run.timeout_ms)
        if context.local and run.connection == WRITER_CONNECTION:
            self._members.opened(session)
        client = self._clients.get(run.connection) if context.local else None
        if client is not None:
            self._handshakes.finish(client, session)

    def _apply_attach(self, run: Attach, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        known = self._tree.sessions.get(run.session_id)
        former = known.owner if known is not None else None
        session = self._tree.attach_session(
            run.session_id, run.password, run.timeout_ms, owner, run.identities
        )
        client = self._clients.get(run.connection) if context.local else None
        if session is None:
            if client is not None:
                self._handshakes.refuse(client)
            return
        if former is not None and former != owner:
            self._expiry.close_attachment(former)
        self._tracker.check_rights(self._state, session)
        self._tracker.attached(session.session_id, run.timeout_ms)
        if client is not None:
            self._handshakes.finish(client, session)
            self._parking.repeat_recalls(session.session_id)

    def _apply_identities(self, run: AddIdentities, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        if has_void_password(self._state.gate.policy, run.identities):
            self._departures.refuse_login(run.session_id, owner)
            return
        added = all(
            self._tree.add_identity(run.session_id, owner, *identity) for identity in run.identities
        )
        if (session := self._tree.sessions.get(run.session_id)) is not None:
            self._tracker.check_rights(self._state, session)
        client = self._clients.get(run.connection) if context.local else None
        request = client.begin_apply(self._handler) if client is not None else None
        if client is None or request is None:
            return
        assert request[1] is FrameKind.AUTH
        if not added:
            self._connections.close(client, "its session moved or expired")
            return
        self._requests.confirm_identities(client, request[2])
        client.advance(self._handler)
