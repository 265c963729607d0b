"""A whole node without I/O: wires its parts, decides whether it serves, reports health and status.

The parts are a ``Replica`` (the log) and a ``ClientService`` (the clients).

The node process and the simulator drive this object and own all sockets, files, threads and clocks.
They pass in client bytes and peer messages, then call ``take`` for a *turn*: the I/O to perform.

In each turn the clients' writes become one batch for the replica, committed entries are applied to
the service, and the replies leave as one write per connection.

Invariants:
    * what a turn applied reaches clients in the same turn
    * the service learns of a leadership change before it is asked for writes again
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.consensus.change import Change
from quorate.consensus.engine import (
    NO_LEADER,
    Draw,
    Engine,
    EngineStatistics,
    Leadership,
    LogRead,
    SnapshotRead,
)
from quorate.consensus.entry import EntryKind, Recovered, SnapshotMeta
from quorate.consensus.membership import Configuration
from quorate.consensus.registry import create_engine
from quorate.consensus.settings import EngineSettings
from quorate.protocol.extensions import SocketAddress
from quorate.protocol.members_text import ServerLine
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.batch import decode_entry
from quorate.replication.log_state import refuse_later_levels
from quorate.replication.replica import Replica
from quorate.replication.timekeeper import is_for_timekeeper
from quorate.replication.turn import Channel, ReplicaSettings, Turn
from quorate.service.audit_trail import AuditRecord, take_records
from quorate.service.config_znode import Member, members_znode
from quorate.service.counters import ChangedTimeout, ClosedConnection
from quorate.service.data_cap import NO_CAP
from quorate.service.object_upkeep import NOTICES, ObjectUpkeep
from quorate.service.read_only_mode import READ_ONLY_MODE
from quorate.service.reconfigurations import ReconfigRequest
from quorate.service.service import ClientService
from quorate.service.settings import ServiceSettings
from quorate.tree.quotas import Excess

_NOTICE: Final = int(Channel.NOTICE)


@dataclass(frozen=True, slots=True)
class ServerSettings:
    """Settings of the engine, the replica and the client service.

    Attributes:
        engine_name: which consensus engine (``consensus/registry.py``).
    """

    engine_name: str = "raft"
    engine: EngineSettings = field(default_factory=EngineSettings)
    replica: ReplicaSettings = field(default_factory=ReplicaSettings)
    service: ServiceSettings = field(default_factory=ServiceSettings)


class ServerTurn(Turn):
    """A replica's ``Turn``, plus the effects on client connections.

    Attributes:
        writes: (connection, bytes), at most one per connection.
        closings: connections to close once their writes are flushed.
        pauses: connections to stop reading from.
        resumes: connections to read from again.
        closed_connections: connections that ended, and why; for logs.
        reconfig_requests: changes of members that clients ask for, to be sent to the leader and
            answered by ``reconfig_done``.
        excesses: exceeded quotas, for logs; only the leader reports them.
        changed_timeouts: session timeouts that were not granted as requested, for logs.
        audit_records: who changed which znode, for the audit log.
    """

    writes: Sequence[tuple[int, bytes]] = ()
    closings: Sequence[int] = ()
    pauses: Sequence[int] = ()
    resumes: Sequence[int] = ()
    closed_connections: Sequence[ClosedConnection] = ()
    reconfig_requests: Sequence[ReconfigRequest] = ()
    excesses: Sequence[Excess] = ()
    changed_timeouts: Sequence[ChangedTimeout] = ()
    audit_records: Sequence[AuditRecord] = ()


class CoordinationServer:
    """One node's server, pure.

    Args:
        node_id: this node.
        incarnation: which start of this node (from storage).
        configuration: bootstrap membership.
        recovered: what storage held.
        restore: returns the chunks of the recovered snapshot.
        draw: source of randomness for election timeouts.
        random_bytes: source of session passwords.
        now_ms: monotonic time.
        wall_ms: time since 1970.
        make_engine: builds the engine; the simulator wraps it to check its effects.
    """

    def __init__(
        self,
        *,
        node_id: int,
        incarnation: int,
        configuration: Configuration,
        recovered: Recovered,
        restore: Callable[[SnapshotMeta], Iterable[bytes]],
        settings: ServerSettings,
        draw: Draw,
        random_bytes: Callable[[int], bytes],
        now_ms: int,
        wall_ms: int,
        make_engine: Callable[..., Engine] = create_engine,
    ) -> None:
        self.node_id = node_id
        self.settings = settings
        self._now_ms = now_ms
        self._notice_due = False
        self._observed_ms: int | None = None
        self._is_disk_full = False
        self._established_epoch = -1  # the last one in which this node was the established leader
        self._are_members_due = False  # /zookeeper/config may need an update
        self.service = ClientService(
            node_id=node_id,
            incarnation=incarnation,
            settings=settings.service,
            random_bytes=random_bytes,
        )
        self._objects: ObjectUpkeep | None = None
        self._why_not_objects = ""
        if settings.service.objects or settings.service.kept_names:
            self._objects = ObjectUpkeep(node_id, self.service.tree.state, settings.service)
            batches = [entry for entry in recovered.entries if entry.kind == EntryKind.BATCH]
            if settings.service.earlier_environment and batches:
                self._objects.doubt_replay(batches[-1].index, decode_entry(batches[-1].payload)[0])
        self._excesses = self.service.tree.excesses
        self._reconfigurations = self.service.reconfigurations
        refuse_later_levels(recovered.entries, settings.replica.level_max)
        self.service.set_serving(False, now_ms)
        engine = make_engine(
            settings.engine_name,
            node_id=node_id,
            configuration=configuration,
            recovered=recovered,
            settings=settings.engine,
            draw=draw,
            now_ms=now_ms,
        )
        self.replica = Replica(
            node_id=node_id,
            incarnation=incarnation,
            engine=engine,
            machine=self.service,
            settings=settings.replica,
            new_turn=ServerTurn,
            may_compare=self._may_compare_digests,
            may_snapshot=self._objects.may_snapshot if self._objects is not None else None,
            raise_zxid=self.service.tree.raise_zxid,
        )
        self.service.is_skipped = self._is_skipped
        if recovered.snapshot is not None:
            self.replica.restore(recovered.snapshot, restore(recovered.snapshot))
        self.replica.tick(now_ms, wall_ms)
        self._update_cap()

    def _may_compare_digests(self) -> bool:
        return not self.service.tree.is_digest_behind

    def _is_skipped(self, zxid: int) -> bool:
        return self.replica.log_state.is_skipped(zxid)

    # ---- clock ---------------------------------------------------------------------------------

    def tick(self, now_ms: int, wall_ms: int) -> None:
        """Advance time; call every 10 to 20 ms."""
        self._now_ms = now_ms
        self._notice_due = True
        self.replica.tick(now_ms, wall_ms)
        if self._is_disk_full:
            self._update_serving()
        self.service.tick(now_ms)
        if self._are_members_due:
            self._publish_members()
        if self._objects is not None:
            self._keep_objects(self._objects)

    def _keep_objects(self, upkeep: ObjectUpkeep) -> None:
        self.service.propose(upkeep.tick(self.replica, self._now_ms, self._is_disk_full))
        self._ask_objects(upkeep)

    def _ask_objects(self, upkeep: ObjectUpkeep) -> None:
        reason = upkeep.why_not_serving()
        if reason != self._why_not_objects:
            self._why_not_objects = reason
            self._update_serving()

    def has_calls_to_replay(self) -> bool:
        """Whether a snapshot now would spare a restart from running users' code."""
        return self._objects is not None and self._objects.has_calls_to_replay()

    def has_left_environment(self) -> bool:
        """Whether nothing depends on ``ServiceSettings.earlier_environment`` any more."""
        return self._objects is None or not self._objects.auditor.earlier_environment

    def observe_clock(self, now_ms: int) -> None:
        """Report the time right before ``take``, after all input.

        Only lease reads need this, and no lease is held without it: a leader that was paused must
        not check its lease against the time of its last tick.
        """
        self._observed_ms = now_ms

    # ---- clients -------------------------------------------------------------------------------

    def client_opened(
        self, connection: int, address: str, port: int = 0, local: SocketAddress = ("", 0)
    ) -> None:
        """Register a connection; its number is unique within this process."""
        self.service.client_opened(connection, address, self._now_ms, port, local)

    def client_refused(self) -> None:
        """Count a connection rejected by a connection limit."""
        self.service.client_refused()

    def client_certified(self, connection: int, subject: str) -> None:
        """Record the subject of the client's certificate, before its first bytes."""
        self.service.client_certified(connection, subject)

    def client_received(self, connection: int, data: bytes) -> None:
        """Process a chunk of bytes, which need not end at a frame boundary."""
        self.service.client_received(connection, data, self._now_ms)

    def client_closed(self, connection: int, by_client: bool = False) -> None:
        """A connection is gone; ``by_client``: the other end closed or reset it first."""
        self.service.client_closed(connection, by_client)

    def client_congested(self, connection: int, congested: bool) -> None:
        """Note that the transport's output buffer is over or under its bound."""
        self.service.client_congested(connection, congested)

    def reset_counters(self, *, server: bool) -> None:
        """Reset the counters of the connections; with ``server``, the node's too."""
        self.service.words.reset_counters(server=server)

    # ---- peers and disk ------------------------------------------------------------------------

    def peer_opened(self, peer: int, reports: bool = True) -> None:
        """The link to this peer is up; ``reports`` is from its hello."""
        self.replica.peer_opened(peer, reports)
        if self._objects is not None:
            self._objects.forget(peer)

    def peer_closed(self, peer: int) -> None:
        """The operating system closed the link to this peer."""
        self.replica.peer_closed(peer)
        if self._objects is not None:
            self._objects.forget(peer)

    def peer_failed(self, peer: int, reason: str) -> None:
        """Note why the link to this peer does not come up, for the status of every node."""
        self.replica.reporter.failed(peer, reason)

    def peer_received(self, peer: int, channel: int, payload: bytes) -> None:
        """Process a message from a peer.

        Raises:
            RemoteProtocolError: malformed; close that peer's connection.
        """
        if channel == _NOTICE and not is_for_timekeeper(payload):
            self.service.receive_notice(peer, payload, self._now_ms)
        elif self._objects is not None and channel == _NOTICE and payload.startswith(NOTICES):
            self._objects.receive(peer, payload, self._now_ms)
        else:
            self.replica.peer_received(peer, channel, payload)
            if channel == _NOTICE:
                self._update_cap()

    def persisted(self, sequence: int) -> None:
        """Persistence step ``sequence`` and all before it are durable."""
        self.replica.persisted(sequence)

    def hard_state_persisted(self, sequence: int) -> None:
        """The hard state of step ``sequence`` is durable, ahead of steps that wait for space."""
        self.replica.hard_state_persisted(sequence)

    def disk_space(self, *, is_full: bool) -> None:
        """Report whether the disk is full; while it is, this node refuses client writes."""
        self._is_disk_full = is_full
        self.replica.disk_space(is_full=is_full)
        self.service.set_full(is_full)
        self._update_serving()

    def set_limits(self, level_offered: int, data_bytes_max: int) -> None:
        """Change these two of ``ReplicaSettings``."""
        self.replica.timekeeper.set_limits(level_offered, data_bytes_max)
        self._update_cap()

    def _update_cap(self) -> None:
        cap_bytes, _member = self.replica.timekeeper.caps.smallest(self.configuration())
        self.service.data_cap.bytes_max = cap_bytes or NO_CAP

    def snapshot_failed(self) -> None:
        """The snapshot of ``Turn.save_snapshot`` does not fit on the disk."""
        self.replica.snapshot_failed()

    def ask_for_snapshot(self) -> int:
        """Take a snapshot soon; returns the index that it will have at least."""
        return self.replica.ask_for_snapshot()

    def ask_read_point(self) -> int:
        """Request a read barrier; ``service.is_waiting`` is false for the result once it passed."""
        return self.service.open_read_point()

    def snapshot_saved(self, meta: SnapshotMeta, size_bytes: int) -> None:
        """The snapshot of ``Turn.save_snapshot`` is durable."""
        self.replica.snapshot_saved(meta, size_bytes)
        if self._objects is not None:
            self._objects.snapshot_saved(meta.index)

    def was_read(self, answer: SnapshotRead | LogRead) -> None:
        """Answer a ``Turn.read_snapshot`` or a ``Turn.read_log``."""
        self.replica.was_read(answer)

    def install(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        """Load the snapshot that ``Turn.install`` named."""
        self.replica.install(meta, chunks)

    def announce(self) -> None:
        """Send the commit index to the peers, as ``Turn.announce_soon`` requested."""
        self.replica.announce()

    def end_commit_delay(self, wait: int) -> None:
        """End the group commit delay that ``Turn.propose_soon`` requested."""
        self.replica.end_commit_delay(wait)

    def transfer_leadership(self, to: int = 0) -> None:
        """If leading, transfer leadership to node ``to``, or to the best other voter."""
        self.replica.transfer_leadership(to)

    def change_membership(self, token: Hashable, change: Change) -> None:
        """Request a change; ``Turn.membership`` answers under ``token``, leading or not."""
        self.replica.change_membership(token, change)

    def incarnation_of(self, node: int) -> int:
        """The newest incarnation of this node that the log knows; 0: none."""
        return self.replica.incarnation_of(node)

    def note_incarnation(self, node: int, incarnation: int) -> None:
        """Write into the log that this incarnation of another node was in use, when leading."""
        self.replica.note_incarnation(node, incarnation)

    # ---- /zookeeper/config and reconfig ----- ----------------------------------------------------

    def introduce(self, node_id: int, address: str, client_address: str) -> None:
        """Record the peer and client addresses of this or another node: ``HOST:PORT``, or empty.

        Until the first call, this node does not write ``/zookeeper/config``.
        """
        if self.service.members.introduce(node_id, address, client_address):
            self._are_members_due = True

    def note_members(self, lines: Iterable[ServerLine]) -> None:
        """Record the member lines of a ``reconfig`` request; pass none if it was refused."""
        self.service.members.note(lines)

    def reconfig_done(self, token: int, code: ErrorCode | None, version: int = 0) -> None:
        """One of ``ServerTurn.reconfig_requests`` has ended; see ``Reconfigurations.finish``."""
        self.service.reconfig_done(token, code, version)

    def _publish_members(self) -> None:
        """Publish the membership once it is committed; retried on every tick until done."""
        service, engine = self.service, self.replica.engine
        wanted = None
        if self.replica.leadership.established and service.members.is_used:
            configuration, membership = engine.configuration(), engine.statistics().membership
            if configuration.is_changing or not membership.is_committed or self._is_disk_full:
                return
            present = members_znode(service.tree).data
            members = [
                Member(node, not configuration.is_voter(node), configuration.address(node) or "")
                for node in configuration.members
            ]
            wanted = service.members.compose(members, membership.index, present)
        self._are_members_due = service.update_config_znode(wanted)

    # ---- output ---- ---------------------------------------------------------------------------

    def take(self) -> ServerTurn:
        """Process pending input; return all effects since the last call."""
        service, replica = self.service, self.replica
        while (batch := service.take_batch()) is not None:
            replica.submit(batch)
        for token in service.take_barriers():
            replica.read_barrier(token)
        if self._observed_ms is not None:
            if self.settings.engine.lease_reads:
                replica.observe_clock(self._observed_ms)
            self._observed_ms = None  # stale for later input
        turn = replica.take()
        assert isinstance(turn, ServerTurn)
        for released in turn.released:
            assert isinstance(released, int)
            service.barrier_released(released)
        if self._objects is not None and self._objects.is_starting:
            self._ask_objects(self._objects)
        if turn.leadership is not None:
            self._on_leadership(turn.leadership)
        elif turn.configuration is not None:
            self._are_members_due = True
            self._update_cap()
            self._update_serving()
        if self._notice_due:
            self._notify_leader(turn)
            if service.changed_timeouts:
                turn.changed_timeouts, service.changed_timeouts = service.changed_timeouts, []
            if self.settings.service.audit:
                turn.audit_records = take_records(service.tree)
            if self._excesses:
                excesses = service.tree.take_excesses()
                turn.excesses = excesses if replica.leadership.established else []
        if service.has_output:
            turn.writes = service.take_writes()
            if service.has_connection_changes:
                turn.closings = service.take_closings()
                turn.pauses = service.take_pauses()
                turn.resumes = service.take_resumes()
                turn.closed_connections = service.take_closed_connections()
        if self._reconfigurations.requests:
            turn.reconfig_requests = self._reconfigurations.take_requests()
        turn.again |= service.wants_turn  # last, because replies admit held requests
        return turn

    def take_audit_records(self) -> list[AuditRecord]:
        """Those that no turn has carried yet; a turn after a tick takes them."""
        return take_records(self.service.tree)

    def is_quiet(self) -> bool:
        """Whether ``take`` would return no effects, so that it may be skipped."""
        return not self.service.wants_turn and self.replica.is_quiet()

    def is_idle(self) -> bool:
        """Whether a turn after a tick would most likely do nothing; take one now and then."""
        if self._objects is not None and self._objects.auditor.has_report():
            return False
        return self.is_quiet() and not self.service.has_output and not self.service.has_notice

    def _notify_leader(self, turn: ServerTurn) -> None:
        """Tell the leader which sessions were heard from; at most once a tick."""
        self._notice_due = False
        leader = self.replica.leadership.leader
        if self._objects is not None:
            others = [node for node in self.configuration().members if node != self.node_id]
            for node, data in self._objects.take_notices(leader, others, self._now_ms):
                turn.sends.append((node, Channel.NOTICE, data))
        if leader not in (NO_LEADER, self.node_id):
            notice = self.service.take_notice(self._now_ms)
            if notice is not None:
                turn.sends.append((leader, Channel.NOTICE, notice))

    def _on_leadership(self, leadership: Leadership) -> None:
        self._update_cap()
        self._are_members_due = True
        if leadership.established:
            self._established_epoch = leadership.epoch
        self.service.set_leading(leadership.established, self._now_ms, leadership.epoch)
        self._update_serving()

    def _update_serving(self) -> None:
        """Tell the service whether it can serve, or could serve reads without a leader."""
        has_data = self.configuration().role(self.node_id) in ("voter", "learner")
        may_read = has_data and self.replica.leadership.leader == NO_LEADER
        self.service.set_serving(self.is_serving(), self._now_ms, may_read=may_read)

    # ---- status --- ----------------------------------------------------------------------------

    def is_serving(self) -> bool:
        """Whether this node serves clients: it is a member with data, and writes can commit.

        That needs a known leader (on the leader: established leadership). A node that was removed,
        or is not yet a member, receives no commits.
        """
        role = self.configuration().role(self.node_id)
        if role in ("none", "witness") or self._why_not_objects:
            return False
        leadership = self.replica.leadership
        if leadership.leader == self.node_id:
            # A full leader offers its leadership again and again; it serves reads throughout.
            is_offering = self._is_disk_full and leadership.epoch == self._established_epoch
            return leadership.established or is_offering
        return leadership.leader != NO_LEADER and not self._lags_on_full_disk()

    def _lags_on_full_disk(self) -> bool:
        """Whether the disk is full and the cluster commits without this node."""
        if not self._is_disk_full:
            return False
        return self.replica.engine.statistics().commit_heard > self.replica.applied_index

    def why_not_serving(self) -> str:
        """Why this node does not serve clients; empty if it does."""
        if self.is_serving():
            return ""
        if self._why_not_objects:
            return self._why_not_objects
        leadership = self.replica.leadership
        if leadership.leader == self.node_id:
            return (
                f"elected in epoch {leadership.epoch}, but not all earlier entries are committed "
                "yet, or leadership is being handed over"
            )
        role = self.configuration().role(self.node_id)
        if role == "witness":
            return "this node is a witness: it votes, and has no data to serve"
        if role == "none":
            return "this node is not a member of its cluster, as far as it knows"
        engine = self.replica.engine.statistics()
        if engine.role == "repairing":
            return "the disk lost data: this node serves again once it has recovered it from peers"
        if leadership.leader != NO_LEADER and self._lags_on_full_disk():
            behind = engine.commit_heard - self.replica.applied_index
            return f"the disk is full, and the others are {behind} entries ahead"
        return f"no leader is known in epoch {engine.epoch}; this node is a {engine.role}"

    def why_not_level(self, level_max: int, who: str) -> str:
        """Why a node limited to this feature level cannot take part; empty if it can."""
        return self.replica.log_state.why_not(level_max, who)

    def configuration(self) -> Configuration:
        """The current members, with addresses; ``Turn.configuration`` reports every change."""
        return self.replica.engine.configuration()

    def mode(self) -> str:
        """ZooKeeper's mode: leader, follower, observer (a learner), standalone or read-only."""
        if self.service.read_only.is_on:
            return READ_ONLY_MODE
        configuration = self.replica.engine.configuration()
        if len(configuration.members) == 1:
            return "standalone"
        if configuration.role(self.node_id) == "learner":
            return "observer"
        return "leader" if self.replica.leadership.leader == self.node_id else "follower"

    def _clocks(self) -> dict[str, Any]:
        """Known errors of the nodes' clocks against the log's date, and the feature level."""
        state, keeper = self.replica.log_state, self.replica.timekeeper
        errors = keeper.errors_ms(state)
        return {
            "clock_errors_ms": {str(node): error for node, error in errors.items()},
            "date_offset_ms": state.offset_ms,
            "feature_level": state.level,
            "feature_level_since": state.release,
            "feature_level_held_back_by": keeper.held_back_by(state, self.configuration().members),
            "feature_level_held_by_setting": keeper.held_by_setting(state),
            "feature_level_max": keeper.level_offered,
        }

    def _data(self) -> dict[str, Any]:
        """The size of the data, the cap in force (0: none), and the member whose cap that is."""
        cap_bytes, member = self.replica.timekeeper.caps.smallest(self.configuration())
        state = self.service.tree.state
        return {
            "data_used_bytes": state.size_bytes - state.guessed_bytes,
            "data_max_bytes": cap_bytes,
            "data_max_member": member,
            "writes_over_data_max": self.service.data_cap.refused,
        }

    @staticmethod
    def _membership(engine: EngineStatistics, configuration: Configuration) -> dict[str, Any]:
        """The members, and the progress of a membership change."""
        membership = engine.membership
        voting = {*configuration.voters, *configuration.outgoing}
        return {
            "standing": membership.standing,
            "learners": [node for node in configuration.members if node not in voting],
            "witnesses": list(configuration.witnesses),
            "outgoing": list(configuration.outgoing),
            "next_voters": list(configuration.next_voters),
            "configuration_index": membership.index,
            "configuration_committed": membership.is_committed,
            "change_under_way": membership.in_progress,
            "change_failed": membership.last_failure,
            "catching_up": [catching_up._asdict() for catching_up in membership.catching_up],
            "priorities": {str(node): rank for node, rank in configuration.priorities},
            "addresses": {str(node): address for node, address in configuration.addresses},
        }

    def health(self) -> dict[str, Any]:
        """Leadership, members and failure tolerance; cheap, and part of ``status``."""
        engine = self.replica.engine.statistics()
        configuration = self.replica.engine.configuration()
        voters = configuration.voters
        tolerance = self.replica.reporter.status(engine, self._now_ms)
        halves = [half for half in (voters, configuration.outgoing) if half]
        leads = self.replica.leadership.established
        behind = engine.commit_heard - self.replica.applied_index
        frozen = self._objects.frozen() if self._objects is not None else []
        return {
            "node_id": self.node_id,
            "mode": self.mode(),
            "role": engine.role,
            "serving": self.is_serving(),
            "why_not_serving": self.why_not_serving(),
            "disk_full": self._is_disk_full,
            "engine": engine.engine,
            "epoch": engine.epoch,
            "leader": engine.leader,
            "behind_entries": max(0, behind),
            "voters": list(voters),
            "objects": self._objects.switches.status() if self._objects is not None else [],
            "objects_frozen": [path.decode() for path in frozen],
            **self._clocks(),
            **self._data(),
            **self._membership(engine, configuration),
            **tolerance,
            "failures_tolerated": tolerance["tolerates"] if leads else None,
            "failures_tolerated_when_whole": min(
                ((len(half) - 1) // 2 for half in halves), default=0
            ),
            "members": [
                {
                    "node_id": peer.node_id,
                    "match_index": peer.match_index,
                    "lag_entries": max(0, engine.last_index - peer.match_index),
                    "active": peer.is_active,
                    "state": peer.state,
                }
                for peer in engine.peers
            ],
        }

    def progress(self) -> dict[str, Any]:
        """``status`` without the fields that visit every client and session."""
        replica = self.replica.statistics()
        engine = replica.engine
        return {
            **self.health(),
            "commit_index": engine.commit_index,
            "applied_index": replica.applied_index,
            "first_index": engine.first_index,
            "last_index": engine.last_index,
            "durable_index": engine.durable_index,
            "zxid": self.service.tree.zxid,
            "pending_bytes": replica.bytes_pending,
            "digest_agreed_index": replica.digest_agreed_index,
            "batches_submitted": replica.batches_submitted,
            "batches_applied": replica.batches_applied,
            "batches_pending": replica.batches_pending,
            "batches_dropped": replica.batches_dropped,
            "batches_repeated": replica.duplicates_refused,
            "bytes_applied": replica.bytes_applied,
            "leader_changes": replica.leader_changes,
            "role_changes": [
                {"role": role, "cause": cause, "count": count}
                for (role, cause), count in sorted(engine.role_changes.items())
            ],
            "snapshot_running": replica.snapshot_running,
            "snapshots_saved": replica.snapshots_saved,
            "snapshots_installed": replica.snapshots_installed,
            "snapshot_last_bytes": replica.snapshot_last_bytes,
            "snapshot_threshold_bytes": replica.snapshot_threshold_bytes,
            "log_bytes_since_snapshot": replica.log_bytes_since_snapshot,
            "ignored": dict(sorted(engine.ignored.items())),
        }

    def status(self) -> dict[str, Any]:
        """Everything a status page shows, ready for JSON."""
        return {
            **self.progress(),
            "connections_closed": dict(sorted(self.service.closed.items())),
            **self.service.statistics()._asdict(),
        }
