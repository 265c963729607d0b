"""The client service: handles one node's ZooKeeper requests and applies committed batches.

It also opens and expires sessions, applies backpressure and closes connections.

It is pure, so the node process and the simulator drive the same code. Reads are answered from the
tree. Writes leave for the log as one payload per turn (one iteration of the driver's loop). When a
payload is committed it is applied, and each client gets its replies in one write.

    client_received -> ClientConnection -> Client (order) -> take_batch -> (log) -> apply
                                           Client (output) -> take_writes

Its collaborators decide and return; this class alone closes connections and appends to the log. The
driver owns sockets, clocks, disks and peers. A chunk of 16 writes costs one slice, one 21-byte
header and one queue entry on the way in: no object, callback or lookup per request.

Invariants:
    * replicated state is in ``tree`` and changes only in ``apply`` and ``restore``, as a function
      of payload and context; everything else is local to this node
    * runs of one connection are submitted in the order in which ``Client`` expects them back
    * the requests of a client are answered in order; a read sees exactly the writes sent before it,
      because the reads behind a run are answered before the next run is applied
    * a session has one attachment; when it moves or ends, this node closes its connection
    * a closed connection is in no table; its submitted writes are applied without replies
    * output is written before its connection is closed
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from quorate.errors import InvariantBroken, RemoteProtocolError
from quorate.protocol.connection import FrameKind
from quorate.protocol.extensions import (
    OWN_CLIENT,
    OWN_SESSION_PREFIX,
    Granted,
    SocketAddress,
    encode_granted,
    is_own_session,
    parse_negotiate,
)
from quorate.protocol.four_letter import ServerInfo, ServiceStatistics
from quorate.protocol.handshake import (
    PASSWORD_BYTES,
    ConnectRequest,
    encode_connected,
    encode_refused,
    parse_connect,
)
from quorate.protocol.jute import encode_buffer
from quorate.protocol.zookeeper import (
    REPLY_HEADER,
    REPLY_SIZE,
    REQUEST_HEADER,
    ErrorCode,
    Xid,
    encode_reply,
)
from quorate.replication.state_machine import ApplyContext
from quorate.service.admission import AdmissionControl
from quorate.service.audit_trail import make_tree
from quorate.service.authenticator import BEFORE_AUTH, Authenticator, Credentials
from quorate.service.batch import (
    DISCONNECT_ONLY,
    FRAMES,
    FRAMES_HEAD,
    AddIdentities,
    Attach,
    Expire,
    Frames,
    Open,
    Reap,
    Run,
    Wake,
    encode_frames_head,
    encode_run,
    read_run,
)
from quorate.service.client import Client, RequestHandler
from quorate.service.config_znode import WRITER_CONNECTION, ConfigZnodeWriter, members_znode
from quorate.service.counters import ChangedTimeout, ClosedConnection, Counters
from quorate.service.data_cap import MARGIN_FACTOR, DataCap
from quorate.service.fair_queue import FairQueue
from quorate.service.four_letter_words import FourLetterWords
from quorate.service.hangups import CLOSE_FRAME, HangupTimers, grant_hangup_ms
from quorate.service.inspector import ServiceInspector
from quorate.service.lost_history import LostHistory
from quorate.service.read_only_mode import ReadOnlyMode
from quorate.service.reconfigurations import Reconfigurations
from quorate.service.refusals import may_follow, note_refused
from quorate.service.session_tracker import SessionTracker
from quorate.service.settings import ServiceSettings
from quorate.service.watch_requests import answer_watch_request, tell_withheld_events
from quorate.tree.audits import Audit
from quorate.tree.classes import Switch
from quorate.tree.once import reply_to_refused
from quorate.tree.refused import Refused
from quorate.tree.sessions import Owner, Session
from quorate.tree.watches import ClientWatches
from quorate.tree.znode import encode_stat

__all__ = ["ClientService", "ServerInfo", "ServiceSettings", "ServiceStatistics"]

READ_POINTS_MAX: Final = 2
"""Maximum outstanding read points (read barriers); more would only add rounds for the same
reads.
"""

_CHANGED_TIMEOUTS_MAX: Final = 100  # between two ticks; the log is rate-limited anyway
_FRAMES_HEAD_BYTES: Final = FRAMES_HEAD.size
_frames_head_at: Final = FRAMES_HEAD.unpack_from
_BEFORE_SESSION: Final = frozenset({FrameKind.CONNECT, FrameKind.WORD, FrameKind.BROKEN})
_NEEDS_QUORUM: Final = frozenset({FrameKind.WRITES, FrameKind.SYNC, FrameKind.RECONFIG})
_OVER_LIMIT: Final = {
    FrameKind.REFUSED: ErrorCode.BAD_ARGUMENTS,
    FrameKind.NO_SPACE: ErrorCode.QUOTA_EXCEEDED,
}
# Enum member lookup is slow in Python 3.11, and every request uses these.
_READ: Final = FrameKind.READ
_PING: Final = FrameKind.PING
_AUTH: Final = FrameKind.AUTH
_WRITES: Final = FrameKind.WRITES
_CLOSE: Final = FrameKind.CLOSE
_OK: Final = int(ErrorCode.OK)
_PING_XID: Final = int(Xid.PING)
_NO_ZXID: Final = 0
"""In replies that may precede ``setWatches``. Some clients restore their watches as of the highest
zxid in any reply, and would miss the changes up to it.
"""


class ClientService(RequestHandler):
    """Serves ZooKeeper clients of one node; a ``StateMachine``, and their ``RequestHandler``.

    Args:
        node_id: this node.
        incarnation: which start of it; with a connection's number it names an attachment.
        settings: bounds and timeouts.
        random_bytes: secure random source for session passwords.
    """

    def __init__(
        self,
        *,
        node_id: int,
        incarnation: int,
        settings: ServiceSettings,
        random_bytes: Callable[[int], bytes],
    ) -> None:
        assert node_id >= 1
        self.node_id = node_id
        self.incarnation = incarnation
        self.settings = settings
        self.now_ms = 0
        self._random_bytes = random_bytes
        self._clients: dict[int, Client] = {}
        self._handshake_due_ms: dict[int, int] = {}  # in connection order, so sorted by deadline
        self._unserved_since_ms: int | None = None
        self._is_disk_full = False
        self._refuses_writes = False  # of some clients at least
        self._is_catching_up = False  # the digest is being rebuilt after a restore
        # Towards the log.
        self._parts: list[tuple[bytes, bytes]] = []  # head and frames of each run
        self._queue = FairQueue(settings.overload_bytes)  # runs that wait for capacity in the log
        self._in_log_bytes = 0  # including queued runs
        self._in_log_runs = 0
        self._token = 0  # of the newest read point
        self._token_open = False  # that read point is not requested yet
        self._barriers: dict[int, list[Client]] = {}  # by token: clients with a sync or reconfig
        self._readers: dict[int, list[Client]] = {}  # by token: clients with reads, each once
        # Towards the driver.
        self.changed_timeouts: list[ChangedTimeout] = []
        self._dirty: list[Client] = []  # have output
        self._to_close: list[Client] = []  # to be closed at the end of the turn
        self._full: list[Client] = []  # filled their output this turn
        self._full_before: list[Client] = []  # filled it last turn; flushed since
        self._closings: list[int] = []
        self._closed_connections: list[ClosedConnection] = []
        self._pauses: list[int] = []
        self._paused: dict[int, Client] = {}
        # Collaborators.
        self.watches = ClientWatches(settings.watches_per_connection_max, settings.watches_max)
        self.tree = make_tree(self.watches, settings)
        self._state = self.tree.state
        self.data_cap = DataCap(self._state)
        self.authenticator = Authenticator(settings, random_bytes)
        self.read_only = ReadOnlyMode(
            node_id, incarnation, random_bytes, is_allowed=settings.read_only
        )
        self.reconfigurations = Reconfigurations(is_allowed=settings.reconfigurable)
        self.members = ConfigZnodeWriter(random_bytes, settings)
        self._session_tracker = SessionTracker(settings)
        self._lost_history = LostHistory(settings.sessions_max)
        self.is_skipped: Callable[[int], bool] | None = None  # a zxid from before a restore
        self._hangups = HangupTimers(settings.sessions_max)
        self._admission = AdmissionControl(settings)
        self._counters = Counters()
        inspector = ServiceInspector(self._clients, self.tree, self.watches)
        self.words = FourLetterWords(
            inspector, self.statistics, self._clients, self._counters, settings
        )

    # ---- driver input: clients -----------------------------------------------------------------

    def client_opened(
        self,
        connection: int,
        address: str,
        now_ms: int,
        port: int = 0,
        local: SocketAddress = ("", 0),
    ) -> None:
        """A client connected from this host; the number is never used again in this process."""
        assert connection not in self._clients
        self.now_ms = self._admission.unfinished.now_ms = now_ms
        self._clients[connection] = Client(
            connection,
            address,
            self._admission.enter(connection),
            Credentials(is_admitted=not self.settings.required_schemes),
            dirty=self._dirty,
            to_close=self._to_close,
            is_fresh=self.settings.fresh_reads,
            port=port,
            local=local,
            since_ms=now_ms,
        )
        self._handshake_due_ms[connection] = now_ms + self.settings.handshake_timeout_ms

    def client_refused(self) -> None:
        """Count a connection rejected by a connection limit."""
        self._counters.refused += 1

    def client_certified(self, connection: int, subject: str) -> None:
        """Record the subject of the client's certificate, before its first bytes."""
        client = self._clients.get(connection)
        if client is not None:
            client.credentials.set_subject(subject)

    def client_received(self, connection: int, data: bytes, now_ms: int) -> None:
        """Process a chunk of untrusted bytes from a client."""
        client = self._clients.get(connection)
        if client is None:
            return
        self.now_ms = now_ms
        self._counters.bytes_in += len(data)
        if client.session is not None:
            self._session_tracker.hear(client.session.session_id)
        for kind, piece in client.bytes_in.receive(data):
            if client.ended:
                return
            if not client.credentials.is_admitted and kind not in BEFORE_AUTH:
                client.take_in(FrameKind.DENIED, piece, self)
            elif (kind is _READ or kind is _PING) and client.is_idle:
                self.answer(client, kind, piece)
            elif kind is _READ and client.may_wait:
                client.wait_for(piece, self.join_read_point(client))
            elif kind is _WRITES and (
                self.data_cap.is_draining
                or (self._in_log_bytes + client.outstanding_bytes + len(piece)) * MARGIN_FACTOR
                > self.data_cap.bytes_max - self._state.size_bytes
            ):
                self.data_cap.take_in(client, piece, self._in_log_bytes, self)
            elif kind in _BEFORE_SESSION:
                self._take_opening(client, kind, piece)
            else:
                client.take_in(kind, piece, self)
        if (
            client.outstanding_bytes  # 0 if all requests were answered at once
            and not client.paused
            and self._admission.should_pause(client, self._in_log_bytes)
        ):
            self._pause(client)

    def client_closed(self, connection: int, by_client: bool = False) -> None:
        """A connection is gone. Its session stays, unless the client has a hang-up timeout."""
        client = self._clients.get(connection)
        if client is not None:
            if by_client and client.hangup_timeout_ms and client.session is not None:
                self._hangups.start(client.session.session_id, connection, client.hangup_timeout_ms)
            self._end(client, "hung up")
            client.out.clear()

    def client_congested(self, connection: int, congested: bool) -> None:
        """Apply or lift backpressure: the transport's buffer is over or under its limit."""
        client = self._clients.get(connection)
        if client is None:
            return
        client.congested = congested
        if congested:
            client.full = True
            if not client.paused:
                self._pause(client)
        else:
            self._resume_output(client)

    # ---- driver input: time, leadership, disk --------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Close overdue handshakes and requests; propose to expire silent sessions."""
        self.now_ms = now_ms
        if self._is_catching_up:
            self._is_catching_up = self.tree.catch_up()
        if self.watches.unswept:
            self.watches.sweep()
        if self.data_cap.waiting:
            self.data_cap.decide_waiting(self._in_log_bytes, self)
        due = self._handshake_due_ms
        while due:
            connection = next(iter(due))
            if due[connection] > now_ms:
                break
            self._close(self._clients[connection], "no handshake in time")
        self._admission.unfinished.now_ms = now_ms
        if self._admission.unfinished.since_ms:
            self._close_unfinished()
        passed_ms = self._session_tracker.listen(now_ms, self.tree.time_ms)
        if not self._is_disk_full:  # on a full disk, proposals would only pile up
            for run in self._session_tracker.proposals(self.tree, now_ms):
                self._submit_run(run)
            # Without a leader no client can resume its session, so that time does not count.
            if self._hangups.count and self._unserved_since_ms is None:
                self._close_abandoned_sessions(passed_ms)
        if self._unserved_since_ms is not None:
            self._on_unserved(now_ms - self._unserved_since_ms)
        if self.reconfigurations.outstanding:
            self._answer_reconfigurations()

    def _close_abandoned_sessions(self, passed_ms: int) -> None:
        """Close the sessions of clients that hung up and did not come back in time."""
        for session_id, connection in self._hangups.advance(passed_ms):
            session = self.tree.sessions.get(session_id)
            owner = Owner(self.node_id, self.incarnation, connection)
            if session is not None and session.owner == owner:
                self._submit_frames(session_id, connection, CLOSE_FRAME)

    def set_leading(self, leading: bool, now_ms: int, epoch: int = 0) -> None:
        """Report whether this node is the established leader; a new one resets session timers."""
        self.now_ms = now_ms
        if leading:
            if not self._session_tracker.is_leading or self._session_tracker.epoch != epoch:
                self._session_tracker.lead(self.tree, now_ms, epoch)
        else:
            self._session_tracker.follow()

    def set_serving(self, serving: bool, now_ms: int, *, may_read: bool = False) -> None:
        """Whether a leader is known; if not, whether this member could be read without one.

        Pings are answered here, so a client of a node that is cut off would believe in its session
        while the leader expires it. Without a leader the node disconnects clients after a third of
        their timeout, in time to go elsewhere.
        """
        self.now_ms = now_ms
        if serving:
            self._unserved_since_ms = None
        elif self._unserved_since_ms is None:
            self._unserved_since_ms = now_ms
        if self.read_only.set_serving(serving=serving, may_read=may_read):
            self._refuses_writes = self._is_disk_full
            for client in list(self._clients.values()):
                if client.is_read_only:
                    self._close(client, "somebody leads again")

    def set_full(self, is_full: bool) -> None:
        """Whether the disk of this node is full: then it refuses writes and new sessions.

        Writes are answered ``THROTTLED_OP``: not done, try again (docs/disks.md).
        """
        self._is_disk_full = is_full
        self._refuses_writes = is_full or self.read_only.is_on

    @property
    def has_notice(self) -> bool:
        """Whether a notice (the list of recently active sessions) is due for the leader."""
        return self._session_tracker.has_notice(self.now_ms)

    def take_notice(self, now_ms: int) -> bytes | None:
        """The notice for the leader, if one is due."""
        return self._session_tracker.take_notice(now_ms)

    def receive_notice(self, node: int, data: bytes, now_ms: int) -> None:  # noqa: ARG002
        """Process a follower's notice of active sessions.

        Raises:
            RemoteProtocolError: malformed; close that peer's link. Nothing happened.
        """
        self._session_tracker.receive_notice(data)

    # ---- towards the log -----------------------------------------------------------------------

    def take_batch(self) -> bytes | None:
        """The next payload for the log; call until it returns None."""
        parts = self._parts
        if self._queue.is_overloaded or (
            parts and self._in_log_bytes > self.settings.overload_bytes
        ):
            return self._queue.next_batch(parts, self._in_log_bytes)
        if not parts:
            return None
        payload = b"".join([piece for part in parts for piece in part])
        parts.clear()
        return payload

    def take_barriers(self) -> list[int]:
        """Read points that clients wait for: tokens to hand back with ``barrier_released``.

        Few are outstanding at a time; later clients share the next one.
        """
        if not self._wants_read_point:
            return []
        self._token_open = False
        return [self._token]

    @property
    def _wants_read_point(self) -> bool:
        if not self._token_open:
            return False
        return len(self._barriers) - self.reconfigurations.outstanding <= READ_POINTS_MAX

    def barrier_released(self, token: int) -> None:
        """Everything up to this read point has been applied here."""
        waiting = self._barriers.pop(token, [])
        for client in waiting:
            if not client.ended:
                client.release_sync()
        for client in (*waiting, *self._readers.pop(token, ())):
            if not client.ended:
                client.advance(self)
        if self._lost_history.waiting:
            self._lost_history.judge(token, self.tree.zxid)

    def update_config_znode(self, wanted: bytes | None) -> bool:
        """Update ``/zookeeper/config``; return whether work remains.

        Args:
            wanted: the desired data; None if another node writes it.
        """
        run = self.members.next_run(self.tree, wanted)
        if isinstance(run, Open):
            self._submit_run(run)
        elif isinstance(run, Frames):
            self._submit_frames(run.session_id, run.connection, run.frames)
        return self.members.is_busy

    def reconfig_done(self, token: int, code: ErrorCode | None, version: int = 0) -> None:
        """A request of ``reconfigurations`` has ended; see ``Reconfigurations.finish``."""
        (client,) = self._barriers[token]
        connection = 0 if client.ended else client.number
        self.reconfigurations.finish(token, connection, code, version)
        self._answer_reconfigurations()

    def _answer_reconfigurations(self) -> None:
        """Answer reconfigurations that the tree shows as done, and pings behind the others."""
        for token in self.reconfigurations.take_finished(members_znode(self.tree)):
            self.barrier_released(token)
        for token, clients in list(self._barriers.items()):
            if token < 0:
                for client in clients:
                    client.answer_pings(self)

    def propose(self, runs: list[Run]) -> None:
        """Submit runs of the leader's own."""
        for run in runs:
            self._submit_run(run)

    def _submit_run(self, run: Run) -> None:
        self._parts.append((encode_run(run), b""))

    def _submit_frames(self, session_id: int, connection: int, frames: bytes) -> None:
        size = len(frames)
        self._parts.append((encode_frames_head(session_id, connection, size), frames))
        self._in_log_bytes += size
        self._in_log_runs += 1

    # ---- StateMachine --------------------------------------------------------------------------

    def apply(self, payload: bytes, context: ApplyContext) -> None:
        """Apply a committed batch: state on every node, replies where its clients are.

        Raises:
            RemoteProtocolError: the payload is malformed, which only a bug can commit.
        """
        self.tree.begin_batch(context.time_ms, context.level)
        position, end = 0, len(payload)
        while position < end:
            if payload[position] == FRAMES:
                head: tuple[int, int, int, int] = _frames_head_at(payload, position)
                _, session_id, number, length = head
                start = position + _FRAMES_HEAD_BYTES
                position = start + length
                frames = payload[start:position]
                self._apply_frames(session_id, number, frames, context)
            else:
                run, position = read_run(payload, position)
                self._apply_run(run, context)
        self.tree.fold_changes()

    def snapshot(self) -> Iterator[bytes]:
        """Begin a snapshot of the tree; it excludes watches and connections."""
        return self.tree.snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the tree. Clients are disconnected: they missed events and perhaps replies.

        Raises:
            CorruptData: the bytes are not a complete snapshot; the tree is undefined.
        """
        for client in list(self._clients.values()):
            self._close(client, "this node loaded a snapshot")
        self._in_log_bytes, self._in_log_runs = self._queue.size_bytes, 0
        self.tree.restore(chunks)
        self.tree.bind_classes()
        self._is_catching_up = True
        self.members.forget()
        if self._session_tracker.is_leading:
            self._session_tracker.lead(self.tree, self.now_ms, self._session_tracker.epoch)

    def digest(self) -> int:
        return self.tree.digest()

    def _apply_frames(
        self, session_id: int, number: int, frames: bytes, context: ApplyContext
    ) -> None:
        tree = self.tree
        owner = (context.node, context.incarnation, number)  # equal to an Owner, and cheaper
        self._session_tracker.applied(session_id)
        client = self._clients.get(number) if context.local else None
        request = None
        if context.local:
            self._in_log_bytes = max(0, self._in_log_bytes - len(frames))
            self._in_log_runs = max(0, self._in_log_runs - 1)
        if client is not None:
            request = client.begin_apply(self)
        if client is None or request is None:
            tree.apply_frames(session_id, owner, frames, context.date_ms, None)
            return
        _due, kind, _frames, since_ms = request
        assert len(_frames) == len(frames)
        out = client.out
        if not out:
            self._dirty.append(client)
        before = len(out)
        tree.apply_frames(session_id, owner, frames, context.date_ms, out)
        client.traffic.count_writes(len(out) - before, self.now_ms - since_ms)
        if kind is _CLOSE:
            self._close(client, "the client closed its session")
        elif client.outstanding_bytes:
            client.advance(self)

    def _apply_run(self, run: Run, context: ApplyContext) -> None:
        match run:
            case Open():
                self._apply_open(run, context)
            case Attach():
                self._apply_attach(run, context)
            case AddIdentities():
                self._apply_identities(run, context)
            case Expire():
                self._apply_expire(run, context)
            case Switch():
                self.tree.switch(run, context.epoch, context.date_ms)
            case Audit():
                self.tree.audit(run, context.date_ms)
            case Wake():
                self.tree.wake(run.path, context.date_ms)
            case Reap(paths):
                for path in paths:
                    self.tree.reap(path, context.time_ms)
            case _:
                raise InvariantBroken(f"cannot apply {type(run).__name__}")

    def _apply_open(self, run: Open, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        session = self.tree.open_session(run.password, run.timeout_ms, owner, run.identities)
        self._session_tracker.attached(session.session_id, run.timeout_ms)
        if context.local and run.connection == WRITER_CONNECTION:
            self.members.opened(session)
        client = self._clients.get(run.connection) if context.local else None
        if client is not None:
            self._finish_handshake(client, session)

    def _apply_attach(self, run: Attach, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        known = self.tree.sessions.get(run.session_id)
        former = known.owner if known is not None else None
        session = self.tree.attach_session(
            run.session_id, run.password, run.timeout_ms, owner, run.identities
        )
        client = self._clients.get(run.connection) if context.local else None
        if session is None:
            if client is not None:
                self._refuse_session(client)
            return
        if former is not None and former != owner:
            self._close_attachment(former)
        self._session_tracker.attached(session.session_id, run.timeout_ms)
        if client is not None:
            self._finish_handshake(client, session)

    def _apply_identities(self, run: AddIdentities, context: ApplyContext) -> None:
        owner = Owner(context.node, context.incarnation, run.connection)
        added = all(
            self.tree.add_identity(run.session_id, owner, *identity) for identity in run.identities
        )
        client = self._clients.get(run.connection) if context.local else None
        request = client.begin_apply(self) if client is not None else None
        if client is None or request is None:
            return
        assert request[1] is _AUTH
        if not added:
            self._close(client, "its session moved or expired")
            return
        self._confirm_identities(client, request[2])
        client.advance(self)

    def _apply_expire(self, run: Expire, context: ApplyContext) -> None:
        if run.epoch != context.epoch:
            return  # proposed by an earlier leader; the current one may have heard them since
        for session_id, *holder in run.sessions:
            session = self.tree.sessions.get(session_id)
            if session is None or session.owner != tuple(holder):
                continue  # already ended, or the client has reconnected
            if run.as_of_ms == DISCONNECT_ONLY:
                self._close_attachment(session.owner)
            elif context.time_ms <= run.as_of_ms + session.timeout_ms // 2:  # else it is stale
                self.tree.expire_session(session_id)
                self._counters.expired += 1
                self._session_tracker.ended(session_id)
                self._close_attachment(session.owner)
        if run.as_of_ms == DISCONNECT_ONLY:
            confirmed = self._session_tracker.confirm(run, context.time_ms)
            if confirmed is not None:
                self._submit_run(confirmed)

    def _close_attachment(self, owner: Owner) -> None:
        """Close the connection of a session that ended or moved, if it is on this node."""
        node, incarnation, connection = owner
        if (node, incarnation) == (self.node_id, self.incarnation):
            client = self._clients.get(connection)
            if client is not None:
                self._close(client, "its session moved or expired")

    # ---- handshake -----------------------------------------------------------------------------

    def _take_opening(self, client: Client, kind: FrameKind, piece: bytes) -> None:
        if kind is FrameKind.CONNECT:
            try:
                self._connect(client, parse_connect(piece))
            except RemoteProtocolError as error:
                self._close_malformed(client, str(error))
        elif kind is FrameKind.WORD:
            client.traffic.received += 1
            if piece == b"cons":  # do not list the asker: go-zookeeper needs a session on each line
                self._close(client, "four-letter word")
            client.notify(self.words.answer(piece))
            self._close(client, "four-letter word")
        else:
            assert kind is FrameKind.BROKEN
            self._close_malformed(client, piece.decode())

    def _connect(self, client: Client, request: ConnectRequest) -> None:
        client.has_read_only = request.has_read_only
        client.asks_read_only = request.is_read_only
        is_own = request.password == OWN_CLIENT or is_own_session(request.password)
        client.timeout_ms = self.settings.negotiate_timeout_ms(
            request.timeout_ms, is_own_client=is_own
        )
        self._handshake_due_ms.pop(client.number, None)
        seen = request.last_zxid_seen
        if request.session_id and self.is_skipped is not None and self.is_skipped(seen):
            self._refuse_lost_history(client, seen)
        elif self.read_only.accepts(request, self.tree.zxid):
            self._connect_read_only(client, request)
        elif seen <= self.tree.zxid:
            self._connect_through_log(client, request)
        elif not self._lost_history.is_lost(request):
            if self._unserved_since_ms is None:
                self._lost_history.suspect(request, self._open_token())
            self._close(client, "it has seen what this node has not yet")
        elif request.session_id:
            self._refuse_lost_history(client, seen)
        else:
            self._connect_through_log(client, request)

    def _refuse_lost_history(self, client: Client, seen: int) -> None:
        self._refuse_session(client, f"it has seen zxid {seen:#x}, which this cluster has lost")

    def _connect_through_log(self, client: Client, request: ConnectRequest) -> None:
        session_id = request.session_id
        if self._is_unserved_too_long(client.timeout_ms):
            self._close(client, "nobody leads")  # handshakes would only pile up
        elif self._is_disk_full:  # opening or moving a session is a write
            self._close(client, "the disk is full")
        elif session_id == 0 and len(self.tree.sessions) >= self.settings.sessions_max:
            self._close(client, "too many sessions")
        elif session_id == 0 or session_id > self.tree.zxid or session_id in self.tree.sessions:
            self._submit_handshake(client, request)
        else:  # its id is the zxid that opened it, which is applied here: the session has ended
            self._refuse_session(client)

    def _submit_handshake(self, client: Client, request: ConnectRequest) -> None:
        identities = self.authenticator.introduce(client.credentials, client.address)
        session_id, number, timeout_ms = request.session_id, client.number, client.timeout_ms
        if session_id == 0:
            prefix = OWN_SESSION_PREFIX if request.password == OWN_CLIENT else b""
            password = prefix + self._random_bytes(PASSWORD_BYTES - len(prefix))
            self._submit_run(Open(number, timeout_ms, password, identities))
            changed = self.changed_timeouts
            if timeout_ms != request.timeout_ms and len(changed) < _CHANGED_TIMEOUTS_MAX:
                changed.append(ChangedTimeout(client.address, request.timeout_ms, timeout_ms))
        else:
            self._submit_run(Attach(session_id, number, timeout_ms, request.password, identities))

    def _connect_read_only(self, client: Client, request: ConnectRequest) -> None:
        identities = self.authenticator.introduce(client.credentials, client.address)
        session = self.read_only.open_session(
            client, request, self.tree.sessions, identities, self.now_ms
        )
        if session is None:
            self._refuse_session(client)
            return
        client.is_read_only = True
        client.is_fresh = False
        self._finish_handshake(client, session)

    def _finish_handshake(self, client: Client, session: Session) -> None:
        """Answer the handshake and the requests pipelined behind it."""
        assert client.session is None
        client.session = session
        client.notify(
            encode_connected(
                session.timeout_ms,
                session.session_id,
                session.password,
                has_read_only=client.has_read_only,
                is_read_only=client.is_read_only,
            )
        )
        client.advance(self)

    def _refuse_session(self, client: Client, details: str = "") -> None:
        client.notify(encode_refused(has_read_only=client.has_read_only))
        self._close(client, "its session is over", details)

    # ---- RequestHandler: what a client's requests need -----------------------------------------

    def submit(self, client: Client, kind: FrameKind, frames: bytes) -> bool:
        """Append a request to this turn's log payload; False if it must be answered instead."""
        session = client.session
        assert session is not None
        if kind is not _WRITES or self._refuses_writes or client.refused_serial:
            if not self._may_log(client, kind, frames):
                return False
            if kind is _AUTH:
                identities = self.authenticator.prove(client.credentials, client.address, frames)
                if identities:
                    self._submit_run(AddIdentities(session.session_id, client.number, identities))
                return bool(identities)
        size = len(frames)  # _submit_frames, inlined on the hot path
        self._parts.append((encode_frames_head(session.session_id, client.number, size), frames))
        self._in_log_bytes += size
        self._in_log_runs += 1
        return True

    def _may_log(self, client: Client, kind: FrameKind, frames: bytes) -> bool:
        if self._refuses_writes and client.is_read_only:
            return False
        if kind in _OVER_LIMIT or (self._is_disk_full and kind is _WRITES):
            note_refused(client, frames)
            return False
        return not client.refused_serial or may_follow(client, frames)

    def ask_read_point(self, client: Client) -> int:
        """The read point of this turn; all syncs and reads of a turn share it."""
        token = self._open_token()
        self._barriers[token].append(client)
        return token

    def join_read_point(self, client: Client) -> int:
        """Like ``ask_read_point``, for a read; a client is listed once for all its reads."""
        token = self._open_token()
        if client.read_token != token:
            client.read_token = token
            self._readers.setdefault(token, []).append(client)
        return token

    def open_read_point(self) -> int:
        """A read point that is not requested yet, for a caller that is no client."""
        return self._open_token()

    def _open_token(self) -> int:
        if not self._token_open:
            self._token += 1
            self._token_open = True
            self._barriers[self._token] = []
        return self._token

    def is_waiting(self, token: int) -> bool:
        """Whether this read point is still outstanding."""
        return token in self._barriers

    def answer(self, client: Client, kind: FrameKind, frame: bytes) -> None:
        """Answer a request from local state."""
        if client.ended:
            return
        client.traffic.received += 1
        session = client.session
        assert session is not None
        try:
            if kind is _READ:
                out = client.out
                if not out:
                    self._dirty.append(client)
                self.tree.read(session, frame, client, out)
                client.out_bytes += len(out[-1])
                if client.out_bytes > self.settings.output_bytes_max:
                    self._limit_output(client, frame)
            elif kind is _PING:
                self._reply(client, _PING_XID, _OK)
            elif client.is_read_only and kind in _NEEDS_QUORUM:
                self._refuse_writes(client, frame, ErrorCode.NOT_READ_ONLY)
            else:
                self._answer_other(client, kind, frame, session)
        except RemoteProtocolError as error:
            self._close_malformed(client, str(error))

    def _limit_output(self, client: Client, frame: bytes) -> None:
        """Replace an oversized reply with an error; defer reads while the output is full."""
        size = len(client.out[-1])
        if size > self.settings.reply_bytes_max:
            _length, xid, _opcode = REQUEST_HEADER.unpack_from(frame)
            client.out[-1] = encode_reply(xid, self.tree.zxid, ErrorCode.MARSHALLING_ERROR)
            client.out_bytes -= size
        if client.out_bytes > self.settings.output_bytes_max and not client.full:
            client.full = True
            self._full.append(client)

    def _answer_other(
        self, client: Client, kind: FrameKind, frame: bytes, session: Session
    ) -> None:
        """Answer a request that is neither a read nor a ping."""
        xid = REQUEST_HEADER.unpack_from(frame)[1]
        if kind is FrameKind.SYNC:
            at = REQUEST_HEADER.size  # of the path, which the reply echoes; null has length -1
            size = int.from_bytes(frame[at : at + 4], signed=True)
            end = at + 4 + size if size > 0 else at + 4
            if size < -1 or end > len(frame):
                self._reply(client, xid, ErrorCode.MARSHALLING_ERROR)
            else:
                self._reply(client, xid, _OK, frame[at:end])
        elif frame is client.overtaking:
            self._close(client, "it must confirm a refusal first")
        elif kind is _WRITES:
            count = self._refuse_writes(client, frame, ErrorCode.THROTTLED_OP)
            self._counters.writes_refused += count
        elif kind is FrameKind.WATCH:
            client.notify(answer_watch_request(client, frame, self.tree, self.watches))
        elif kind is FrameKind.RECONFIG:
            self._answer_reconfig(client, frame, session)
        elif kind is _AUTH:
            self._answer_auth(client, frame, session)
        elif kind is FrameKind.NEGOTIATE:
            self._negotiate(client, xid, frame)
        elif kind in _OVER_LIMIT:
            client.notify(reply_to_refused(self._state, session, frame, _OVER_LIMIT[kind]))
        elif kind is FrameKind.DENIED:
            client.notify(encode_reply(xid, _NO_ZXID, ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH))
            self._close(client, "authentication is required")
        elif kind is _CLOSE:  # of a read-only session; others are closed through the log
            self._reply(client, xid, _OK)
            self._close(client, "the client closed its session")
        else:
            assert kind is FrameKind.UNKNOWN
            client.notify(encode_reply(xid, -1, ErrorCode.UNIMPLEMENTED))

    def _negotiate(self, client: Client, xid: int, frame: bytes) -> None:
        asked, settings = parse_negotiate(frame, REQUEST_HEADER.size), self.settings
        hangup_ms = client.hangup_timeout_ms = grant_hangup_ms(client, asked)
        granted = Granted(hangup_ms, settings.frame_bytes_max, settings.reply_bytes_max)
        client.notify(encode_reply(xid, _NO_ZXID, _OK, encode_granted(granted)))

    def _refuse_writes(self, client: Client, frames: bytes, code: ErrorCode) -> int:
        """Answer each of these frames with ``code``: it did not happen. Returns their number."""
        position, end, count = 0, len(frames), 0
        while position < end:
            length, xid, _opcode = REQUEST_HEADER.unpack_from(frames, position)
            self._reply(client, xid, code)
            position += 4 + length
            count += 1
        return count

    def _answer_auth(self, client: Client, frame: bytes, session: Session) -> None:
        """Answer an ``auth`` that bypasses the log: it proved nothing, or is read-only."""
        if client.is_read_only:
            identities = self.authenticator.prove(client.credentials, client.address, frame)
            if identities:  # valid on this connection only
                known = session.identities
                session.identities = (*known, *(new for new in identities if new not in known))
                self._confirm_identities(client, frame)
                return
        error, body = self.authenticator.answer(client.credentials, frame)
        client.notify(encode_reply(REQUEST_HEADER.unpack_from(frame)[1], _NO_ZXID, error, body))
        if error:
            self._close(client, "authentication failed")

    def _confirm_identities(self, client: Client, frame: bytes) -> None:
        confirmation = self.authenticator.confirm(client.credentials, frame)
        xid = REQUEST_HEADER.unpack_from(frame)[1]
        client.notify(encode_reply(xid, _NO_ZXID, _OK, confirmation))
        tell_withheld_events(client, self.tree, self.watches)

    def _answer_reconfig(self, client: Client, frame: bytes, session: Session) -> None:
        """Forward a ``reconfig`` to the leader, or answer it with its outcome."""
        xid = REQUEST_HEADER.unpack_from(frame)[1]
        znode = members_znode(self.tree)
        if not self.reconfigurations.has_outcome(client.number):
            try:
                token = self.reconfigurations.begin(session, frame, znode)
            except Refused as refused:
                client.release_sync()
                self._reply(client, xid, refused.code)
                return
            self._barriers[token] = [client]
            client.wait_on(FrameKind.RECONFIG, frame, token)
            return
        code = self.reconfigurations.take_outcome(client.number)
        if code is None:
            self._close(client, "nobody knows whether the members changed")
        elif code is not ErrorCode.OK:
            self._reply(client, xid, code)
        else:
            self._reply(client, xid, _OK, encode_buffer(znode.data) + encode_stat(znode))

    def _reply(self, client: Client, xid: int, error: int, body: bytes = b"") -> None:
        client.notify(REPLY_HEADER.pack(REPLY_SIZE + len(body), xid, self.tree.zxid, error) + body)

    # ---- driver output -------------------------------------------------------------------------

    def take_writes(self) -> list[tuple[int, bytes]]:
        """The output of this turn: one buffer per connection."""
        for client in self._full_before:
            if not client.congested and not client.ended:
                self._resume_output(client)
        for client in self._to_close:
            self._close(client, "too many watches")
        self._to_close.clear()
        writes = []
        for client in self._dirty:
            out = client.out
            if out:  # empty if the client has disconnected
                data = out[0] if len(out) == 1 else b"".join(out)
                self._counters.bytes_out += len(data)
                client.traffic.sent += len(out)
                writes.append((client.number, data))
                out.clear()
                client.out_bytes = 0
        self._dirty.clear()
        if self._full or self._full_before:
            self._full_before, self._full = self._full, []
        return writes

    def take_closed_connections(self) -> list[ClosedConnection]:
        """Connections that ended, and why."""
        closed_connections, self._closed_connections = self._closed_connections, []
        return closed_connections

    @property
    def wants_turn(self) -> bool:
        """Whether another turn is due at once, without waiting for bytes or time.

        Answers admit requests that were held; they must not wait for the next tick.
        """
        if (
            self._parts
            or self._wants_read_point
            or (self._queue.is_overloaded and self._queue.has_capacity(self._in_log_bytes))
        ):
            return True
        return bool(self._full_before) and any(not c.congested for c in self._full_before)

    @property
    def has_output(self) -> bool:
        """Whether one of the ``take_`` methods for the driver has something."""
        return (
            bool(self._dirty or self._full or self._full_before or self._to_close)
            or self.has_connection_changes
        )

    @property
    def has_connection_changes(self) -> bool:
        """Whether connections may have to be closed, paused or resumed."""
        if self._closings or self._pauses or self._closed_connections:
            return True
        return len(self._paused) > 0

    def take_closings(self) -> list[int]:
        """Connections to be closed once their output has left."""
        closings, self._closings = self._closings, []
        return closings

    def take_pauses(self) -> list[int]:
        """Connections not to be read from for now."""
        pauses, self._pauses = self._pauses, []
        return [connection for connection in pauses if connection in self._paused]

    def take_resumes(self) -> list[int]:
        """Connections to be read from again. Taken after ``take_pauses``."""
        if not self._paused or self._in_log_bytes > self.settings.outstanding_bytes_max // 2:
            return []
        resumed = [client for client in self._paused.values() if self._admission.may_resume(client)]
        for client in resumed:
            client.paused = False
            del self._paused[client.number]
        return [client.number for client in resumed]

    @property
    def closed(self) -> dict[str, int]:
        """How many connections ended, by reason."""
        return self._counters.closed

    def statistics(self) -> ServiceStatistics:
        """Counters since the start of this process."""
        return self._counters.statistics(
            self.tree,
            [client.traffic for client in self._clients.values()],
            watches=len(self.watches),
            runs=self._in_log_runs,
            outstanding_bytes=self._in_log_bytes,
        )

    # ---- closing and limits --------------------------------------------------------------------

    def _close(self, client: Client, reason: str, details: str = "") -> None:
        """Close a connection once its output is written."""
        if not client.ended:
            self._end(client, reason, details)
            self._closings.append(client.number)

    def _close_malformed(self, client: Client, details: str) -> None:
        """Close the connection of a client that does not speak the protocol."""
        self._counters.broken += 1
        self._close(client, "does not speak the protocol", details)

    def _end(self, client: Client, reason: str, details: str = "") -> None:
        """Take a client out of every table."""
        assert not client.ended
        client.ended = True
        self._counters.count_closed(reason)
        self._counters.gone.add(client.traffic)
        client.traffic = self._counters.gone  # remaining output counts there
        session_id = client.session.session_id if client.session is not None else 0
        self._closed_connections.append(
            ClosedConnection(client.number, client.address, session_id, reason, details)
        )
        del self._clients[client.number]
        self._handshake_due_ms.pop(client.number, None)
        self._paused.pop(client.number, None)
        self._admission.leave()
        self.reconfigurations.forget(client.number)
        client.drop_requests()
        self.watches.drop(client)

    def _on_unserved(self, unserved_ms: int) -> None:
        """Without a leader: enter read-only mode when due; close clients that waited too long."""
        if self.read_only.begin_if_due(unserved_ms):
            self._refuses_writes = True
            for client in list(self._clients.values()):
                if client.asks_read_only:
                    self._close(client, "nobody leads")
        silent = self.read_only.silent_clients(
            self._clients, self._session_tracker.take_heard, self.now_ms
        )
        for client in silent:
            self._close(client, "silent for longer than its session lasts")
        for client in list(self._clients.values()):
            # Keep connections without a handshake (four-letter words) and read-only clients.
            is_waiting = client.timeout_ms > 0 and not client.is_read_only
            if is_waiting and self._is_unserved_too_long(client.timeout_ms):
                self._close(client, "nobody leads")

    def _is_unserved_too_long(self, timeout_ms: int) -> bool:
        """Whether there was no leader for so long that a client with this timeout must move."""
        since_ms = self._unserved_since_ms
        if since_ms is None:
            return False
        return self.now_ms - since_ms >= timeout_ms // 3

    def _close_unfinished(self) -> None:
        for number in self._admission.too_many_unfinished():
            self._close(self._clients[number], "too many unfinished requests")
        for number in self._admission.overdue(self._clients, self.now_ms):
            self._close(self._clients[number], "its request does not end")

    def _pause(self, client: Client) -> None:
        client.paused = True
        self._paused[client.number] = client
        self._pauses.append(client.number)

    def _resume_output(self, client: Client) -> None:
        """Resume answering after the client's output has drained."""
        client.full = False
        client.advance(self)
