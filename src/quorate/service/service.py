"""The client service: takes one node's ZooKeeper requests, answers reads and submits writes.

Reads are answered from the tree. Writes leave for the log as one payload per turn (one iteration of
the driver's loop). When a payload is committed it is applied, and each client gets its replies in
one write. Everything off this path is in the parts that ``ClientService`` builds.

    client_received -> Client (order) -> submit -> Submissions -> (log) -> TreeStateMachine.apply
                       Client (output) -> Connections.take_writes

A chunk of 16 writes costs one slice, one 21-byte header and one queue entry on the way in: no
object, callback or lookup per request. To save calls, this path uses the parts' fields directly.
"""

from collections.abc import Callable
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.connection import FrameKind
from quorate.protocol.four_letter import ServiceStatistics
from quorate.protocol.zookeeper import REPLY_HEADER, REPLY_SIZE, ErrorCode, Xid
from quorate.service.access.authenticator import BEFORE_AUTH, Authenticator
from quorate.service.access.departures import Departures
from quorate.service.availability import Availability
from quorate.service.batch import AddIdentities, Frames, Open, encode_frames_head
from quorate.service.client import Client, RequestHandler
from quorate.service.config_znode import ConfigZnodeWriter
from quorate.service.connections import Connections
from quorate.service.groups.client import LockWaits
from quorate.service.groups.member import GroupMember
from quorate.service.limits.data_cap import DataCap
from quorate.service.limits.parking_room import ParkingRoom
from quorate.service.limits.turn_budget import TurnBudget
from quorate.service.monitoring.audit_trail import make_tree
from quorate.service.monitoring.four_letter_words import FourLetterWords
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.service.rare_requests import RareRequests
from quorate.service.read_only_mode import ReadOnlyMode
from quorate.service.reconfigurations import Reconfigurations
from quorate.service.sessions.expiry import SessionExpiry
from quorate.service.sessions.handshake import Handshakes
from quorate.service.settings import ServiceSettings
from quorate.service.state_machine import TreeStateMachine
from quorate.service.submissions import Submissions
from quorate.tree.cuts.cuts import sweep_views
from quorate.tree.limits.work import REQUEST_WORK
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches

_FRAME_WORK: Final = REQUEST_WORK // 4
"""To find a request in a chunk, and to queue it."""

_BEFORE_SESSION: Final = frozenset({FrameKind.CONNECT, FrameKind.WORD, FrameKind.BROKEN})
# A constant is quicker than an enum member, and every request uses these.
_READ: Final = FrameKind.READ
_PING: Final = FrameKind.PING
_AUTH: Final = FrameKind.AUTH
_WRITES: Final = FrameKind.WRITES
_OK: Final = int(ErrorCode.OK)
_PING_XID: Final = int(Xid.PING)


class ClientService(RequestHandler):
    """Serves the ZooKeeper clients of one node.

    Args:
        node_id: this node.
        incarnation: which start of it; with a connection's number it names an attachment.
        settings: bounds and timeouts.
        random_bytes: secure random source for session passwords.
        tree: replaces the one that ``settings`` describe; for a reference copy without clients.
    """

    def __init__(
        self,
        *,
        node_id: int,
        incarnation: int,
        settings: ServiceSettings,
        random_bytes: Callable[[int], bytes],
        tree: Tree | None = None,
    ) -> None:
        assert node_id >= 1
        self.settings = settings
        self.now_ms = 0
        self.watches = watches = ClientWatches(
            settings.watches_per_connection_max, settings.watches_max, settings.feed_bytes_max
        )
        self.tree = tree = make_tree(watches, settings) if tree is None else tree
        tree.feeds.reply_bytes_max = settings.reply_bytes_max
        self.authenticator = authenticator = Authenticator(settings, random_bytes, tree.state.gate)
        self.reconfigurations = reconfigs = Reconfigurations(is_allowed=settings.reconfigurable)
        self.members = ConfigZnodeWriter(random_bytes, settings)
        self.submissions = log = Submissions(settings.overload_bytes)
        room = ParkingRoom(tree.state, log, settings.outstanding_bytes_max)
        self.data_cap = DataCap(tree.state, room)
        self._lock_waits = waits = LockWaits(tree)
        self._budget = budget = TurnBudget(tree.state, settings.turn_work_max)
        connections = Connections(
            self, settings, log, watches, tree.feeds, reconfigs, waits, budget
        )
        self.connections = connections
        self.group = group = GroupMember(node_id, incarnation, settings, tree, connections)
        read_only = ReadOnlyMode(node_id, incarnation, random_bytes, is_allowed=settings.read_only)
        self.availability = available = Availability(connections, read_only)
        self.expiry = SessionExpiry(node_id, incarnation, settings, tree, connections, log)
        self.departures = Departures(tree, connections, log, self.expiry, watches)
        tree.state.exposures.superusers = list(settings.superusers)
        tree.state.on_policy = self.departures.follow_policy
        self.words = words = FourLetterWords(self.statistics, connections, tree, watches, settings)
        self.handshakes = Handshakes(
            self,
            settings,
            tree,
            connections,
            log,
            available,
            authenticator,
            words,
            random_bytes,
            group,
        )
        self.requests = RareRequests(
            self, settings, tree, connections, available, authenticator, watches, reconfigs, group
        )
        self.schedule = RunnerSchedule(
            tree.state, connections, log, random_bytes, settings.copies_bytes_max
        )
        self.state_machine = TreeStateMachine(
            self,
            tree,
            connections,
            log,
            self.handshakes,
            self.requests,
            self.expiry,
            self.departures,
            self.members,
            group,
            self.data_cap,
            self.schedule,
        )
        self.barriers = connections.barriers
        # Each request uses these.
        self._state = tree.state
        self._work = budget.work
        self._small_chunk_bytes = settings.turn_work_max // REQUEST_WORK
        self._clients = connections.clients
        self._dirty = connections.dirty
        self._counters = connections.counters
        self._session_tracker = self.expiry.tracker

    # ---- the path of a request -----------------------------------------------------------------

    def client_received(
        self, connection: int, data: bytes, now_ms: int, is_current: bool = False
    ) -> None:
        """Process a chunk of untrusted bytes from a client.

        ``is_current``: the tree has every write that was acknowledged before they came.
        """
        client = self._clients.get(connection)
        if client is None:
            return
        self.now_ms = now_ms
        self._counters.bytes_in += len(data)
        if client.session is not None:
            self._session_tracker.hear(client.session.session_id)
        if client.unparsed or (self._work.left <= 0 and len(data) > self._small_chunk_bytes):
            client.unparsed.append(data)
            self._budget.wait(connection, False)
            if not client.paused:
                self.connections.pause(client)
        else:
            self._take_in(client, data, is_current)

    def go_on(self, client: Client) -> None:
        """Spend a share of the turn's work on a client that has waited for it."""
        client.advance(self)
        while client.unparsed and self._work.left > 0:
            self._take_in(client, client.unparsed.pop(0), False)
        if client.unparsed:
            self._budget.wait(client.number, False)

    def _take_in(self, client: Client, data: bytes, is_current: bool) -> None:
        self.barriers.is_current = is_current
        previous = _PING
        for kind, frames in client.bytes_in.receive(data):
            if client.ended:
                break
            if previous is _WRITES and not is_current and client.ends_with_a_barrier():
                self.barriers.is_current = is_current = True
            previous = kind
            if not client.credentials.is_admitted and kind not in BEFORE_AUTH:
                client.take_in(FrameKind.DENIED, frames, self)
            elif (
                kind is _PING or (kind is _READ and (is_current or not client.is_fresh))
            ) and client.is_idle:
                self.answer(client, kind, frames)
                continue  # that has counted its work
            elif kind is _WRITES and (
                self.data_cap.checks_all
                or (
                    self.submissions.in_log_bytes
                    + self._state.parking.size_bytes
                    + client.outstanding_bytes
                    + len(frames)
                )
                * self.data_cap.margin_factor
                > self.data_cap.bytes_max - self._state.size_bytes
            ):
                self.data_cap.take_in(client, frames, self.submissions.in_log_bytes, self)
            elif kind in _BEFORE_SESSION:
                self.handshakes.receive(client, kind, frames)
            else:
                client.take_in(kind, frames, self)
            self._work.left -= _FRAME_WORK
            if self._work.left <= 0:
                self._work.pulse()
        self.barriers.is_current = False
        if (
            client.outstanding_bytes  # 0 if all requests were answered at once
            and not client.paused
            and self.connections.admission.should_pause(client, self.submissions.in_log_bytes)
        ):
            self.connections.pause(client)

    def waits_for_cap(self, client: Client) -> bool:
        """Whether the client's next held run must be checked against the cap; if so, it will be."""
        if not self.data_cap.is_near(self.submissions.in_log_bytes + len(client.held[0][1])):
            return False
        self.data_cap.waiting[client.number] = client
        return True

    def submit(self, client: Client, kind: FrameKind, frames: bytes) -> bool:
        """Append a request to this turn's log payload; False if it must be answered instead."""
        session = client.session
        assert session is not None
        if kind is not _WRITES or self.availability.refuses_writes or client.refused_serial:
            if not self.requests.may_log(client, kind, frames):
                return False
            if kind is _AUTH:
                identities = self.authenticator.prove(client.credentials, client.address, frames)
                if identities:
                    self.submissions.add_run(
                        AddIdentities(session.session_id, client.number, identities)
                    )
                return bool(identities)
            if kind is FrameKind.CLOSE:
                self.expiry.ends.close(session.session_id, client.number, frames)
                return True
        log, size = self.submissions, len(frames)  # add_frames, inlined on the hot path
        log.parts.append((encode_frames_head(session.session_id, client.number, size), frames))
        log.in_log_bytes += size
        log.in_log_runs += 1
        return True

    def answer(self, client: Client, kind: FrameKind, frame: bytes) -> None:
        """Answer a request from local state."""
        if client.ended:
            return
        if self._work.left <= 0:  # it could not wait for a later turn
            self._work.pulse()
        client.traffic.received += 1
        session = client.session
        assert session is not None
        try:
            if kind is _READ:
                out = client.out
                if not out:
                    self._dirty.append(client)
                self.tree.read(session, frame, client, out)
                size_bytes = len(out[-1])
                client.out_bytes += size_bytes
                self._work.left -= REQUEST_WORK + size_bytes
                if not size_bytes:
                    query, self._state.deferred = self._state.deferred, None
                    self.connections.defer(client, frame, query)
                    self.schedule.add_query(query)
                if client.out_bytes > self.settings.output_bytes_max:
                    self.connections.limit_output(client, frame, self.tree.zxid)
            elif kind is _PING and client.queries is not None:
                self.connections.answer_ping_early(client, client.queries)
            elif kind is _PING:
                self._work.left -= _FRAME_WORK
                client.notify(REPLY_HEADER.pack(REPLY_SIZE, _PING_XID, self.tree.zxid, _OK))
            else:
                self.requests.answer(client, kind, frame, session)
        except RemoteProtocolError as error:
            self.connections.close_malformed(client, str(error))

    @property
    def wants_turn(self) -> bool:
        """Whether another turn is due at once, without waiting for bytes or time.

        Answers admit requests that were held; they must not wait for the next tick.
        """
        log = self.submissions
        if (
            log.parts
            or self.schedule.is_due
            or self.schedule.is_hurried
            or self.barriers.is_due
            or self._budget.waiting
            or (log.queue.is_overloaded and log.queue.has_capacity(log.in_log_bytes))
        ):
            return True
        full = self.connections.full_before
        return bool(full) and any(not client.congested for client in full)

    # ---- other input ---------------------------------------------------------------------------

    def client_closed(self, connection: int, by_client: bool = False) -> None:
        """A connection is gone. An orderly close ``by_client`` starts its hang-up timer, if any."""
        client = self._clients.get(connection)
        if client is not None:
            if by_client and client.hangup_timeout_ms and client.session is not None:
                session_id = client.session.session_id
                self.expiry.hangups.start(session_id, connection, client.hangup_timeout_ms)
            self.connections.end(client, "hung up")
            client.out.clear()

    def tick(self, now_ms: int) -> None:
        """Close overdue handshakes and requests; propose to expire silent sessions."""
        self.now_ms = now_ms
        if self.state_machine.is_catching_up:
            self.state_machine.is_catching_up = self.tree.catch_up()
        if self._state.is_observed:
            sweep_views(self._state, now_ms)
        if self._state.replies.listings.size_bytes:
            self._state.replies.listings.tick(now_ms)
        if self.tree.feeds.connections:
            self.tree.feeds.tick(now_ms)
        if self.watches.unswept:
            self.watches.sweep()
        if self.data_cap.waiting:
            self.data_cap.decide_waiting(self.submissions.in_log_bytes, self)
            self._lock_waits.add(self.data_cap.waiting)
        if self._lock_waits.clients:
            self._lock_waits.answer_pings(self)
        self.connections.close_overdue(now_ms)
        self.expiry.propose_expiries(now_ms, self.availability)
        self.availability.tick(now_ms, self._session_tracker)
        if self.reconfigurations.outstanding:
            self.requests.answer_reconfigurations()

    def set_leading(self, leading: bool, now_ms: int, epoch: int = 0) -> None:
        """Report whether this node is the established leader; a new one resets session timers."""
        self.now_ms = now_ms
        if leading:
            if not self._session_tracker.is_leading or self._session_tracker.epoch != epoch:
                self._session_tracker.lead(self.tree, now_ms, epoch)
        else:
            self._session_tracker.follow()

    def barrier_released(self, token: int) -> None:
        """Everything up to this read barrier has been applied here."""
        self.connections.release(token)
        if self.handshakes.lost_history.waiting:
            self.handshakes.lost_history.check(token, self.tree.zxid)

    def update_config_znode(self, wanted: bytes | None) -> bool:
        """Update ``/zookeeper/config``; return whether work remains.

        Args:
            wanted: the desired data; None if another node writes it.
        """
        run = self.members.next_run(self.tree, wanted)
        if isinstance(run, Open):
            self.submissions.add_run(run)
        elif isinstance(run, Frames):
            self.submissions.add_frames(run.session_id, run.connection, run.frames)
        return self.members.is_busy

    def statistics(self) -> ServiceStatistics:
        """Counters since the start of this process."""
        self._work.pulse()
        return self._counters.statistics(
            self.tree,
            [client.traffic for client in self._clients.values()],
            watches=len(self.watches),
            runs=self.submissions.in_log_runs,
            outstanding_bytes=self.submissions.in_log_bytes,
        )
