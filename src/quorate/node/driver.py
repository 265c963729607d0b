"""The driver: runs the pure server in turns on the event loop and carries out its effects.

A turn handles everything that arrived since the previous one:

    client bytes, ticks      ->  server  ->  wake()         (any number of times per iteration)
    a lone client's bytes    ->  server  ->  wake_now()     (a turn at once)
    call_soon                ->  take()  ->  carry out      (once)
    peer bytes, "durable"    ->  server  ->  wake_if_due()  (a turn at once, if one is due)

Peers come first: their disks then work in parallel with ours, and they hear of a commit before any
client does. Our disk is next, then clients; clients go before the disk if the loop may block on it.

Work that cannot be divided calls ``pulse``, which tells the peers that this node is alive.

Invariants:
    * at most one turn is scheduled
    * one transport write per peer and per connection in a turn
    * the loop blocks only for a small write that everything else waits for, on a disk that has been
      fast (``DiskThread.try_persist_now``); on a leader with peers, only if that delays no reply of
      the turn
    * no effect is carried out after ``fatal``, so no wrong data leaves the process
"""

import asyncio
import time
from collections.abc import Callable
from typing import Final, Protocol

from quorate.consensus.engine import ConfigurationInForce, MembershipAnswer, WasBusy
from quorate.consensus.entry import SnapshotMeta
from quorate.errors import InvariantBroken
from quorate.events import SNAPSHOT_INSTALLED
from quorate.node.admin.measures import BatchTimer, Measures
from quorate.node.clock import Clock
from quorate.node.disk.log_thread import DiskThread
from quorate.node.disk.read_ahead import read_ahead
from quorate.node.disk.snapshot_thread import SnapshotThread
from quorate.node.listeners.clients import ClientListener
from quorate.node.memory import loading
from quorate.replication.backlog import Silence
from quorate.service.controls import CommitWaitOver
from quorate.service.reconfigurations import ReconfigRequest
from quorate.service.server import CoordinationServer, ServerTurn
from quorate.storage.store import Store

monotonic: Final = time.monotonic  # compiled code looks an imported name up at each use

TICK_SECONDS: Final = 0.010
MOMENT_SECONDS: Final = 0.001
MOMENT_SECONDS_MAX: Final = 0.005
IDLE_TICK_SECONDS: Final = 0.020
IDLE_TICKS_MAX: Final = 4
UNUSED_TICK_SECONDS: Final = 0.050
_LARGE_BYTES: Final = 4_096
BUSY_SECONDS_MAX: Final = 10.0
"""A node whose tick is later than this sends no more pulses, so that another can take over."""


class Peers(Protocol):
    """Where messages for other nodes go."""

    def send(self, sends: list[tuple[int, int, bytes]]) -> None:
        """Ship a turn's messages; those to nodes without a link are dropped."""

    def discard_backlog(self, silence: Silence) -> None:
        """Reset the link to a peer if much is queued on it."""


class Runners(Protocol):
    """Where the calls of users' classes go."""

    def send(self, lane: int, work: bytes) -> None:
        """Give work to an idle runner."""


class Membership(Protocol):
    """Receives a turn's membership effects."""

    def configured(self, now: ConfigurationInForce) -> None:
        """Adopt a new configuration."""

    def answered(self, answer: MembershipAnswer) -> None:
        """Report the progress of a requested change."""

    def begin_reconfig(self, request: ReconfigRequest) -> None:
        """Start a client's ``reconfig`` request."""


class Driver:
    """Takes turns from the server and carries out their effects.

    Args:
        server: the pure server.
        clock: monotonic and wall time.
        stop: called with the reason after a fatal error.
        measures: records turns, batches and late ticks.
        log_turn: called with turns that have events to log.
        is_unused: whether no client depends on this node's time, so that it may tick rarely.
        pulse_seconds: the time between pulses, and from a missed tick to the first.
    """

    def __init__(
        self,
        server: CoordinationServer,
        clock: Clock,
        stop: Callable[[str], None],
        *,
        measures: Measures | None = None,
        log_turn: Callable[[ServerTurn], None] = lambda _: None,
        is_unused: Callable[[], bool] | None = None,
        pulse_seconds: float = 0.050,
    ) -> None:
        self._server = server
        self._clock = clock
        self._stop = stop
        self._measures = measures or Measures()
        self._batches = BatchTimer(self._measures.commit)
        self._woken_seconds = 0.0  # arrival of the next turn's first event
        self._log_turn = log_turn
        self._is_unused = is_unused
        self._due_seconds = self._turn_started_seconds = 0.0
        self._pulse_seconds = pulse_seconds
        self._pulse_due_seconds = float("inf")
        self._has_pulsed = False  # since the last tick
        self._idle_ticks = 0  # in a row, without a turn
        self._loop = asyncio.get_running_loop()
        self._scheduled = False
        self._is_turning = False
        self._stopped = False
        self._ticker: asyncio.TimerHandle | None = None
        self._clients: ClientListener
        self._peers: Peers
        self._disk: DiskThread
        self._snapshots: SnapshotThread
        self._store: Store
        self._membership: Membership
        self._runners: Runners | None = None

    def connect(
        self,
        *,
        clients: ClientListener,
        peers: Peers,
        disk: DiskThread,
        snapshots: SnapshotThread,
        store: Store,
        membership: Membership,
        runners: Runners | None = None,
    ) -> None:
        """Set the receivers of effects, which need ``wake`` first. Call once, before ``start``."""
        self._clients = clients
        clients.wake_now = self.wake_now
        self._peers = peers
        self._disk = disk
        self._snapshots = snapshots
        self._store = store
        self._membership = membership
        self._runners = runners

    def start(self) -> None:
        """Begin to tick."""
        self._due_seconds = monotonic()
        self._tick()

    def stop(self) -> None:
        """Stop taking turns."""
        self._stopped = True
        if self._ticker is not None:
            self._ticker.cancel()

    def wake(self) -> None:
        """Schedule a turn after all callbacks that are ready now."""
        if not self._scheduled:
            self._scheduled = True
            self._woken_seconds = monotonic()
            self._loop.call_soon(self._turn)

    def wake_now(self) -> None:
        """Take a turn at once: no other input is expected that could share it."""
        if self._scheduled or self._is_turning:  # a transport may deliver bytes when it is resumed
            self.wake()
        else:
            self._woken_seconds = monotonic()
            self._turn()

    def wake_if_due(self) -> None:
        """Take a turn at once if the server has work.

        Peer messages and disk completions are already batched; deferring them only adds latency.
        """
        if not self._scheduled and not self._server.is_quiet():
            self._turn()

    def pulse(self) -> None:
        """Work is advancing: send signs of life if it has kept the node from its tick."""
        now = monotonic()
        if now < self._pulse_due_seconds or self._stopped:
            return
        self._pulse_due_seconds = now + self._pulse_seconds
        if now - self._due_seconds < BUSY_SECONDS_MAX and (sends := self._server.replica.pulses()):
            self._has_pulsed = True
            self._peers.send(sends)

    def _tick(self) -> None:
        now = monotonic()
        if self._has_pulsed:
            self._has_pulsed = False
            # The time up to the first pulse counts, so a node that is always busy has timeouts too.
            busy_seconds = now - self._due_seconds - self._pulse_seconds
            self._server.control(WasBusy(max(0, int(1000 * busy_seconds))))
        self._measures.loop_delay.observe(max(0.0, now - self._due_seconds))
        if self._clients.pinged:
            self._clients.deliver_pings()
        self._server.tick(self._clock.now_ms(), self._clock.wall_ms())
        if self._idle_ticks < IDLE_TICKS_MAX and self._server.is_idle():
            self._idle_ticks += 1  # skip the turn: it would dominate an idle node's CPU time
            seconds = IDLE_TICK_SECONDS
            if self._is_unused is not None and self._is_unused():
                self._idle_ticks += 1  # turns stay as frequent
                seconds = UNUSED_TICK_SECONDS
        else:
            self._idle_ticks = 0
            # Quiet, but not idle: just pings to answer, of which thousands may come in a second.
            seconds = IDLE_TICK_SECONDS if self._server.is_quiet() else TICK_SECONDS
            self.wake()
        self._due_seconds = now + seconds
        self._pulse_due_seconds = self._due_seconds + self._pulse_seconds
        self._ticker = self._loop.call_later(seconds, self._tick)

    def _turn(self) -> None:
        self._scheduled = False
        if self._stopped:
            return
        self._turn_started_seconds = monotonic()
        self._is_turning = True
        try:
            self._take_turns()
        except OSError as error:  # must not be taken for a socket error: half a turn is lost
            raise InvariantBroken("a turn was not carried out to its end") from error
        self._is_turning = False

    def _take_turns(self) -> None:
        if self._clients.pinged:
            self._clients.deliver_pings()
        may_go_on = False
        while not self._stopped:
            self._server.observe_clock(self._clock.now_ms())
            turn = self._server.take()
            if self._carry_out(turn) and not turn.is_spent:
                may_go_on = True  # persisted inline: the next turn sends what waited for it
            elif not turn.again:
                return
            elif may_go_on and not turn.is_spent:
                may_go_on = False  # and one more applies, without a round of the loop
            else:
                self.wake()
                return

    def _carry_out(self, turn: ServerTurn) -> bool:
        """Carry one turn out; True when its persistence is done already."""
        if turn.fatal is not None:
            self.stop()
            self._stop(turn.fatal)
            return False
        self._measures.turns += 1
        if turn.submitted or turn.departed or turn.results:
            self._time(turn)
        if turn.configuration is not None:  # says where ``sends`` go
            self._membership.configured(turn.configuration)
        is_durable = False
        if turn.work:
            self._give_work(turn)
        if turn.sends:
            self._peers.send(turn.sends)
        if not turn.persists:
            self._answer(turn)
        elif turn.may_wait_for_disk:
            self._answer(turn)
            is_durable = self._persist_now(turn)
        elif not turn.writes:
            is_durable = self._persist_now(turn)
        else:
            self._submit(turn)
            self._answer(turn)
        self._carry_out_rare_effects(turn)
        self._clients.end_turn()
        if turn.propose_soon:
            # Clients of other nodes come back within about the time that a round takes.
            round_seconds = self._measures.stages.round_seconds
            moment = min(max(MOMENT_SECONDS, round_seconds), MOMENT_SECONDS_MAX)
            self._loop.call_later(moment, self._end_commit_delay, turn.propose_soon)
        return is_durable

    def _give_work(self, turn: ServerTurn) -> None:
        assert self._runners is not None
        for lane, work in turn.work:
            self._runners.send(lane, work)

    def _time(self, turn: ServerTurn) -> None:
        """Record stage latencies for the batches of this node's clients."""
        stages, started, now = self._measures.stages, self._turn_started_seconds, monotonic()
        if turn.submitted:
            self._batches.begin(turn.submitted, now)
            stages.submitted(turn.submitted, self._woken_seconds, started)
        if turn.departed:
            stages.left(turn.departed, now)
        if turn.results:
            self._batches.end(turn.results[-1][0], now)
            stages.applied(turn.results[-1][0], started, now)

    def _submit(self, turn: ServerTurn) -> None:
        for step in turn.persists:
            self._disk.submit(step)

    def _persist_now(self, turn: ServerTurn) -> bool:
        """Persist inline if that is fast, else in the thread; True if another turn is due."""
        if self._disk.try_persist_now(turn.persists):
            self._server.persisted(turn.persists[-1].sequence)
            return not self._server.is_quiet()
        self._submit(turn)
        return False

    def _end_commit_delay(self, wait: int) -> None:
        if not self._stopped:
            self._server.end_commit_delay(wait)
            self.wake_if_due()

    def _end_commit_wait(self, due_seconds: float) -> None:
        left_seconds = due_seconds - monotonic()
        if left_seconds > 0:  # also if the loop's timer, which counts milliseconds, was early
            self._loop.call_later(
                max(left_seconds, MOMENT_SECONDS), self._end_commit_wait, due_seconds
            )
        elif not self._stopped:
            self._server.control(CommitWaitOver())
            self.wake()

    def _answer(self, turn: ServerTurn) -> None:
        if turn.writes:
            begin = monotonic()
            clients = self._clients
            for conn, data in turn.writes:
                clients.write(conn, data)
                if len(data) > _LARGE_BYTES:
                    self.pulse()
            self._measures.stages.reply.observe(monotonic() - begin)

    def _carry_out_rare_effects(self, turn: ServerTurn) -> None:
        """Carry out the effects that few turns have."""
        for answer in turn.membership:
            self._membership.answered(answer)
        if turn.reconfig_requests:
            for asked in turn.reconfig_requests:
                self._membership.begin_reconfig(asked)
        if turn.closings or turn.pauses or turn.resumes:
            self._control_connections(turn)
        if turn.commit_wait_ms:
            self._end_commit_wait(monotonic() + turn.commit_wait_ms / 1000)
        if turn.abandon_snapshot:
            self._snapshots.cancel()
        if turn.install is not None:
            self._install(turn.install)
        for request in turn.read_snapshot:
            self._snapshots.read(request)
        for wanted in turn.read_log:
            self._snapshots.read_log(wanted)
        for silence in turn.silences:
            self._peers.discard_backlog(silence)
        if turn.save_snapshot is not None:
            self._snapshots.save(turn.save_snapshot)
        if (
            turn.leadership is not None
            or turn.role_changes
            or turn.closed_connections
            or turn.excesses
            or turn.changed_timeouts
            or turn.audit_records
            or turn.denial is not None
        ):
            self._log_turn(turn)

    def _control_connections(self, turn: ServerTurn) -> None:
        for conn in turn.closings:
            self._clients.close(conn)
        for conn in turn.pauses:
            self._clients.pause(conn)
        for conn in turn.resumes:
            self._clients.resume(conn)

    def _install(self, meta: SnapshotMeta) -> None:
        assert not self._snapshots.is_saving  # of a state that is about to be replaced
        begin = monotonic()
        with loading():
            self._server.install(meta, read_ahead(self._store.open_snapshot(meta)))
        seconds = monotonic() - begin
        self._measures.snapshot_load.observe(seconds)
        SNAPSHOT_INSTALLED.log(index=meta.index, milliseconds=round(seconds * 1000))
        self.wake()
