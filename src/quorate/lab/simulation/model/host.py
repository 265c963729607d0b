"""One simulated node: the real replica or server on the real Store, on a virtual disk.

A host does the work of the node process in virtual time: it takes turns, sends messages and
persists in the background. It can lose power at any disk operation, be killed, stop itself after a
disk failure, or be paused as by SIGSTOP. A *life* lasts from one start to the next stop.

Invariants:
    * nothing of the core survives a crash except what the disk kept
    * events of an earlier life never reach a later one
    * a paused or busy host queues its events and handles them when it continues
    * a host with injected disk damage may refuse to start (it is then ``retired``); a host without
      disk faults always starts and never stops by itself
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from quorate.cluster.backfill_protocol import LogGapServer
from quorate.cluster.members import Members
from quorate.cluster.steps import Handler, Message, Task
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import (
    DiskSpace,
    Engine,
    HardStatePersisted,
    LogRead,
    ReadLog,
    ReadSnapshot,
    SnapshotRead,
    SnapshotSaved,
)
from quorate.consensus.entry import Damage, Entry, EntryKind, Persist, Recovered, SnapshotMeta
from quorate.consensus.member_change import MemberRole
from quorate.consensus.registry import create_engine
from quorate.errors import (
    ClassMissing,
    CorruptData,
    DiskFailed,
    DiskFull,
    ReleaseTooOld,
    RemoteProtocolError,
    SettingsError,
    StorageError,
    UnknownFormat,
    WasRemoved,
    WrongDirectory,
)
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.faults.ambush import FORWARDS, SNAPSHOTS
from quorate.lab.simulation.model.clocks import DiskTiming, VirtualClock
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.network import PART
from quorate.lab.simulation.model.peer_ports import PeerPorts
from quorate.lab.simulation.model.runner import VirtualRunner
from quorate.lab.simulation.model.runners import Runners
from quorate.lab.simulation.model.start_up import (
    BACKFILL_TIMEOUTS,
    backfill,
    check_listed_peers,
    initialise,
)
from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.world import World
from quorate.replication.backlog import Silence
from quorate.replication.controls import LinkBusy, ReplicaControl, SnapshotFailed
from quorate.replication.marks import last_marks_note
from quorate.replication.replica import Replica
from quorate.replication.turn import Channel, SnapshotJob, Turn
from quorate.service.controls import CommitWaitOver, Control
from quorate.service.server import CoordinationServer
from quorate.storage.identity import Identity, load_identity
from quorate.storage.last_group import DOUBT_NAME
from quorate.storage.notes import REMOVED_NAME, check_not_retired
from quorate.storage.repair import MARKER_NAME, load_marker
from quorate.storage.settings import StorageSettings
from quorate.storage.space import SpaceGauge, next_write
from quorate.storage.store import Store
from quorate.storage.wal import SEAL_AFTER_MS

BACKFILLING = "asks the others for what its damaged log lacks"
CHECKING = "asks whether the nodes in its settings belong to its cluster"
INITIALISING = "asks the others which cluster it belongs to"

TICK_US = 10_000
SPENT_TURN_US = 300
MOMENT_US = 1_000
DISK_FULL_RETRY_US = 100_000
"""Retry interval for writes that find the disk full."""

BACKLOG_MAX = 20_000
SMALL_STORAGE = StorageSettings(
    segment_bytes=8_192,
    preallocate_bytes=0,
    spare_segments_max=1,
    snapshot_sync_bytes=300,
    snapshot_block_bytes=64,
    reserve_bytes=8_192,
)
"""Small enough that segments rotate and are recycled many times in a short run."""


Core: TypeAlias = Replica | CoordinationServer
MakeEngine: TypeAlias = Callable[..., Engine]
WrapEngine: TypeAlias = Callable[[Engine], Engine]
"""Wraps an engine, with invariant checks or a mutation."""
Build: TypeAlias = Callable[["Host", Store, Recovered, MakeEngine], Any]
"""Builds a host's core from what its disk held; the engine must come from the given maker."""


@dataclass(frozen=True, slots=True)
class HostSettings:
    """How a simulated node is built.

    Attributes:
        cluster_id: 16 bytes.
        may_repair: whether others can help with a damaged log.
        message_us: how long it is busy with a message, and with each kilobyte of it.
        is_founded: an empty directory founds or joins a cluster; otherwise it gets ``cluster_id``.
        group: which of the run's clusters it belongs to.
    """

    cluster_id: bytes
    may_repair: bool = True
    message_us: int = 0
    is_founded: bool = False
    group: int = 1


class Host:
    """A node that can crash and start again on the same disk.

    Attributes:
        checkers: those of its cluster, or of its party if it is an outsider.
        send: sends a message; set by the cluster.
        on_turn: called after every turn.
        on_open: called just after the data directory is opened.
        members: the membership tasks of its process; None in a preconfigured cluster.
        on_moment: called as ``on_moment(moment, node)``; see ``ambush.py``.
        on_down: called when the process crashes, is killed or stops itself.
        on_class_missing: called with the error when it has stopped for lack of other code.
        on_read: called with the core and each peer message, before the core reads it.
        on_up: called when a delayed start completes.
        on_other_id: called instead of starting, if the directory has got another node id.
        runner: runs the tasks of its process.
        waits_for: what its start-up waits for; empty if none does.
        backfill_timeouts: what a start with a damaged log draws from.
        is_harmed: its disk was damaged on purpose: it may stop, and may refuse to start.
        damage: the damage reported at the last start.
        may_stop: its disk was made to fail on purpose: it may stop, and starts again.
        gauge: whether its disk counts as full.
        retired: why it will not start again, or None.
        number: of the machine; its processes may have had other node ids.
        has_power: whether the machine runs, with or without a process.
        address: its peer address.
        listed: the node ids and addresses in its settings, as an operator wrote them.
        is_id_auto: whether it runs with ``--id auto``.
        joins: whether its settings say that it joins a cluster.
        outsider: its description if it is not part of the cluster (``outsiders.py``), else empty.
        doubted_index: how far the group that it cut at the start may have reached.
        marks_at_start: the last note with marks that its log held at the start.
        start_wait_ms: that setting of its engine.
        is_foreign: this outsider runs on the directory of a single node of another cluster.
        original: the host of which this outsider is a clone.
        is_leaving: the operator asked for its removal.
        is_removed: the node was removed from its cluster.
        joins_as: the role it asks for; None: it waits for the operator to add it.
        recovered: what the disk held at the start, until the links have read it.
        stopped: why it stopped itself the last time, or None.
        timing: how long its disk takes.
    """

    def __init__(
        self,
        node_id: int,
        world: World,
        checkers: Checkers,
        settings: HostSettings,
        build: Build,
        ports: PeerPorts,
        wrap_engine: WrapEngine | None = None,
    ) -> None:
        self.node_id = self.number = node_id
        self.group = settings.group
        self.has_power = True
        self.address = f"node-{node_id}"
        self.listed: dict[int, str] = {}
        self.joins = self.is_id_auto = False
        self.outsider = ""
        self.is_foreign = False
        self.original: Host | None = None
        self.marks_at_start = b""
        self.doubted_index = self.start_wait_ms = 0
        self.is_leaving = False
        self.is_removed = False
        self.joins_as: MemberRole | None = MemberRole.VOTER
        self.recovered: Recovered | None = None
        self.rng = world.rng(f"host {node_id}")
        self.disk = VirtualDisk()
        self.clock = VirtualClock(world)
        self.alive = False
        self.paused = False
        self.life = 0
        self.core: Any = None
        self.send: Callable[[int, int, int, bytes], None] = lambda *_: None
        self.discard_backlog: Callable[[int, int, Silence], None] = lambda *_: None
        self.on_turn: Callable[[Host, Any], None] = lambda *_: None
        self.on_moment: Callable[[str, int], None] = lambda _moment, _node: None
        self.members: Members | None = None
        self.on_open: Callable[[Host], None] = lambda _: None
        self.on_down: Callable[[Host], None] = lambda _: None
        self.on_class_missing: Callable[[Host, Exception], None] | None = None
        self.on_read: Callable[[Any, int, int, bytes], None] | None = None
        self.on_up: Callable[[Host], None] = lambda _: None
        self.on_other_id: Callable[[Host, Identity], None] = lambda _host, _identity: None
        self.runner = VirtualRunner(world, ports, self, self._task_failed)
        self.waits_for = ""
        self.backfill_timeouts = BACKFILL_TIMEOUTS
        self.is_harmed = False
        self.damage: Damage | None = None
        self.may_stop = False
        self.retired: str | None = None
        self.stopped: str | None = None
        self.timing = DiskTiming(world)
        self._world = world
        self.checkers = checkers
        self.gauge = SpaceGauge(SMALL_STORAGE.reserve_bytes)
        self._settings = settings
        self._build = build
        self._wrap_engine = wrap_engine
        self._store: Store | None = None
        self._answer_entries: Handler
        self._backfill_rng = world.rng(f"mending {node_id}")  # kept scenarios depend on this name
        self._is_start_late = False
        self._queue: list[Persist] = []
        self._disk_busy = False
        self._seal_at_us = 0  # 0: no closing group is due
        self._runners: tuple[Any, Runners] | None = None
        self._driving = False
        self._job: SnapshotJob | None = None
        self._backlog: deque[Callable[[], None]] = deque()
        self._message_us = settings.message_us
        self._is_busy = self._is_tick_late = False

    # ---- start and stop --------------------------------------------------------------------------

    def start(self, *, power_lost_after: int | None = None) -> bool:
        """Start the process from its disk; return whether it is running.

        Args:
            power_lost_after: lose power again after this many disk operations.
        """
        assert not self.alive
        if self.is_removed:  # the marker in its directory aborts this start
            self.retired = None
        assert self.retired is None
        self.life += 1
        self.has_power = True
        self._queue, self._disk_busy, self._job, self._seal_at_us = [], False, None, 0
        self._backlog, self.paused = deque(), False
        self._is_busy = self._is_tick_late = False
        self.gauge = SpaceGauge(SMALL_STORAGE.reserve_bytes)
        if power_lost_after is not None:
            self.disk.fail_after(power_lost_after)
        self._is_start_late = False
        self.runner.start_now(self._start_up())
        self._is_start_late = True
        if self.is_starting:
            self._report_not_up(self.waits_for)
        return self.alive

    @property
    def is_starting(self) -> bool:
        """Whether there is a process that waits for others before it serves."""
        return bool(self.waits_for)

    def _start_up(self) -> Task[None]:
        try:
            cluster_id = self._settings.cluster_id
            if self._settings.is_founded:
                check_not_retired(self.disk)
                identity = load_identity(self.disk)
                if identity is None or not identity.is_founded:
                    self.waits_for = INITIALISING
                    identity = yield from initialise(self, identity)
                if identity.node_id != self.node_id:
                    self.on_other_id(self, identity)
                    return
                cluster_id = identity.cluster_id
            store, recovered = yield from self._open_store(cluster_id)
            if self._settings.is_founded:
                yield from self._check_cluster(store.identity, recovered)
            self.waits_for = ""
            self._run(store, recovered)
        except (SettingsError, StorageError) as error:
            self._start_failed(error)
            return
        self.alive = True
        for observer in self._observers:
            observer.on_up(self.node_id, self.life)
        self._tick(self.life)
        if self._is_start_late:
            self.on_up(self)

    def _open_store(self, cluster_id: bytes) -> Task[tuple[Store, Recovered]]:
        open_it = partial(
            Store.open,
            self.disk,
            node_id=self.node_id,
            cluster_id=cluster_id,
            new_directory_id=self.rng.bytes(16),
            settings=SMALL_STORAGE,
        )
        try:
            return open_it()
        except CorruptData as error:
            if isinstance(error, UnknownFormat) or not self._settings.may_repair:
                raise
            found = error
        self.checkers.conduct.damage_is_reported_only_if_there_is_some(
            self.node_id,
            Damage(is_hard_state_known=True, reason=str(found)),
            self.is_harmed or self.may_stop,
        )
        timeouts = self._backfill_rng.pick(self.backfill_timeouts)
        identity = load_identity(self.disk)
        if timeouts is not None and identity is not None:
            self.waits_for = BACKFILLING
            self.checkers.signs.add("log-backfilled")
            yield from backfill(self, identity, found, timeouts)
        return open_it(may_repair=True)

    def _check_cluster(self, identity: Identity, recovered: Recovered) -> Task[None]:
        self.waits_for, started_us = CHECKING, self._world.now_us
        checking, checker = check_listed_peers(self, identity, recovered), self.checkers.identity
        if self.is_foreign:
            yield from checking
            # A machine that has taken over the address of its only listed peer has nobody to ask.
            if {it for node, it in self.listed.items() if node != self.node_id} - {self.address}:
                checker.wrong_volumes_do_not_serve(self.node_id, self._world.now_us - started_us)
        else:
            checker.one_list_founds_one_cluster(identity)
            with suppress(WrongDirectory):  # it exits; the operator corrects the list and restarts
                yield from checking

    def _start_failed(self, error: SettingsError | StorageError) -> None:
        is_too_old = isinstance(error, ReleaseTooOld) and self.on_class_missing is not None
        if isinstance(error, ClassMissing) or is_too_old:
            self._lack_class(error)
        elif self.disk.is_dead:
            self.checkers.signs.add("crash-in-recovery")
            self.disk.crash(self.rng.draw)
            self.has_power = False
            self._end_process()
        elif isinstance(error, (WasRemoved, SettingsError)):
            self.give_up(str(error))
        elif isinstance(error, DiskFailed):
            self._stop(str(error), is_excused=isinstance(error, DiskFull))
        else:
            self.retire(str(error))
        if self.retired is None:
            self._report_not_up("does not come up: its disk fails again")
        else:
            self._report_not_up(f"refuses to start: {self.retired}")

    def _report_not_up(self, reason: str) -> None:
        for observer in self._observers:
            observer.on_not_up(self.node_id, reason)

    def _task_failed(self, error: StorageError) -> None:
        (self._disk_failed if self.alive else self._start_failed)(error)

    def _run(self, store: Store, recovered: Recovered) -> None:
        self.damage = recovered.damage
        self.doubted_index = recovered.doubted_index
        self.marks_at_start = last_marks_note(recovered.entries)
        if recovered.damage is not None:
            self.checkers.signs.add("log-damaged")
        self.checkers.conduct.damage_is_reported_only_if_there_is_some(
            self.node_id, recovered.damage, self.is_harmed
        )
        if recovered.doubted_index:
            self.checkers.signs.add("log-in-doubt")
        self.checkers.durability.on_start(self.node_id, recovered, is_harmed=self.is_harmed)

        def make_engine(name: str, **arguments: Any) -> Engine:
            engine = create_engine(name, **arguments)
            self.start_wait_ms = arguments["settings"].start_wait_ms
            if self._wrap_engine is not None:
                engine = self._wrap_engine(engine)
            for observer in self._world.observers:
                if self.outsider:
                    observer.on_outsider(self.node_id, self.outsider)
                else:
                    engine = observer.wrap_engine(self.node_id, engine, recovered)
            return self.checkers.engine.observe(
                self.node_id, engine, recovered, self.clock.now_ms, arguments["settings"]
            )

        self._store = store
        self._answer_entries = LogGapServer(
            store.identity.cluster_id.hex(), store.entries_between
        ).answer
        if self._settings.is_founded:
            self.recovered = recovered
            self.on_open(self)
        self.core = self._build(self, store, recovered, make_engine)

    def serve_entries(self, request: Message, then: Callable[[Message | None], None]) -> None:
        """Answer a peer that backfills its log."""
        self.runner.start(self._answer_entries(request), then)

    def crash(self) -> None:
        """Lose the power now; if the disk was busy, possibly in the middle of a write."""
        assert self.alive or self.is_starting
        self._interrupt_disk()
        self.disk.crash(self.rng.draw)
        self.has_power = False
        self._down()

    def kill(self) -> None:
        """Kill the process; all writes stay, synced or not."""
        assert self.alive or self.is_starting
        self._interrupt_disk()
        self.disk.restart()
        self._down()

    def crash_after(self, operations: int) -> None:
        """Lose power after this many more disk operations."""
        self.disk.fail_after(operations)

    def begin_garbled_write(self) -> None:
        """Leave a torn group that looks like a damaged one; a crash must follow at once."""
        store, disk = self._store, self.disk
        if store is None or self.is_harmed or self.may_stop or disk.is_dead:
            return  # another fault could strike this write
        step = Persist(0, entries=[Entry(store.statistics().next_index, 0, EntryKind.NOOP, b"")])
        if step.entries[0].index > 1 and store.has_capacity([step]):
            disk.fail_after(1 << 30)  # lifts an earlier limit
            # Not ``persist``, which goes on to drop older segments: a torn write never gets there.
            store._wal.append(store._records_of([step]))  # noqa: SLF001
            disk.rot_newest_write(self.rng.draw)
            self._queue = []

    def _interrupt_disk(self) -> None:
        """Perform a random prefix of the write in progress."""
        if self._disk_busy and self._store is not None and self._queue and not self.disk.is_dead:
            self.disk.fail_after(self.rng.draw(6))
            with suppress(DiskFailed):  # the power went in the middle of these operations
                self._store.persist(self._queue)

    def _stop(self, reason: str, *, is_excused: bool = False) -> None:
        """Stop after a disk failure. A full disk is a valid reason only at start-up."""
        self.checkers.conduct.nodes_stop_only_for_a_fault(
            self.node_id, reason, self.is_harmed or self.may_stop or is_excused
        )
        self.stopped = reason
        self.disk.restart()
        self._down()

    def _lack_class(self, error: Exception) -> None:
        """Stop because the cluster's data needs other code, if the workload expects that."""
        if self.on_class_missing is None:
            raise error
        self.disk.restart()
        self._down()
        self.on_class_missing(self, error)

    def retire(self, reason: str) -> None:
        """Stop permanently: this node or its peers refuse its data directory."""
        self.checkers.conduct.directories_are_refused_only_if_damaged(
            self.node_id, reason, self.is_harmed
        )
        self.give_up(reason)

    def obey(self, reason: str) -> None:
        """Stop permanently because a peer reports that the data directory is wrong."""
        self._check_end(reason)
        self.give_up(reason)

    def leave(self, reason: str) -> None:
        """Stop permanently because the node was removed or may not join."""
        assert self._store is not None
        self._check_end(reason)
        if self._guarded(partial(self._store.retire, REMOVED_NAME, reason)):
            self.is_removed = True
            self.give_up(reason)

    def _check_end(self, reason: str) -> None:
        # Without --join it cannot ask again, so a rollback is its removal.
        is_dropped = self.joins_as is None and self.node_id in self.checkers.membership.dropped
        self.checkers.identity.healthy_nodes_stop_for_nobody(
            self.node_id, reason, is_excused=self.is_harmed or self.is_leaving or is_dropped
        )

    def give_up(self, reason: str) -> None:
        """Stop permanently, without checking any property."""
        self.retired = reason
        self.disk.restart()
        self._down()

    def _down(self) -> None:
        was_alive, self.alive = self.alive, False
        if was_alive and self._job is not None:
            self.checkers.signs.add("down-in-snapshot")
        self.checkers.engine.on_down(self.node_id)
        self._end_process()
        self._backlog, self.paused = deque(), False
        if Exemption.DROPPED_WRITE.excuses(self.disk.silent_damage):
            self.retired = "its disk undetectably lost an acknowledged write"
        if was_alive:
            for observer in self._observers:
                observer.on_down(self.node_id, self.retired or self.stopped or "")
            self.on_down(self)

    def _end_process(self) -> None:
        self.core = self._store = self.members = None
        self.waits_for = ""
        self.runner.stop()

    @property
    def _observers(self) -> list[Observer]:
        return [] if self.outsider else self._world.observers

    @property
    def is_being_repaired(self) -> bool:
        """Whether the disk still says that something is missing, or may be."""
        if not self.alive or self.disk.is_dead:
            return False
        return not {MARKER_NAME, DOUBT_NAME}.isdisjoint(self.disk.names())

    @property
    def knows_of_revert(self) -> bool:
        """Whether the disk says that it was reverted, and is not repaired yet."""
        if self.alive:
            return self.damage is not None and self.damage.is_reverted and self.is_being_repaired
        marker = load_marker(self.disk.clone())  # reading must neither meet a fault nor use one up
        return marker is not None and marker.damage.is_reverted

    # ---- identity --------------------------------------------------------------------------------

    @property
    def identity(self) -> Identity:
        """The identity stored in the data directory."""
        assert self._store is not None
        return self._store.identity

    @property
    def directory_id(self) -> bytes:
        """Which data directory this is; a new one when the old was lost."""
        return self.identity.directory_id

    @property
    def is_founded(self) -> bool:
        """Whether the directory belongs to a cluster; a damaged one does."""
        try:
            identity = load_identity(self.disk)
        except StorageError:
            return True
        return identity is not None and identity.is_founded

    def configuration(self) -> Configuration:
        """The members, as this node knows them."""
        configuration: Configuration = self.replica.engine.configuration()
        return configuration

    @property
    def replica(self) -> Any:
        """The replica inside the core, or the core itself."""
        return getattr(self.core, "replica", self.core)

    def note_members(self, configuration: bytes) -> None:
        """Save the configuration beside the log; a disk error is raised."""
        assert self._store is not None
        self._store.note_members(configuration)

    def check_peer(self, node_id: int, directory_id: bytes) -> bool:
        """Accept a peer's data directory; False: this host's own disk failed.

        Raises:
            WrongDirectory: the peer lost the disk that this host knew.
        """
        return self._guarded(partial(self._check_peer, node_id, directory_id))

    def _check_peer(self, node_id: int, directory_id: bytes) -> None:
        assert self._store is not None
        try:
            self._store.check_peer(node_id, directory_id)
        except DiskFull:  # not remembered yet
            self._soon(DISK_FULL_RETRY_US, partial(self._check_peer_again, node_id, directory_id))

    def _check_peer_again(self, node_id: int, directory_id: bytes) -> None:
        with suppress(WrongDirectory):
            self.check_peer(node_id, directory_id)

    # ---- pausing ---------------------------------------------------------------------------------

    def pause(self) -> None:
        """Suspend the process (SIGSTOP, VM migration, a long garbage collection)."""
        if self.alive and not self.paused:
            self.paused = True
            for observer in self._observers:
                observer.on_pause(self.node_id, is_paused=True)

    def resume(self) -> None:
        """Continue, and handle all queued events before the next turn, as a real node does."""
        if not self.paused:
            return
        self.paused = False
        for observer in self._observers:
            observer.on_pause(self.node_id, is_paused=False)
        was_driving, self._driving = self._driving, True
        self.runner.resume()
        self._catch_up()
        self._tick_once()
        self._driving = was_driving
        self.drive()

    def _catch_up(self) -> None:
        """Handle queued events until the host is busy, paused or down."""
        while self._backlog and self.alive and not self.paused and not self._is_busy:
            self._backlog.popleft()()

    def _post(self, action: Callable[[], None]) -> None:
        """Run an action now, or queue it if the host is paused or busy."""
        if not self.paused and not self._is_busy:
            action()
        elif len(self._backlog) < BACKLOG_MAX:
            self._backlog.append(action)

    def _soon(self, delay_us: int, action: Callable[[], None]) -> None:
        """Schedule an action; it is dropped if the process dies first."""
        life = self.life

        def due() -> None:
            if self.alive and life == self.life:
                self._post(action)

        self._world.after(delay_us, due)

    # ---- work ----------------------------------------------------------------------------------

    def spend(self, duration_us: int) -> bool:
        """Keep its core busy for this long, unless it is busy already."""
        if is_free := duration_us > 0 and not self._is_busy:
            self._work(duration_us)
        return is_free

    def _work(self, duration_us: int) -> None:
        """Stay busy for this long."""
        self._is_busy = True
        self._world.after(duration_us, partial(self._finish_work, self.life))

    def _finish_work(self, life: int) -> None:
        if life != self.life or not self.alive:
            return
        self._is_busy = False
        if self.paused:
            return
        if self._is_tick_late:
            self._is_tick_late = False
            self._tick_once()
        self._catch_up()

    # ---- events --------------------------------------------------------------------------------

    def receive(self, sender: int, channel: int, payload: bytes) -> None:
        """Take a message in."""
        if not self.alive:
            return
        if self.paused or self._is_busy:
            self._post(partial(self.receive, sender, channel, payload))
            return
        if payload == PART:
            self.control(LinkBusy(sender, channel))
            return
        if self._message_us:
            self._work(self._message_us * (1 + len(payload) // 1_000))
        core = self.core
        if self.on_read is not None:
            self.on_read(core, sender, channel, payload)
        try:
            core.peer_received(sender, channel, payload)
        except RemoteProtocolError as error:
            self.checkers.conduct.peers_speak_properly(self.node_id, sender, str(error))
        if not core.is_quiet():
            self.drive()

    def call(self, action: Callable[[Any], None]) -> None:
        """Apply an action to the core, then take the resulting turns."""
        if self.alive:
            self._post(partial(self._call, action))

    def control(self, event: ReplicaControl) -> None:
        """Pass one of the rare inputs to the core."""
        self.call(lambda core: core.control(event))

    def _call(self, action: Callable[[Any], None]) -> None:
        if self.alive:
            action(self.core)
            self.drive()

    def _tick(self, life: int) -> None:
        if life != self.life or not self.alive:
            return
        if self.disk.is_dead:  # crash_after hit an operation whose failure is tolerated
            self.crash()
            return
        if self._is_busy:
            self._is_tick_late = True
        elif not self.paused:
            self._tick_once()
            if 0 < self._seal_at_us <= self._world.now_us and not self._disk_busy:
                self._seal()
        self._world.after(TICK_US, partial(self._tick, life))

    def _tick_once(self) -> None:
        core = self.core
        if core is not None:
            assert self._store is not None
            self._store.tidy_archive()
            if not self.disk.is_dead and self.gauge.update(self._store.free_bytes()):
                core.control(DiskSpace(self.gauge.is_full))
            core.tick(self.clock.now_ms(), self.clock.wall_ms())
            if not core.is_quiet():
                self.drive()

    # ---- turns ---------------------------------------------------------------------------------

    def drive(self) -> None:
        """Take turns until there is nothing left to do now."""
        core = self.core
        if core is None or self._driving or self.paused:
            return
        self._driving = True
        try:
            while True:
                core.observe_clock(self.clock.now_ms())
                turn = core.take()
                again = self._carry_out(core, turn)
                if not self.alive:  # its disk failed meanwhile
                    break
                self.on_turn(self, turn)
                if turn.is_spent:  # so that anything may happen while requests wait
                    self._soon(SPENT_TURN_US, self.drive)
                if turn.is_spent or not again:
                    break
        except (ClassMissing, ReleaseTooOld) as error:
            self._lack_class(error)
        finally:
            self._driving = False

    def _carry_out(self, core: Core, turn: Turn) -> bool:
        store = self._store
        assert store is not None
        if turn.fatal is not None and self.replica.is_reverted:
            self._restart_under_repair(store, turn.fatal)
            return False
        if turn.fatal is not None:
            self.checkers.conduct.replicas_agree_with_themselves(self.node_id, turn.fatal)
        if self.members is not None and not self._guarded(partial(_report, self.members, turn)):
            return False
        for peer, channel, payload in turn.sends:
            self.send(self.number, peer, channel, payload)
            if channel == Channel.FORWARD:
                self.on_moment(FORWARDS, self.node_id)
        for silence in turn.silences:
            self.discard_backlog(self.number, silence.peer, silence)
        if turn.persists:
            self.checkers.durability.on_asked(self.node_id, turn.persists)
            self._queue += turn.persists
            self._pump_disk()
        if turn.propose_soon:
            self._soon(MOMENT_US, partial(self._end_commit_delay, turn.propose_soon))
        if wait_ms := getattr(turn, "commit_wait_ms", 0):
            self._soon(self.clock.true_us(1_000 * wait_ms), self._end_commit_wait)
        for lane, work in getattr(turn, "work", ()):
            taken_us, event = self.runners_of(core).perform(lane, work)
            self._soon(taken_us, partial(self._on_runner, event))
        if turn.abandon_snapshot:
            self._job = None
        if turn.install is not None and not self._guarded(
            partial(self._install, core, store, turn.install)
        ):
            return False
        if turn.save_snapshot is not None:
            job = turn.save_snapshot
            self._guarded(partial(self._use_space, job, partial(self._start_snapshot, job)))
        reads: list[ReadSnapshot | ReadLog] = [*turn.read_snapshot, *turn.read_log]
        for request in reads:
            self._soon(self.timing.next_us(), partial(self._read, request))
        return turn.again or turn.install is not None

    def _restart_under_repair(self, store: Store, reason: str) -> None:
        self.checkers.signs.add("revert-found")
        self.checkers.conduct.damage_is_reported_only_if_there_is_some(
            self.node_id, Damage(is_hard_state_known=True, reason=reason), self.is_harmed
        )
        if self._guarded(partial(store.note_reverted, reason)):
            self.kill()
            self._world.after(MOMENT_US, partial(self._start_again, self.life))

    def _start_again(self, life: int) -> None:
        if life == self.life and self.retired is None and self.start():
            self.on_up(self)

    def _install(self, core: Core, store: Store, meta: SnapshotMeta) -> None:
        core.install(meta, store.open_snapshot(meta))

    def runners_of(self, core: Any) -> Runners:
        """The runners of this server, which is the node's present one."""
        if self._runners is None or self._runners[0] is not core:
            self._runners = (core, Runners(core.service.tree.host))
        return self._runners[1]

    def _on_runner(self, event: Control) -> None:
        core: Any = self.core
        core.control(event)
        self.drive()

    def _end_commit_wait(self) -> None:
        core: Any = self.core
        core.control(CommitWaitOver())
        self.drive()

    def _end_commit_delay(self, wait: int) -> None:
        self.core.end_commit_delay(wait)
        self.drive()

    # ---- disk ----------------------------------------------------------------------------------

    def _guarded(self, action: Callable[[], None]) -> bool:
        """Run a disk operation; return whether the node is still running."""
        if not self.alive:
            return False
        try:
            action()
        except WrongDirectory:
            raise
        except StorageError as error:
            self._disk_failed(error)
            return False
        return True

    def _disk_failed(self, error: StorageError) -> None:
        if self.disk.is_dead:  # crash_after: the power went in the middle of an operation
            self.disk.crash(self.rng.draw)
            self._down()
        else:
            self._stop(str(error))

    def _guard(self, action: Callable[[], None]) -> None:
        self._guarded(action)

    def _seal(self) -> None:
        self._seal_at_us = 0
        if self._store is not None:
            self._guarded(self._store.seal)

    def _pump_disk(self) -> None:
        if self._disk_busy or not self._queue:
            return
        self._disk_busy = True
        self._soon(self.timing.next_us(), self._disk_done)

    def _disk_done(self) -> None:
        assert self._store is not None
        steps, is_ahead = next_write(self._queue, self._store.has_capacity)
        if steps and not self._guarded(partial(self._store.persist, steps)):
            return
        if not steps:
            self._soon(DISK_FULL_RETRY_US, self._disk_done)
            return
        sequence = steps[-1].sequence
        if is_ahead:
            self.checkers.signs.add("vote-written-ahead")
            self._soon(DISK_FULL_RETRY_US, self._disk_done)
            self.checkers.durability.on_hard_state_confirmed(self.node_id, steps[-1])
            self.core.control(HardStatePersisted(sequence))
        else:
            self._disk_busy = False
            self._seal_at_us = self._world.now_us + 1_000 * SEAL_AFTER_MS
            self.checkers.durability.on_confirmed(self.node_id, sequence)
            self.core.persisted(sequence)
            self._pump_disk()
        self.drive()

    # ---- snapshots -----------------------------------------------------------------------------

    def _start_snapshot(self, job: SnapshotJob) -> None:
        assert self._store is not None
        self._job = job
        self.on_moment(SNAPSHOTS, self.node_id)
        self._write_chunk(job, self._store.begin_snapshot(job.meta), iter(job.chunks))

    def _use_space(self, job: SnapshotJob, action: Callable[[], None]) -> None:
        """Run one step of a snapshot; abandon the snapshot if the disk is full."""
        try:
            action()
        except DiskFull:
            assert self._store is not None
            self._store.abandon_snapshot()
            if self._job is job:
                self._job = None
                self.checkers.signs.add("snapshot-failed")
                self.core.control(SnapshotFailed())

    def _write_chunk(self, job: SnapshotJob, writer: Any, chunks: Iterator[bytes]) -> None:
        if self._job is not job:
            writer.abandon()
            return
        chunk = next(chunks, None)
        if chunk is not None:
            writer.write(chunk)
            step = partial(self._write_chunk, job, writer, chunks)
            guarded = partial(self._guard, partial(self._use_space, job, step))
            self._soon(self.timing.next_us(), guarded)
            return
        size_bytes = writer.finish()
        self._job = None
        self.core.control(SnapshotSaved(job.meta, size_bytes))
        self.drive()

    def _read(self, request: ReadSnapshot | ReadLog) -> None:
        """Read log entries or a snapshot chunk for a peer, and pass them to the core."""

        def read() -> None:
            store = self._store
            assert store is not None
            if isinstance(request, ReadLog):
                entries = store.read_log(request.first, request.last, request.size_bytes)
                self.checkers.signs.add("log-paged" if entries else "paged-log-compacted")
                self.core.control(LogRead(request.peer, request.first, entries))
                return
            meta, offset = request.meta, request.offset
            chunk = store.read_snapshot(meta, offset, request.size_bytes)
            self.core.control(SnapshotRead(request.peer, meta, offset, *chunk))

        if self._guarded(read):
            self.drive()


def _report(members: Members, turn: Turn) -> None:
    """Pass on a turn's membership effects; its configuration says where its messages go."""
    if turn.configuration is not None:
        members.configured(turn.configuration)
    for answer in turn.membership:
        members.answered(answer)
    for request in getattr(turn, "reconfig_requests", ()):  # only a server has clients
        members.begin_reconfig(request)
