"""Watch tables: which of this node's connections watch which paths.

Watches are local: never replicated, never in a snapshot, and dropped with their connection. The
tree calls ``fire`` (``watch_events.py``) while it applies a transaction and before it appends the
reply, so an event is queued before any reply that shows the change.

One-shot watches are kept per (connection, path, table). getData and exists (also on a missing path)
use ``data``; getChildren uses ``children``. Watches from addWatch survive firing and the znode's
deletion. A persistent one is in both tables, beside any one-shot watch (ZOOKEEPER-4466 lost one of
the two); a recursive one reports creations, deletions and data changes in its whole subtree.

A connection gets each event at most once, and only with READ permission (CVE-2024-23944). So that
no watcher waits for ever, and none learns more than its reads would show:
    * a one-shot watch keeps its event until the connection may read. A deletion needs only a grant
    * quorate's client gets ``ACCESS_EVENT`` when an ACL gives or takes READ on a znode that it
      watches, and when an unreadable znode appears or disappears at the watched path itself
    * another client's persistent watch reports a change of the znode when an ACL gives it READ

Memory is bounded per node. At the limit the connection with the most watches is closed, so that one
client cannot crowd out the others. A closed connection's watches are removed in slices.

Invariant: the tables agree with ``_held`` (watches by connection), neither keeps empty entries, and
``_weights`` and ``_weight`` are sums over ``_held``.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from enum import IntEnum
from typing import Any, Final, Protocol

from quorate.protocol.cache_layout import is_hold
from quorate.protocol.extensions import ACCESS_EVENT, is_own_session
from quorate.protocol.lock_grants import DEPOSED, UNDECIDED, VERDICT_EVENT
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import EventType, WatchType, encode_event
from quorate.tree.access.acl import OPEN_ACL, READ, Acl
from quorate.tree.access.gate import Gate
from quorate.tree.access.rights import LOOK_UP
from quorate.tree.limits.work import Work
from quorate.tree.paths import found_above, keys_above, parent_of
from quorate.tree.watching.feed_ring import RING_BYTES_MAX
from quorate.tree.watching.watch_events import (
    CHILDREN_CHANGED,
    DATA_CHANGED,
    DELETED,
    Table,
    Watches,
)

_ONE_SHOT: Final = 1
_PERSISTENT: Final = 2
_AWAITS_VERDICT: Final = 4  # only beside _ONE_SHOT, and it ends with that
_THROUGH_RECURSIVE: Final = 8  # in no table: an event reaches it only by a recursive watch

WATCHES_MAX: Final = 4_000_000
"""About 1 GB."""

SWEEP_WATCHES: Final = 2_000
"""Watches removed at once: a few milliseconds. A million would delay heartbeats."""

_PATH_BYTES: Final = 256
"""A watch counts once more per this many bytes of its path, which may be as long as a request."""


class Kind(IntEnum):
    """What kind of watch a connection holds on a path."""

    DATA = 0
    CHILDREN = 1
    PERSISTENT = 2
    RECURSIVE = 3


_KINDS_OF_TYPE: Final[dict[int, tuple[Kind, ...]]] = {
    WatchType.CHILDREN: (Kind.CHILDREN,),
    WatchType.DATA: (Kind.DATA,),
    WatchType.ANY: (Kind.DATA, Kind.CHILDREN, Kind.PERSISTENT, Kind.RECURSIVE),
    WatchType.PERSISTENT: (Kind.PERSISTENT,),
    WatchType.PERSISTENT_RECURSIVE: (Kind.RECURSIVE,),
}


class Watcher(Hashable, Protocol):
    """One connection of a client, as the holder of watches.

    Attributes:
        session: has ``identities``, which decide which events the connection may get.
    """

    session: Any

    def notify(self, frame: bytes) -> None:
        """Queue a complete event frame on the connection."""

    def refuse_watch(self) -> None:
        """A watch limit is exceeded: the connection would miss events and must be closed."""


class ClientWatches(Watches):
    """All watches of this node.

    Args:
        per_connection_max: most watches one connection may hold; 0 for no separate limit.
        in_all_max: the same for all together. Watches on long paths count more.
        ring_bytes_max: the memory for the changes that feeds read.
    """

    def __init__(
        self,
        per_connection_max: int = 0,
        in_all_max: int = WATCHES_MAX,
        ring_bytes_max: int = RING_BYTES_MAX,
    ) -> None:
        self.ring_bytes_max = ring_bytes_max
        self.per_connection_max = per_connection_max or in_all_max
        self.in_all_max = in_all_max
        self.gate = Gate()
        self.work = Work()
        self.data = {}
        self.children = {}
        self.recursive = {}
        self.queues = {}
        self.unblocked = 0  # verdicts sent less verdicts awaited, until group commit is told
        self._held: dict[Watcher, dict[tuple[Kind, bytes], int]] = {}  # value: withheld event
        self._withheld_from: dict[Watcher, None] = {}
        self._leaving: dict[Watcher, None] = {}  # to be closed, or closed and not swept yet
        self.unswept: dict[Watcher, list[tuple[Kind, bytes]]] = {}  # of closed connections
        self._count = 0
        self._weights: dict[Watcher, int] = {}  # per connection, counted against the limit
        self._weight = 0
        # Watchers of the last deletion in ``data``; ``children`` skips them. 0: it was not told.
        self._notified: dict[Watcher, int] = {}
        self._notified_of = (b"", 0)

    def __len__(self) -> int:
        return self._count

    # ---- listing -------------------------------------------------------------------------------

    @property
    def watchers(self) -> int:
        """Connections that watch something."""
        return len(self._held)

    @property
    def paths(self) -> int:
        """Watched paths; one that is watched for data and for children counts twice."""
        return len(self.data) + len(self.children) + len(self.recursive)

    def by_watcher(self) -> Iterator[tuple[Any, Iterator[bytes]]]:
        """Each connection that watches something, and which paths, each once."""
        for watcher, held in self._held.items():
            yield (
                watcher,
                (path for kind, path in held if not any((k, path) in held for k in range(kind))),
            )

    def by_path(self) -> Iterator[tuple[bytes, Iterator[Any]]]:
        """Each watched path, and who watches it in any way."""
        data, children, recursive = self.data, self.children, self.recursive
        for path in data:
            yield path, iter(data[path] | children.get(path, {}) | recursive.get(path, {}))
        for path in children:
            if path not in data:
                yield path, iter(children[path] | recursive.get(path, {}))
        for path in recursive:
            if path not in data and path not in children:
                yield path, iter(recursive[path])

    # ---- setting and removing ------------------------------------------------------------------

    def add(self, table: Mapping[bytes, Any], path: bytes, watcher: Watcher) -> None:
        """Arm a one-shot watch; arming it again changes nothing."""
        assert table is self.data or table is self.children
        self.arm(Kind.DATA if table is self.data else Kind.CHILDREN, path, watcher)

    def await_verdict(self, path: bytes, watcher: Watcher) -> None:
        if self.holds(Kind.DATA, path, watcher):  # unless a limit has refused it
            self.data[path][watcher] |= _AWAITS_VERDICT
            self.unblocked -= 1

    def arm(self, kind: Kind, path: bytes, watcher: Watcher) -> None:
        """Set a watch; it is independent of other kinds on the same path."""
        if self.holds(kind, path, watcher):
            return
        weight = _weight_of(path)
        held_weight = self._weights.get(watcher, 0) + weight
        if self.unswept:
            self.sweep(weight)  # so that the tables do not grow meanwhile
        if held_weight > self.per_connection_max or (
            self._weight + weight > self.in_all_max and not self._evict_for(watcher, weight)
        ):
            watcher.refuse_watch()
            return
        self._held.setdefault(watcher, {})[kind, path] = 0
        self._count += 1
        self._weights[watcher] = held_weight
        self._weight += weight
        for table, bit in self._places(kind):
            holders = table.setdefault(path, {})
            holders[watcher] = holders.get(watcher, 0) | bit
        if self.recursive:
            self.hears_all = True

    def _evict_for(self, watcher: Watcher, weight: int) -> bool:
        """Have the connection with the most watches closed; False if that is ``watcher``."""
        weights, leaving = self._weights, self._leaving
        if watcher in leaving:
            return False
        if self._weight + weight - sum(weights.get(one, 0) for one in leaving) <= self.in_all_max:
            return True
        largest, most = watcher, weights.get(watcher, 0) + weight
        for other, held_weight in weights.items():
            if held_weight > most and other not in leaving:
                largest, most = other, held_weight
        leaving[largest] = None
        if largest is watcher:
            return False
        largest.refuse_watch()
        return True

    def withhold(self, kind: Kind, path: bytes, watcher: Watcher, event_type: int) -> None:
        """Note that an armed watch has missed an event that its connection may not see yet."""
        if self.holds(kind, path, watcher):
            self._held[watcher][kind, path] = event_type
            self._withheld_from[watcher] = None

    def withheld(self, watcher: Watcher) -> list[tuple[Kind, bytes, int]]:
        """The watches of this connection that have such an event, each with its type."""
        if watcher not in self._withheld_from:
            return []
        held = self._held.get(watcher, {})
        return [(kind, path, event) for (kind, path), event in held.items() if event]

    def holds(self, kind: Kind, path: bytes, watcher: Watcher) -> bool:
        """Whether this connection has this watch."""
        return (kind, path) in self._held.get(watcher, ())

    def holds_any(self, watch_type: int, path: bytes, watcher: Watcher) -> bool:
        """Whether the connection has a watch of this ``WatchType`` (checkWatches)."""
        return any(self.holds(kind, path, watcher) for kind in _KINDS_OF_TYPE.get(watch_type, ()))

    def remove_all(self, watch_type: int, path: bytes, watcher: Watcher) -> bool:
        """Remove the watches of this ``WatchType`` (removeWatches); False if there were none."""
        removed = False
        for kind in _KINDS_OF_TYPE.get(watch_type, ()):
            removed |= self.remove(kind, path, watcher)
        return removed

    def remove(self, kind: Kind, path: bytes, watcher: Watcher) -> bool:
        """Remove a watch; False if there was none."""
        if not self.holds(kind, path, watcher):
            return False
        self._unindex(kind, path, watcher)
        for table, bit in self._places(kind):
            holders = table[path]
            holders[watcher] &= ~(bit | _AWAITS_VERDICT if kind is Kind.DATA else bit)
            if not holders[watcher]:
                del holders[watcher]
                if not holders:
                    del table[path]
        if self.hears_all:
            self.set_ring(self.ring)
        return True

    def drop(self, watcher: Watcher, count: int = SWEEP_WATCHES) -> int:
        """Remove some watches of a closed connection, and say how many; ``sweep`` does the rest."""
        self._notified.pop(watcher, None)
        self._withheld_from.pop(watcher, None)
        self._leaving[watcher] = None
        self.unswept[watcher] = list(self._held.get(watcher, ()))
        return self._sweep(watcher, min(count, SWEEP_WATCHES))

    def sweep(self, count: int = SWEEP_WATCHES) -> None:
        """Remove some of the ``unswept`` watches."""
        while self.unswept and count > 0:
            count -= self._sweep(next(iter(self.unswept)), count)

    def _sweep(self, watcher: Watcher, count: int) -> int:
        remaining = self.unswept[watcher]
        count = min(count, len(remaining))
        for _ in range(count):
            kind, path = remaining.pop()
            self.remove(kind, path, watcher)
        if not remaining:
            assert watcher not in self._held
            del self.unswept[watcher], self._leaving[watcher]
        return count

    # ---- firing --------------------------------------------------------------------------------

    def fire(
        self, table: Mapping[bytes, Any], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        """Notify the watchers of ``path`` in ``table`` that may read it; remove one-shot watches.

        Args:
            table: ``data``, ``children`` or ``queues`` of this object.
            event_type: an ``EventType``.
            path: the znode; for a change of children the parent.
            zxid: of the transaction; goes into the event, as in ZooKeeper since 3.9.
            acl: of the znode as it is, or was when it is gone.
        """
        self.work.pulse()
        if table is self.queues:
            if event_type == VERDICT_EVENT + DEPOSED:
                self._tell_owner(event_type, path, zxid)
            else:
                self._update_queue(event_type, path, zxid, acl)
            return
        in_data = table is self.data
        notified = self._take(self.data if in_data else self.children, path, in_data=in_data)
        if in_data:
            if self.recursive:
                for holders in found_above(path, self.recursive):
                    for watcher in holders:
                        notified[watcher] = notified.get(watcher, _THROUGH_RECURSIVE)
            if event_type == DELETED:
                self._notified, self._notified_of = notified, (path, zxid)
        elif event_type == DELETED and self._notified_of == (path, zxid):
            notified = {one: bits for one, bits in notified.items() if not self._notified.get(one)}
        if self.unswept:
            notified = {one: bits for one, bits in notified.items() if one not in self.unswept}
        if not notified:
            return
        frame = encode_event(event_type, path, zxid)
        is_gated = self.gate.policy.is_enabled
        for watcher, bits in notified.items():
            is_granted = not is_gated or self.gate.permits(watcher.session, path, READ)
            if is_granted and (acl is OPEN_ACL or acl.permits(READ, watcher.session.identities)):
                watcher.notify(frame)
            elif is_granted and event_type == DELETED and bits & _ONE_SHOT:
                watcher.notify(frame)  # no ACL is left that could release it; ``exists`` shows it
            else:
                kind = Kind.DATA if in_data else Kind.CHILDREN
                self._conceal(kind, path, watcher, bits, event_type)
                if is_granted and in_data and event_type != DATA_CHANGED:
                    self._tell_existence(path, watcher, bits, zxid)

    def _conceal(self, kind: Kind, path: bytes, watcher: Watcher, bits: int, event: int) -> None:
        """Keep an event from a connection that may not read; its one-shot watch stays armed."""
        if bits & _ONE_SHOT:
            self.arm(kind, path, watcher)
            self.withhold(kind, path, watcher, event)
        if event == DELETED and kind is Kind.DATA:
            self._notified[watcher] = 0  # or its watch on the children would end in silence

    def _tell_existence(self, path: bytes, watcher: Watcher, bits: int, zxid: int) -> None:
        """A read of ``path`` has turned from NO_NODE into NO_AUTH, or back.

        A watch further up hears nothing, because its client may not know the path.
        """
        is_at_path = bits != _THROUGH_RECURSIVE or self.holds(Kind.RECURSIVE, path, watcher)
        if is_at_path and _is_own(watcher):
            watcher.notify(encode_event(ACCESS_EVENT, path, zxid))

    def fire_acl(self, path: bytes, zxid: int, old: Acl, new: Acl) -> None:
        """Tell the watchers of ``path`` who gain or lose READ by its new ACL."""
        tops: dict[Watcher, list[bytes]] = {}  # the paths of each one's watches that cover ``path``
        for watcher in self.data.get(path, {}) | self.children.get(path, {}):
            tops[watcher] = [path]
        for top in keys_above(path, self.recursive):
            for watcher in self.recursive[top]:
                tops.setdefault(watcher, []).append(top)
        for watcher, watched in tops.items():
            self.work.pulse()
            session = watcher.session
            if watcher in self.unswept or not self.gate.permits(session, path, READ):
                continue
            may_read = new.permits(READ, session.identities)
            if may_read == old.permits(READ, session.identities):
                continue
            if may_read:
                self._readmit(path, watcher, watched, zxid)
            if _is_own(watcher):
                for top in dict.fromkeys(watched):
                    watcher.notify(encode_event(ACCESS_EVENT, top, zxid))

    def _readmit(self, path: bytes, watcher: Watcher, watched: list[bytes], zxid: int) -> None:
        """Send what a connection has missed at ``path``, or may have, in ZooKeeper's events."""
        events: dict[int, None] = {}
        for kind in (Kind.DATA, Kind.CHILDREN):
            if withheld := self._held.get(watcher, {}).get((kind, path)):
                self.remove(kind, path, watcher)
                events[withheld] = None
        if not _is_own(watcher):
            if self.holds(Kind.PERSISTENT, path, watcher):
                events |= {DATA_CHANGED: None, CHILDREN_CHANGED: None}
            if any(self.holds(Kind.RECURSIVE, top, watcher) for top in watched):
                events[DATA_CHANGED] = None
        for event in events:
            kind = Kind.CHILDREN if event == CHILDREN_CHANGED else Kind.DATA
            self.remove(kind, path, watcher)  # the event ends such a watch in the client too
            watcher.notify(encode_event(event, path, zxid))

    def _update_queue(self, event_type: int, path: bytes, zxid: int, acl: Acl) -> None:
        """Tell a lock's queue of a child's creation or deletion, and wake those it unblocks."""
        lock = parent_of(path)
        queue = self.queues.get(lock)
        if queue is None:  # an earlier part of a multi has emptied it
            return
        if event_type != DELETED:
            queue.add([path])
            return
        for contender in queue.remove(path):
            self._tell_verdict(queue.verdict_on(contender), contender, zxid, acl)
        if queue.is_empty:
            del self.queues[lock]

    def _tell_owner(self, event_type: int, path: bytes, zxid: int) -> None:
        """Tell a contender that its znode is broken. Other clients may not know this event."""
        for watcher in self.data.get(path, {}):
            if watcher not in self.unswept and path in watcher.session.ephemerals:
                watcher.notify(encode_event(event_type, path, zxid))

    def _tell_verdict(self, verdict: int, path: bytes, zxid: int, acl: Acl) -> None:
        holders = self.data.get(path, {})
        for watcher, bits in holders.items():
            if bits & _AWAITS_VERDICT and watcher not in self.unswept:
                holders[watcher] = bits & ~_AWAITS_VERDICT
                self.unblocked += 1
                if self.gate.permits(watcher.session, path, READ):
                    told = verdict if acl.permits(READ, watcher.session.identities) else UNDECIDED
                    watcher.notify(encode_event(VERDICT_EVENT + told, path, zxid))

    def wake_caches(self) -> None:
        """Make each cache look at its hold, since new grants may have given it another lock."""
        for watcher in [each for each in self._held if each not in self.unswept]:
            for path in sorted(filter(is_hold, watcher.session.ephemerals)):
                self.remove(Kind.DATA, path, watcher)
                watcher.notify(encode_event(EventType.DATA_CHANGED, path))

    def fire_moved(self, top: bytes, zxid: int, acl: Acl, owns: Callable[[bytes], bool]) -> None:
        """Show a change to those who would miss events from now on; their next read is refused.

        A client that routes takes its persistent watches along. Any other loses its connection too,
        since such a watch would stay silent for ever.
        """
        for lock in [each for each in self.queues if not owns(each)]:
            del self.queues[lock]
        changed = int(EventType.DATA_CHANGED)
        for path in [each for each in self.data if is_within(each, top) and not owns(each)]:
            holders = self._take(self.data, path, in_data=True)
            holders = self._granted(holders, Kind.DATA, path, path)
            self._tell_moved(holders, changed, path, zxid, acl if path == top else OPEN_ACL)
        listed = [each for each in self.children if is_within(each, top)]
        for path in [each for each in listed if each == top or not owns(each)]:
            holders = self._take(self.children, path, in_data=False)
            holders = self._granted(holders, Kind.CHILDREN, path, path)
            event_type = int(EventType.CHILDREN_CHANGED)
            self._tell_moved(holders, event_type, path, zxid, acl if path == top else OPEN_ACL)
        for path, holders in list(self.recursive.items()):
            if is_within(top, path):
                told = self._granted(holders, Kind.RECURSIVE, path, top)
                self._tell_moved(told, changed, top, zxid, acl)
            elif is_within(path, top) and not owns(path):
                told = self._granted(holders, Kind.RECURSIVE, path, path)
                self._tell_moved(told, changed, path, zxid, OPEN_ACL)

    def _granted(
        self, holders: dict[Any, int], kind: Kind, path: bytes, moved: bytes
    ) -> dict[Any, int]:
        """The watchers of ``path`` that may know of ``moved``; the others hear after a login.

        Even the end of its connection would tell an outsider that the moved path exists.
        """
        event = EventType.CHILDREN_CHANGED if kind is Kind.CHILDREN else EventType.DATA_CHANGED
        granted: dict[Any, int] = {}
        for watcher, bits in list(holders.items()):
            if watcher in self.unswept or self.gate.permits(watcher.session, moved, LOOK_UP):
                granted[watcher] = bits
            elif bits & _ONE_SHOT:
                self.arm(kind, path, watcher)
                self.withhold(kind, path, watcher, int(event))
            elif not _is_own(watcher):
                lasting = kind if kind is Kind.RECURSIVE else Kind.PERSISTENT
                self.withhold(lasting, path, watcher, int(EventType.DATA_CHANGED))
        return granted

    def _tell_moved(
        self, holders: dict[Any, int], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        for watcher, bits in list(holders.items()):
            if watcher in self.unswept:
                continue
            routes = _is_own(watcher)
            may_read = acl.permits(READ, watcher.session.identities)
            may_read &= self.gate.permits(watcher.session, path, READ)
            if may_read and (bits & _ONE_SHOT or not routes):
                watcher.notify(encode_event(event_type, path, zxid))
            if not routes and (bits & _PERSISTENT or not may_read):
                watcher.refuse_watch()

    def _take(self, table: Table, path: bytes, *, in_data: bool) -> dict[Watcher, int]:
        """Return the watchers of a path and remove their one-shot watches."""
        holders = table.pop(path, None)
        if holders is None:
            return {}
        kind = Kind.DATA if in_data else Kind.CHILDREN
        persistent: dict[Watcher, int] = {}
        for watcher, bits in holders.items():
            if bits & _ONE_SHOT:
                self._unindex(kind, path, watcher)
            if bits & _PERSISTENT:
                persistent[watcher] = _PERSISTENT
        if persistent:
            table[path] = persistent
        return holders

    def _places(self, kind: Kind) -> tuple[tuple[Table, int], ...]:
        """The tables that hold this kind of watch, each with its bit."""
        if kind is Kind.DATA:
            return ((self.data, _ONE_SHOT),)
        if kind is Kind.CHILDREN:
            return ((self.children, _ONE_SHOT),)
        if kind is Kind.PERSISTENT:
            return ((self.data, _PERSISTENT), (self.children, _PERSISTENT))
        return ((self.recursive, _PERSISTENT),)

    def _unindex(self, kind: Kind, path: bytes, watcher: Watcher) -> None:
        held = self._held[watcher]
        del held[kind, path]
        weight = _weight_of(path)
        self._weights[watcher] -= weight
        if not held:
            del self._held[watcher], self._weights[watcher]
        self._count -= 1
        self._weight -= weight


def _weight_of(path: bytes) -> int:
    """How much a watch on this path counts against the limits."""
    return 1 + len(path) // _PATH_BYTES


def _is_own(watcher: Any) -> bool:
    return is_own_session(watcher.session.password)
