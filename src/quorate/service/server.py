"""The coordination server of one node: a Replica and a ClientService, wired together, still pure.

The node process and the simulator drive this one object: bytes of clients and messages of peers
go in, turns come out. It refuses to know sockets, files, threads and clocks.

Each turn: what clients sent becomes one batch for the replica; what the replica committed has been
applied to the service; what the service wants to tell its clients leaves as one write per
connection.

Invariants:
    * what a turn applied reaches clients in the same turn
    * the service hears of a change of leadership before it is asked for writes again
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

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
from quorate.consensus.entry import Recovered, SnapshotMeta
from quorate.consensus.membership import Configuration
from quorate.consensus.registry import create_engine
from quorate.consensus.settings import EngineSettings
from quorate.protocol.members_text import ServerLine
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.log_state import refuse_later_levels
from quorate.replication.replica import Replica
from quorate.replication.timekeeper import is_for_timekeeper
from quorate.replication.turn import Channel, ReplicaSettings, Turn
from quorate.service.config_znode import Place, members_znode
from quorate.service.counters import ClosedConnection
from quorate.service.read_only_mode import READ_ONLY_MODE
from quorate.service.reconfigurations import ReconfigRequest
from quorate.service.service import ClientService
from quorate.service.settings import ServiceSettings
from quorate.tree.quotas import Excess


@dataclass(frozen=True, slots=True)
class ServerSettings:
    """Everything a coordination server can be told.

    Attributes:
        engine_name: which consensus engine (``consensus/registry.py``).
    """

    engine_name: str = "raft"
    engine: EngineSettings = field(default_factory=EngineSettings)
    replica: ReplicaSettings = field(default_factory=ReplicaSettings)
    service: ServiceSettings = field(default_factory=ServiceSettings)


class ServerTurn(Turn):
    """A replica's Turn, and what to do for clients.

    Attributes:
        writes: (connection, bytes), at most one per connection.
        closings: connections to close once their writes are flushed.
        pauses: connections to stop reading from.
        resumes: connections to read from again.
        closed_connections: connections that ended, and why; for logs.
        reconfig_requests: changes of members that clients ask for, to be sent to the leader and
            answered by ``reconfig_done``.
        excesses: limits of quotas that were passed; for logs, told by the leader alone.
    """

    writes: Sequence[tuple[int, bytes]] = ()
    closings: Sequence[int] = ()
    pauses: Sequence[int] = ()
    resumes: Sequence[int] = ()
    closed_connections: Sequence[ClosedConnection] = ()
    reconfig_requests: Sequence[ReconfigRequest] = ()
    excesses: Sequence[Excess] = ()


class CoordinationServer:
    """One node's server, pure.

    Args:
        node_id: this node.
        incarnation: which start of this node (from storage).
        configuration: bootstrap membership.
        recovered: what storage held.
        restore: gives the pieces of the recovered snapshot.
        draw: source of randomness for election timeouts.
        random_bytes: source of session passwords.
        now_ms: monotonic time.
        wall_ms: time since 1970.
        make_engine: builds the engine; the simulator wraps it to judge its effects.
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
        self._are_members_due = False  # perhaps /zookeeper/config is to be written
        self.service = ClientService(
            node_id=node_id,
            incarnation=incarnation,
            settings=settings.service,
            random_bytes=random_bytes,
        )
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
            may_compare=lambda: not self.service.tree.is_digest_behind,
        )
        if recovered.snapshot is not None:
            self.replica.restore(recovered.snapshot, restore(recovered.snapshot))
        self.replica.tick(now_ms, wall_ms)

    # ---- clock ---------------------------------------------------------------------------------

    def tick(self, now_ms: int, wall_ms: int) -> None:
        """Time passed; call every 10 to 20 ms."""
        self._now_ms = now_ms
        self._notice_due = True
        self.replica.tick(now_ms, wall_ms)
        if self._is_disk_full:
            self._tell_serving()
        self.service.tick(now_ms)
        if self._are_members_due:
            self._keep_members()

    def observe_clock(self, now_ms: int) -> None:
        """Say what the clock shows right before ``take``, after everything that came in.

        Only leases need it, and they are not held without: a leader that stood still must not
        answer by the time of its last tick.
        """
        self._observed_ms = now_ms

    # ---- clients -------------------------------------------------------------------------------

    def client_opened(self, connection: int, address: str, port: int = 0) -> None:
        """Take note of a connection; its number is unique within this process."""
        self.service.client_opened(connection, address, self._now_ms, port)

    def client_refused(self) -> None:
        """Count a connection that was not accepted, as too many stand."""
        self.service.client_refused()

    def client_certified(self, connection: int, subject: str) -> None:
        """Take note of whom the client's certificate names, before its first bytes."""
        self.service.client_certified(connection, subject)

    def client_received(self, connection: int, data: bytes) -> None:
        """Take in any chunk of bytes of this connection."""
        self.service.client_received(connection, data, self._now_ms)

    def client_closed(self, connection: int) -> None:
        """Note that the connection is gone."""
        self.service.client_closed(connection)

    def client_congested(self, connection: int, congested: bool) -> None:
        """Note that the transport's output buffer is over or under its bound."""
        self.service.client_congested(connection, congested)

    # ---- peers and disk ------------------------------------------------------------------------

    def peer_opened(self, peer: int) -> None:
        """The link to this peer stands (again)."""
        self.replica.peer_opened(peer)

    def peer_closed(self, peer: int) -> None:
        """The operating system closed the link to this peer."""
        self.replica.peer_closed(peer)

    def peer_received(self, peer: int, channel: int, payload: bytes) -> None:
        """Take in a message of a peer.

        Raises:
            RemoteProtocolError: malformed; close that peer's connection.
        """
        if channel == Channel.NOTICE and not is_for_timekeeper(payload):
            self.service.receive_notice(peer, payload, self._now_ms)
        else:
            self.replica.peer_received(peer, channel, payload)

    def persisted(self, sequence: int) -> None:
        """Persistence step ``sequence`` and all before it are durable."""
        self.replica.persisted(sequence)

    def hard_state_persisted(self, sequence: int) -> None:
        """The hard state of step ``sequence`` is durable, ahead of steps that wait for space."""
        self.replica.hard_state_persisted(sequence)

    def disk_space(self, *, is_full: bool) -> None:
        """The disk is full, or is not any more. Full: clients' writes are refused here."""
        self._is_disk_full = is_full
        self.replica.disk_space(is_full=is_full)
        self.service.set_full(is_full)
        self._tell_serving()

    def snapshot_failed(self) -> None:
        """The snapshot of ``Turn.save_snapshot`` does not fit on the disk."""
        self.replica.snapshot_failed()

    def ask_for_snapshot(self) -> int:
        """Take a snapshot soon; returns the index that it will have at least."""
        return self.replica.ask_for_snapshot()

    def snapshot_saved(self, meta: SnapshotMeta, size_bytes: int) -> None:
        """The snapshot of ``Turn.save_snapshot`` is durable."""
        self.replica.snapshot_saved(meta, size_bytes)

    def was_read(self, answer: SnapshotRead | LogRead) -> None:
        """Answer a ``Turn.read_snapshot`` or a ``Turn.read_log``."""
        self.replica.was_read(answer)

    def install(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        """Load the snapshot that ``Turn.install`` named."""
        self.replica.install(meta, chunks)

    def announce(self) -> None:
        """Tell the others what is committed; ``Turn.announce_soon`` asked for it."""
        self.replica.announce()

    def end_commit_delay(self, wait: int) -> None:
        """Let what has gathered go; ``Turn.propose_soon`` asked for it."""
        self.replica.end_commit_delay(wait)

    def transfer_leadership(self, to: int = 0) -> None:
        """Hand leadership to node ``to``, or to the best other voter; when leading."""
        self.replica.transfer_leadership(to)

    def change_membership(self, token: Hashable, change: Change) -> None:
        """Ask for other members; ``Turn.membership`` answers under ``token``, leading or not."""
        self.replica.change_membership(token, change)

    def incarnation_of(self, node: int) -> int:
        """The newest incarnation of this node that the log knows; 0: none."""
        return self.replica.incarnation_of(node)

    def note_incarnation(self, node: int, incarnation: int) -> None:
        """Write into the log that this incarnation of another node was in use, when leading."""
        self.replica.note_incarnation(node, incarnation)

    # ---- what clients may know of the members ----------------------------------------------------

    def introduce(self, node_id: int, address: str, client_address: str) -> None:
        """A node, perhaps this one, says where nodes and clients reach it: ``HOST:PORT``, or empty.

        A node that was never introduced itself keeps no ``/zookeeper/config``.
        """
        if self.service.members.introduce(node_id, address, client_address):
            self._are_members_due = True

    def note_members(self, lines: Iterable[ServerLine]) -> None:
        """Whoever is about to change the members says this about some; nothing: it is refused."""
        self.service.members.note(lines)

    def reconfig_done(self, token: int, code: ErrorCode | None, version: int = 0) -> None:
        """One of ``ServerTurn.reconfig_requests`` has ended; see ``Reconfigurations.finish``."""
        self.service.reconfig_done(token, code, version)

    def _keep_members(self) -> None:
        """See that clients can read who belongs, once that is decided; asked again until it is."""
        service, engine = self.service, self.replica.engine
        wanted = None
        if self.replica.leadership.established and service.members.is_used:
            configuration, membership = engine.configuration(), engine.statistics().membership
            if configuration.is_changing or not membership.is_committed or self._is_disk_full:
                return
            present = members_znode(service.tree).data
            places = [
                Place(node, not configuration.is_voter(node), configuration.address(node) or "")
                for node in configuration.members
            ]
            wanted = service.members.compose(places, membership.index, present)
        self._are_members_due = service.update_config_znode(wanted)

    # ---- the way out ---------------------------------------------------------------------------

    def take(self) -> ServerTurn:
        """Decide, and hand out everything to be done since the last call."""
        service, replica = self.service, self.replica
        while (batch := service.take_batch()) is not None:
            replica.submit(batch)
        for token in service.take_barriers():
            replica.read_barrier(token)
        if self._observed_ms is not None:
            if self.settings.engine.lease_reads:
                replica.observe_clock(self._observed_ms)
            self._observed_ms = None  # of no use for what comes in later
        turn = replica.take()
        assert isinstance(turn, ServerTurn)
        for released in turn.released:
            assert isinstance(released, int)
            service.barrier_released(released)
        if turn.leadership is not None:
            self._on_leadership(turn.leadership)
        elif turn.configuration is not None:
            self._are_members_due = True
            self._tell_serving()
        if self._notice_due:
            self._notify_leader(turn)
            if self._excesses:
                excesses = service.tree.take_excesses()
                turn.excesses = excesses if replica.leadership.established else []
        if service.has_output:
            turn.writes = service.take_writes()
            turn.closings = service.take_closings()
            turn.pauses = service.take_pauses()
            turn.resumes = service.take_resumes()
            turn.closed_connections = service.take_closed_connections()
        if self._reconfigurations.requests:
            turn.reconfig_requests = self._reconfigurations.take_requests()
        turn.again |= service.wants_turn  # asked last: giving answers admits held requests
        return turn

    def is_quiet(self) -> bool:
        """Whether ``take`` would hand out nothing, so that it may be skipped."""
        return not self.service.wants_turn and self.replica.is_quiet()

    def is_idle(self) -> bool:
        """Whether a turn after a tick would most likely do nothing; take one now and then."""
        return self.is_quiet() and not self.service.has_output and not self.service.has_notice

    def _notify_leader(self, turn: ServerTurn) -> None:
        """Tell the leader which sessions were heard from; at most once a tick."""
        self._notice_due = False
        leader = self.replica.leadership.leader
        if leader not in (NO_LEADER, self.node_id):
            notice = self.service.take_notice(self._now_ms)
            if notice is not None:
                turn.sends.append((leader, Channel.NOTICE, notice))

    def _on_leadership(self, leadership: Leadership) -> None:
        self._are_members_due = True
        self.service.set_leading(leadership.established, self._now_ms, leadership.epoch)
        self._tell_serving()

    def _tell_serving(self) -> None:
        """Whether clients are served, or could read here although nobody leads."""
        has_data = self.configuration().role(self.node_id) in ("voter", "learner")
        may_read = has_data and self.replica.leadership.leader == NO_LEADER
        self.service.set_serving(self.is_serving(), self._now_ms, may_read=may_read)

    # ---- looking in ----------------------------------------------------------------------------

    def is_serving(self) -> bool:
        """Whether clients are served here: this node belongs, keeps data, and writes get through.

        They do when a leader is known (on the leader: established). A node that was removed, or
        is not a member yet, hears nothing of what is decided.
        """
        role = self.configuration().role(self.node_id)
        if role in ("none", "witness"):
            return False
        leadership = self.replica.leadership
        if leadership.leader == self.node_id:
            return leadership.established
        return leadership.leader != NO_LEADER and not self._is_outrun()

    def _is_outrun(self) -> bool:
        """Whether our disk is full, and the others go on without us: clients are better there."""
        if not self._is_disk_full:
            return False
        return self.replica.engine.statistics().commit_heard > self.replica.applied_index

    def why_not_serving(self) -> str:
        """What clients wait for here, in words; empty when they are served."""
        if self.is_serving():
            return ""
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
            return "this node is no member of its cluster, as far as it knows"
        engine = self.replica.engine.statistics()
        if engine.role == "repairing":
            return "the disk lost something: this node serves when the others have brought it back"
        if leadership.leader != NO_LEADER and self._is_outrun():
            behind = engine.commit_heard - self.replica.applied_index
            return f"the disk is full, and the others are {behind} entries ahead"
        return f"no leader is known in epoch {engine.epoch}; this node is a {engine.role}"

    def why_not_level(self, level_max: int, who: str) -> str:
        """Why a node that can apply this feature level at most cannot take part; empty: it can."""
        return self.replica.log_state.why_not(level_max, who)

    def configuration(self) -> Configuration:
        """Who belongs now, with addresses; ``Turn.configuration`` tells of every change."""
        return self.replica.engine.configuration()

    def mode(self) -> str:
        """ZooKeeper's word: leader, follower, observer (a learner), standalone or read-only."""
        if self.service.read_only.is_on:
            return READ_ONLY_MODE
        configuration = self.replica.engine.configuration()
        if len(configuration.members) == 1:
            return "standalone"
        if configuration.role(self.node_id) == "learner":
            return "observer"
        return "leader" if self.replica.leadership.leader == self.node_id else "follower"

    def _clocks(self) -> dict[str, Any]:
        """How far nodes' clocks are ahead of the date, as far as this node knows, and the level."""
        state, keeper = self.replica.log_state, self.replica.timekeeper
        errors = keeper.errors_ms(state)
        return {
            "clock_errors_ms": {str(node): error for node, error in errors.items()},
            "date_offset_ms": state.offset_ms,
            "feature_level": state.level,
            "feature_level_since": state.release,
            "feature_level_held_back_by": keeper.held_back_by(state, self.configuration().members),
        }

    @staticmethod
    def _membership(engine: EngineStatistics, configuration: Configuration) -> dict[str, Any]:
        """Who belongs, and how far a change has come."""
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
            "change_under_way": membership.under_way,
            "change_failed": membership.last_failure,
            "catching_up": [catching_up._asdict() for catching_up in membership.catching_up],
            "priorities": {str(node): rank for node, rank in configuration.priorities},
            "addresses": {str(node): address for node, address in configuration.addresses},
        }

    def health(self) -> dict[str, Any]:
        """Leadership, members and what may still fail; cheap, and part of ``status``."""
        engine = self.replica.engine.statistics()
        configuration = self.replica.engine.configuration()
        active = [peer.node_id for peer in engine.peers if peer.is_active]
        voters = configuration.voters
        alive = {self.node_id, *active}
        halves = [half for half in (voters, configuration.outgoing) if half]
        leads = self.replica.leadership.established
        behind = engine.commit_heard - self.replica.applied_index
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
            **self._clocks(),
            **self._membership(engine, configuration),
            "failures_tolerated": min(_spare(half, alive) for half in halves) if leads else None,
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
        """``status`` without what takes a look at every client and session."""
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
            "batches_dropped": replica.intake_dropped,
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


def _spare(half: tuple[int, ...], alive: set[int]) -> int:
    """How many of the living voters of one half may still fail."""
    living = sum(1 for node in half if node in alive)
    return max(0, living - (len(half) // 2 + 1))
