"""A worker: its place in the group of each class, its partitions, and its callers.

Every worker computes the same owners from the group. That only spreads the load: what keeps two
activations from both saving is the lock of their partition.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.actors.core.access import Access
from quorate.actors.core.code import Code
from quorate.actors.core.partition import Partition
from quorate.actors.core.peer import Peer
from quorate.actors.core.trials import Court
from quorate.client.core.actors.caller import Caller
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.host import Stop
from quorate.client.core.actors.store import Watch
from quorate.client.core.actors.wire import Ask, Behind, Over, Reply, Status
from quorate.client.core.participant import Stage
from quorate.client.core.parties import MemberCore
from quorate.client.values import AclEntry
from quorate.protocol import actor_layout as layout
from quorate.protocol.actor_layout import ROOT, SECRET
from quorate.protocol.recipe_layout import EXCLUSIVE, MEMBER

if TYPE_CHECKING:
    from quorate.actors.core.activation import Activation

TICK_MS: Final = 1_000
_LATE_MS: Final = 1_500
STALL_MS: Final = 4_000
SUCCESSION_MS: Final = 50
"""Between leaving the group and draining; the successors queue at the locks meanwhile."""
STRANGERS_MAX: Final = 256
PEERS_MAX: Final = 10_000
QUEUED_BYTES_MAX: Final = 64 << 20


class WorkerSettings(NamedTuple):
    """As in ``quorate.worker``.

    Attributes:
        quiet_ms: how long the group must be unchanged before the worker sheds a partition.
        partitions: of a class that has no znodes yet.
    """

    address: str
    acl: Sequence[AclEntry] | None = None
    idle_ms: int = 300_000
    drain_ms: int = 20_000
    call_timeout_ms: int = 60_000
    active_max: int = 100_000
    quiet_ms: int = 1_000
    partitions: int = layout.PARTITIONS


class WorkerCore:
    """Serves actors of these classes. ``on_change`` is called when one of the flags changes.

    Attributes:
        partitions: those that it holds or waits for.
        active: its activations, the least recently used first.
        counts: of events, for metrics.
        queued_bytes: of the calls that it has not answered.
        is_ready: it has joined the groups.
        is_over: it has released everything.
        failure: why it has stopped by itself.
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
        self.active: OrderedDict[Activation, None] = OrderedDict()
        self.counts: Counter[str] = Counter()
        self.court = Court(self.host)
        self.access, self.queued_bytes = Access(self.store, settings.acl), 0
        self.is_ready = self.is_stopping = self.is_over = False
        self.failure: Exception | None = None
        self._on_change, self._fibers = on_change, Fibers(self.fail)
        self._wanted: dict[tuple[str, int], Code] = {}
        self._adopted: dict[tuple[str, int], Code] = {}  # until their owners queue again
        self._owners: dict[str, list[str]] = {}
        self._ticked_ms, self._was_late, self._stands_in = 0, False, False
        self._members: list[MemberCore] = []
        self._watches: list[Watch] = []
        self._shedding: dict[str, Stop] = {}
        self._peers: dict[Peer, None] = {}  # oldest first
        self._strangers: dict[Peer, None] = {}

    # ---- its life ------------------------------------------------------------------------------

    def prepare(self) -> Steps[None]:
        """Create the znodes that are missing. Raises as ``Access.prepare`` does."""
        yield from self.access.prepare()
        for code in self.codes:
            yield from self.store.prepare(code.name, self.settings.partitions)

    def start(self) -> None:
        """Join the groups, after ``prepare``."""
        self.caller.own_workers[self.address] = self.accept
        self._fibers.advance(self._follow_secret())
        self._fibers.advance(self.access.follow_acl())
        self._fibers.advance(self._tick())
        for code in self.codes:
            path, note = f"{ROOT}/{code.name}/workers", f"{self.address} {code.version}".encode()
            member = MemberCore(path, MEMBER, root=self.host.root, note=note, acl=self.store.acl)
            member.observers.append(partial(self._observe, member))
            self._members.append(member)
            self._fibers.advance(self._follow(code, path))
        for member in self._members:
            self.host.enter(member)

    def stop(self) -> None:
        """Leave the groups, and hand the partitions over."""
        if not self.is_stopping:
            self.is_stopping = self._fibers.is_stopped = True
            self._wanted.clear()
            self._adopted.clear()
            for watch in self._watches:
                watch.close()
            for member in self._members:
                self.host.leave(member)
            self.host.later(SUCCESSION_MS, self._shed)

    def fail(self, error: Exception) -> None:
        """Stop at once; what is running is cancelled."""
        if not self.is_over:
            self.failure = self.failure or error
            self.stop()
            for partition in list(self.partitions.values()):
                partition.give_up()

    def _observe(self, member: MemberCore) -> None:
        if member.error is not None and not self.is_stopping:
            self.host.later(0, partial(self.fail, member.error))
        elif not self.is_ready and all(each.stage is Stage.HOLDING for each in self._members):
            self.is_ready = True
            self._on_change()

    def _end_if_done(self) -> None:
        if self.is_stopping and not self.partitions and not self.is_over:
            self.is_over = True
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
        watch = yield from self._watch(SECRET)
        while True:
            if (yield from self.access.read_secret()):
                for peer in list(self._peers):
                    peer.close("the secret has changed")
            yield from watch.events()

    # ---- partitions ----------------------------------------------------------------------------

    def _follow(self, code: Code, path: str) -> Steps[None]:
        """Ask for a partition at once; give one up only when the group has been quiet."""
        watch, kind = (yield from self._watch(path)), code.name
        while True:
            members = yield from self.store.queue(path, MEMBER)
            notes = [note for each in members if (note := layout.parse_worker(each.note))]
            owners = layout.owners_of(kind, notes, (yield from self.store.prepare(kind)))
            self._owners[kind] = owners
            for number, owner in enumerate(owners):
                if owner == self.address:
                    self._wanted[kind, number] = code
                    self._take((kind, number))
                elif self._wanted.pop((kind, number), None):
                    partition = self.partitions.get((kind, number))
                    if partition is not None and not partition.hold.was_granted:
                        partition.give_up()
            if kind in self._shedding:
                self._shedding[kind]()
            self._shedding[kind] = self.host.later(
                self.settings.quiet_ms, partial(self._shed, kind)
            )
            yield from watch.events()

    def _take(self, place: tuple[str, int]) -> None:
        code = self._wanted.get(place) or self._adopted.get(place)
        if code is not None and place not in self.partitions:
            partition = self.partitions[place] = Partition(self, code, place[1])
            self.host.enter(partition.hold)

    def _shed(self, kind: str | None = None) -> None:
        for place, partition in list(self.partitions.items()):
            if not (place in self._wanted or place in self._adopted) and kind in (None, place[0]):
                partition.drain()
        self._end_if_done()

    def on_released(self, partition: Partition, pause_ms: int) -> None:
        """Ask for a partition again after this pause, if it is still this worker's."""
        place = (partition.code.name, partition.number)
        del self.partitions[place]
        self.host.later(pause_ms, partial(self._take, place))
        self._end_if_done()

    def _tick(self) -> Steps[None]:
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
            if not self._stands_in and self.is_ready and self._members[0].core.layout is not None:
                self._stands_in = True
                for code in self.codes:
                    for number in range(self.store.partitions.get(code.name, 0)):
                        self._fibers.advance(self._stand_in(code, number))

    @property
    def is_steady(self) -> bool:
        """Whether no method has blocked it just now."""
        return not self._was_late and self.host.now_ms() - self._ticked_ms <= _LATE_MS

    def _stand_in(self, code: Code, number: int) -> Steps[None]:
        """In groups, a worker may stay a member and be cut off from its partition's group."""
        place, path = (code.name, number), layout.folder_of(code.name, number, "lock")
        watch = yield from self._watch(path)
        while True:
            if not (queue := (yield from self.store.queue(path, EXCLUSIVE))):
                yield self.store.sleep(TICK_MS)
                queue = yield from self.store.queue(path, EXCLUSIVE)
            owners = self._owners.get(code.name, [])
            if not queue and self.address in owners:
                self._adopted[place] = code
                self._take(place)
            elif place in self._adopted and any(it.note == owners[number].encode() for it in queue):
                del self._adopted[place]
                if place in self.partitions and place not in self._wanted:
                    self.partitions[place].drain()
            yield from watch.events()

    def look_at_clock(self) -> None:
        """Wake the actors whose reminders are due, and drop the idle ones."""
        for partition in list(self.partitions.values()):
            partition.agenda.ring()
        before_ms = self.host.date_ms() - self.settings.idle_ms
        for activation in list(takewhile(lambda it: it.used_ms <= before_ms, self.active)):
            activation.rest()

    def has_room(self) -> bool:
        """Whether another activation may begin. If not, it drops the least recently used."""
        if len(self.active) < self.settings.active_max:
            return True
        for activation in list(islice(self.active, 1 + min(len(self.active) // 16, 255))):
            activation.rest()
        return False

    # ---- callers -------------------------------------------------------------------------------

    def accept(self) -> Peer:
        """The end of a new connection. Too many strangers displace each other, not the callers."""
        peer = Peer(self)
        self._peers[peer] = self._strangers[peer] = None
        if self.is_over:
            peer.close("the worker has stopped")
        elif len(self._strangers) > STRANGERS_MAX or len(self._peers) > PEERS_MAX:
            next(iter(self._strangers)).close("too many connections")
        return peer

    def on_trusted(self, peer: Peer) -> None:
        """Close a caller's older connections, or a call on one could run after its repeat."""
        del self._strangers[peer]
        for older in list(takewhile(lambda each: each is not peer, self._peers)):
            if older.caller == peer.caller:
                older.close("its caller has a newer connection")

    def on_closed(self, peer: Peer) -> None:
        """Forget a connection."""
        del self._peers[peer]
        if peer in self._strangers:
            del self._strangers[peer]
            self.counts["refused_connections"] += 1

    def on_ask(self, ask: Ask, peer: Peer) -> None:
        """Pass a call to the hold that it is meant for."""
        partition = self.partitions.get(ask.actor[:2])
        if partition is None or not partition.serves(ask.fence):
            peer.reply(Reply(ask.xid, Status.MOVED))
        elif self.queued_bytes > QUEUED_BYTES_MAX * (2 if ask.joint else 1):
            peer.reply(Reply(ask.xid, Status.BUSY))
        else:
            partition.on_ask(ask, peer)

    def activation_of(self, actor: layout.Actor) -> Activation | None:
        """That of an actor, if it is in this worker's memory."""
        partition = self.partitions.get(actor[:2])
        return None if partition is None else partition.active.get(actor.key)

    def on_news(self, news: Over | Behind) -> None:
        """Tell an actor about a transaction that has called it."""
        if (activation := self.activation_of(news.actor)) is not None:
            if isinstance(news, Over):
                activation.joins.on_over(news)
            else:
                activation.joins.on_behind(news)
