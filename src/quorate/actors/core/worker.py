"""A worker: its membership among the workers of each class, its partitions, and its connections.

Every worker computes the same assignment of partitions from the list of members. That only spreads
the load: what keeps two activations of an actor from both saving is the lock of their partition.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Final

from quorate.actors.core.access import Access
from quorate.actors.core.clock_check import follow_date, note_creation
from quorate.actors.core.code import Code
from quorate.actors.core.crash_marks import SuspectQueue
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.partition import Partition
from quorate.actors.core.peer import Peer
from quorate.actors.core.pool import ActivationPool
from quorate.actors.core.registration import Program, register
from quorate.actors.core.settings import WorkerSettings
from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.identity import Description
from quorate.client.core.actors.store import Watch
from quorate.client.core.actors.wire import Ask, Behind, Over, Reply, Status
from quorate.client.core.recipes.participant import Stage
from quorate.client.core.recipes.parties import MemberCore
from quorate.client.errors import NoAuth
from quorate.client.values import State
from quorate.protocol import actor_layout as layout
from quorate.protocol.actor_layout import ROOT, SECRET
from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER

__all__ = ["WorkerCore", "WorkerSettings"]

TICK_MS: Final = 1_000
_LATE_MS: Final = 1_500
UNLISTED_MS: Final = 3_000
"""With groups, a worker is ready after this long even if its list of members is unreachable."""
STALL_MS: Final = 4_000
SUCCESSION_MS: Final = 50
"""How long a stopping worker waits before it drains, so that others can queue at its locks."""
OUTAGE_MS: Final = 2_000
"""A stopping worker ends the drain of a partition whose group it has not reached for this long."""
STRANGERS_MAX: Final = 256  # connections that have not proved the secret yet
PEERS_MAX: Final = 10_000
QUEUED_BYTES_MAX: Final = 64 << 20
_JOB_BYTES: Final = 512  # the memory that a queued call takes besides its arguments


class WorkerCore:
    """Serves the actors of ``codes``. Calls ``on_change`` when it becomes ready, and when over.

    Attributes:
        partitions: the partitions whose locks it holds or waits for, by class name and number.
        counts: event counters, for metrics.
        queued_bytes: the size of the calls that have no reply yet.
        is_ready: the worker has registered as a member for every class, or serves without that.
        is_over: the worker has stopped, and has released all partitions.
        failure: the first error that was given to ``fail``.
    """

    def __init__(
        self,
        caller: Caller,
        codes: Sequence[Code],
        settings: WorkerSettings,
        on_change: Callable[[], None],
    ) -> None:
        self.caller, self.host, self.store = caller, caller.host, caller.store
        self.codes, self.settings, self.address = codes, settings, settings.address
        self.partitions: dict[tuple[str, int], Partition] = {}
        self.active = ActivationPool(self.host, settings.active_max)
        self.counts: Counter[str] = Counter()
        self._suspects = SuspectQueue(self.host, self._is_responsive)
        self.access, self.queued_bytes = Access(self.store, settings.acl, self._challenge_peers), 0
        self.is_ready = self.is_stopping = self.is_over = False
        self.failure: Exception | None = None
        self._on_change, self._fibers = on_change, Fibers(self.fail)
        self._guards = Fibers(self.fail)  # these go on during a drain, which still serves calls
        self._secret_watch = Watch(self.store, SECRET)
        self._assigned: dict[tuple[str, int], Code] = {}  # by class name and partition number
        self._adopted: dict[tuple[str, int], Code] = {}  # served in place of unreachable owners
        self._owners: dict[str, list[str]] = {}
        self._ticked_ms, self._was_late, self._watches_locks = 0, False, False
        self._members: list[MemberCore] = []
        self._watches: list[Watch] = []
        self._drain_timers: dict[str, Stop] = {}
        self._peers: dict[Peer, int] = {}  # numbered in the order of their arrival
        self._numbers = count()
        self._trusted: dict[str, dict[Peer, None]] = {}  # by the id of their caller
        self._unauthenticated: dict[Peer, None] = {}

    # ---- start and stop ------------------------------------------------------------------------

    def prepare(self, classes: Sequence[Description], program: Program) -> Steps[None]:
        """Create ``/actors`` and the secret unless they exist, and register the classes."""
        yield from self.access.prepare()
        for each in classes:
            yield from register(self.store, each, program, self.settings.partitions)

    def start(self, *, has_groups: bool) -> None:
        """Register as a worker of each class, and begin to take partitions; after ``prepare``."""
        self.caller.own_workers[self.address] = self.accept
        self._guards.advance(self._follow_secret())
        self._guards.advance(self.access.follow_exposure())
        self._guards.advance(self.access.follow_acl())
        self._fibers.advance(self.access.follow_copies())
        self._fibers.advance(self._tick(has_groups))
        for code in self.codes:
            path, note = f"{ROOT}/{code.name}/workers", f"{self.address} {code.version}".encode()
            member = MemberCore(path, MEMBER, root=self.host.root, note=note, acl=self.store.acl)
            member.observers.append(partial(self._on_membership, member))
            if not self._members:
                self._fibers.advance(follow_date(self.store, member, note))
            self._members.append(member)
            self._fibers.advance(self._follow_members(code, path))
        for member in self._members:
            self.host.enter(member)
        if has_groups:
            self.host.later(UNLISTED_MS, self._become_ready)

    def stop(self) -> None:
        """Begin a graceful shutdown: deregister, then drain all partitions."""
        if not self.is_stopping:
            self.is_stopping = self._fibers.is_stopped = True
            self._assigned.clear()
            self._adopted.clear()
            for watch in self._watches:
                watch.close()
            for member in self._members:
                self.host.leave(member)
            self.host.later(SUCCESSION_MS, self._drain_unassigned)
            Fibers(self.fail).advance(self._end_drains_in_outage())

    def _end_drains_in_outage(self) -> Steps[None]:
        reached_ms = dict.fromkeys(self.partitions, self.host.now_ms())
        while self.partitions:
            yield self.store.sleep(OUTAGE_MS // 10)
            now_ms = self.host.now_ms()
            for place, partition in list(self.partitions.items()):
                if not partition.is_serving or partition.lock.core.state is State.CONNECTED:
                    reached_ms[place] = now_ms
                elif now_ms - reached_ms[place] >= OUTAGE_MS:
                    partition.give_up()

    def fail(self, error: Exception) -> None:
        """Stop without a drain because of ``error``; running methods are cancelled."""
        if not self.is_over:
            if isinstance(error, NoAuth) and self.is_ready:
                error = NoAuth(f"the worker's login has lost its access: {error}", error.path)
            self.failure = self.failure or error
            self.stop()
            for partition in list(self.partitions.values()):
                partition.give_up()

    def _on_membership(self, member: MemberCore) -> None:
        if (error := member.error or member.denial) is not None and not self.is_stopping:
            self.host.later(0, partial(self.fail, error))
        elif all(each.stage is Stage.HOLDING for each in self._members):
            self._become_ready()

    def _become_ready(self) -> None:
        if not (self.is_ready or self.is_stopping):
            self.is_ready = True
            self._on_change()

    def _end_if_done(self) -> None:
        if self.is_stopping and not self.partitions and not self.is_over:
            assert not self.active, "no activation outlasts its partition"
            self.is_over = self._guards.is_stopped = True
            self._secret_watch.close()
            self.caller.own_workers.pop(self.address, None)
            self.caller.flush()
            for peer in list(self._peers):
                peer.flush()
                peer.close("the worker has stopped")
            self._on_change()

    def _watch(self, path: str) -> Steps[Watch]:
        self._watches.append(watch := Watch(self.store, path))
        yield from watch.open()
        return watch

    def _follow_secret(self) -> Steps[None]:
        watch = self._secret_watch
        yield from watch.open()
        while True:
            yield from self.access.read_secret()
            yield from watch.events()

    def _challenge_peers(self) -> None:
        for peer in list(self._peers):
            peer.challenge()

    # ---- partitions ----------------------------------------------------------------------------

    def _follow_members(self, code: Code, path: str) -> Steps[None]:
        """Rebalance as workers come and go: request locks at once, drain after ``quiet_ms``."""
        watch, kind = (yield from self._watch(path)), code.name
        while True:
            members = yield from self.store.queue(path, MEMBER)
            notes = [note for each in members if (note := layout.parse_worker(each.note))]
            owners = layout.owners_of(kind, notes, (yield from self.store.prepare(kind)))
            if kind not in self._owners:  # so far, it has taken whatever was vacant
                self._adopted = {at: it for at, it in self._adopted.items() if it is not code}
            self._owners[kind] = owners
            for number, owner in enumerate(owners):
                if owner == self.address:
                    self._assigned[kind, number] = code
                    self._request_lock((kind, number))
                elif self._assigned.pop((kind, number), None):
                    partition = self.partitions.get((kind, number))
                    if partition is not None and not partition.lock.was_granted:
                        partition.give_up()
            if kind in self._drain_timers:
                self._drain_timers[kind]()
            self._drain_timers[kind] = self.host.later(
                self.settings.quiet_ms, partial(self._drain_unassigned, kind)
            )
            yield from watch.events()

    def _request_lock(self, place: tuple[str, int]) -> None:
        code = self._assigned.get(place) or self._adopted.get(place)
        if code is not None and place not in self.partitions:
            make_hold = partial(Hold, place, self.caller, self.settings, self.counts)
            released = partial(self._on_released, place)
            partition = Partition(code, make_hold, self.active, self._suspects, released, self.fail)
            self.partitions[place] = partition
            partition.lock.observers.append(partial(note_creation, self.store, partition.lock))
            self.host.enter(partition.lock)

    def _drain_unassigned(self, kind: str | None = None) -> None:
        for place, partition in list(self.partitions.items()):
            if not (place in self._assigned or place in self._adopted) and kind in (None, place[0]):
                partition.drain()
        self._end_if_done()

    def _on_released(self, place: tuple[str, int], pause_ms: int) -> None:
        """Forget a released partition; request it again after the pause, if still assigned here."""
        del self.partitions[place]
        self.host.later(pause_ms, partial(self._request_lock, place))
        self._end_if_done()

    def _tick(self, has_groups: bool) -> Steps[None]:
        while True:
            before_ms = self._ticked_ms = self.host.now_ms()
            yield self.store.sleep(min(TICK_MS, self.settings.idle_ms // 4 + 1))
            self._was_late = (taken_ms := self.host.now_ms() - before_ms) > _LATE_MS
            if taken_ms > STALL_MS:
                self.host.report(
                    f"the worker stood still for about {taken_ms // 1000} s; if a method blocks "
                    "the event loop, move that call to asyncio.to_thread"
                )
            self.look_at_clock()
            has_groups = has_groups or (self.is_ready and self._members[0].core.layout is not None)
            if has_groups and not self._watches_locks:
                self._watches_locks = True
                for code in self.codes:
                    for number in range(self.store.partitions.get(code.name, 0)):
                        self._fibers.advance(self._adopt_if_vacant(code, number))

    def _is_responsive(self) -> bool:
        """Whether the worker's periodic timer is on time, so no method has just blocked it."""
        return not self._was_late and self.host.now_ms() - self._ticked_ms <= _LATE_MS

    def _adopt_if_vacant(self, code: Code, number: int) -> Steps[None]:
        """Serve a partition whose lock nobody requests, until its assigned worker is back.

        With several replica groups, that worker may be a member yet unable to reach the lock.
        Or the group with the members is down, and this worker knows of no assignment.
        """
        place, path = (code.name, number), layout.folder_of(code.name, number, "lock")
        watch = yield from self._watch(path)
        while True:
            if not (queue := (yield from self.store.queue(path, EXCLUSIVE))):
                yield self.store.sleep(TICK_MS)
                queue = yield from self.store.queue(path, EXCLUSIVE)
            owners = self._owners.get(code.name, [])
            if not queue and (self.address in owners or not owners):
                self._adopted[place] = code
                self._request_lock(place)
            elif (
                owners
                and place in self._adopted
                and any(it.note == owners[number].encode() for it in queue)
            ):
                del self._adopted[place]
                if place in self.partitions and place not in self._assigned:
                    self.partitions[place].drain()
            yield from watch.events()

    def look_at_clock(self) -> None:
        """Wake the actors whose reminders are due, and deactivate those idle for ``idle_ms``."""
        for partition in list(self.partitions.values()):
            partition.wakeups.wake_due()
        self.active.evict_unused_since(self.host.date_ms() - self.settings.idle_ms)

    # ---- callers -------------------------------------------------------------------------------

    def accept(self) -> Peer:
        """Make the ``Peer`` for a new connection. At a limit, close the oldest unauthenticated."""
        peer = Peer(
            self.host,
            self.address,
            self.access,
            self._on_trusted,
            self._on_request,
            self._on_closed,
        )
        self._peers[peer], self._unauthenticated[peer] = next(self._numbers), None
        if self.is_over:
            peer.close("the worker has stopped")
        elif len(self._unauthenticated) > STRANGERS_MAX or len(self._peers) > PEERS_MAX:
            next(iter(self._unauthenticated)).close("too many connections")
        return peer

    def _on_trusted(self, peer: Peer) -> None:
        """Close a caller's older connections, so that no delayed call runs after its retry."""
        del self._unauthenticated[peer]
        self._trusted.setdefault(peer.caller, {})[peer] = None
        for older in [*self._trusted[peer.caller], *self._unauthenticated]:
            if older.caller == peer.caller and self._peers[older] < self._peers[peer]:
                older.close("its caller has a newer connection")

    def _on_closed(self, peer: Peer) -> None:
        del self._peers[peer]
        if peer in self._unauthenticated:
            del self._unauthenticated[peer]
            self.counts["refused_connections"] += 1
        elif same := self._trusted.get(peer.caller):
            del same[peer]
            if not same:
                del self._trusted[peer.caller]

    def _on_request(self, frame: Ask | Over | Behind, peer: Peer) -> None:
        """Route a call, a transaction's outcome or a deadlock probe to the actor that it names."""
        partition = self.partitions.get(frame.actor[:2])
        if isinstance(frame, Ask):
            self._on_call(frame, peer, partition)
        elif partition is not None:
            partition.on_news(frame)

    def _on_call(self, ask: Ask, peer: Peer, partition: Partition | None) -> None:
        if partition is None or not partition.serves(ask.fence):
            peer.reply(Reply(ask.xid, Status.MOVED))
        elif self.queued_bytes > QUEUED_BYTES_MAX * (2 if ask.joint else 1):
            peer.reply(Reply(ask.xid, Status.BUSY))
        else:
            self.queued_bytes += len(ask.asked) + _JOB_BYTES
            job = Job.of_call(ask, peer, self.host.now_ms(), self._on_reply)
            partition.on_call(ask.actor.key, job)

    def _on_reply(self, ask: Ask) -> None:
        self.queued_bytes -= len(ask.asked) + _JOB_BYTES
        assert self.queued_bytes >= 0, "a call is answered once"
