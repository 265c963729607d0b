"""How the tree fires watches: the interface, the events of create and delete, a multi's buffer.

Watches are local: each replica keeps those of its own clients, they are not in the log, the
snapshot or the digest, and they must never influence what the tree does. So the tree only sees
this small interface. It checks ``path in watches.data`` before it calls anything: for the many
unwatched changes, that lookup is the whole cost.

Guarantee: ``fire`` is called while the change is applied, before the reply of the write
that made it and before any read can show it. Failed writes and failed multis fire nothing; the
events of a multi come after all its parts are in place, in their order.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from quorate.protocol.zookeeper import EventType
from quorate.tree.access.acl import Acl
from quorate.tree.access.gate import Gate
from quorate.tree.limits.work import Work
from quorate.tree.lock_queue import LockQueue
from quorate.tree.watching.feed_ring import Change, Ring

Table: TypeAlias = dict[bytes, dict[Any, int]]
"""Path -> watcher -> bits; watchers in registration order."""


class EventSink(ABC):
    """The watch tables as writes see them: they receive events.

    Attributes:
        data: watched paths of getData and exists (the two share one table).
        children: watched paths of getChildren.
        recursive: paths with recursive watches.
        ring: keeps the changes for feeds; None until the cluster has had one.
        ring_bytes_max: its size; 0 for a tree without clients, which never has one.
        hears_all: there is a recursive watch or a ring, so every creation, deletion and data change
            goes to ``report``, whether its path is watched or not.
        queues: the ``LockQueue`` of each lock that this node grants. It is told of the creation and
            deletion of every child, with the child's path and the lock's ACL.
    """

    # Subclasses must not annotate these again: mypyc would report each twice to the garbage
    # collector, which then never frees them.
    data: Table
    children: Table
    recursive: Table
    queues: dict[bytes, LockQueue]
    ring: Ring | None = None
    ring_bytes_max: int = 0
    hears_all: bool = False

    def set_ring(self, ring: Ring | None) -> None:
        """Keep the changes there from now on."""
        self.ring = ring
        self.hears_all = ring is not None or bool(self.recursive)

    def report(self, event_type: int, path: bytes, zxid: int, acl: Acl) -> None:
        """Tell the ring and the ``data`` table of a change that has just been made."""
        ring = self.ring
        if ring is not None and not ring.leaves_out(path):
            change = ring.describe(zxid, path, acl, is_deleted=event_type == DELETED)
            self.record(ring, event_type, change)
        if ring is None or self.recursive or path in self.data:
            self.fire(self.data, event_type, path, zxid, acl)

    def report_acl(self, path: bytes, zxid: int, old: Acl, new: Acl) -> None:
        """Tell the ring and the watches of a new ACL."""
        ring = self.ring
        if ring is not None and not ring.leaves_out(path):
            self.record(ring, _ACL_CHANGED, ring.describe_acl(zxid, path, old, new))
        if self.recursive or path in self.data or path in self.children:
            self.fire_acl(path, zxid, old, new)

    def fire_acl(self, path: bytes, zxid: int, old: Acl, new: Acl) -> None:  # noqa: B027
        """Tell the watchers of ``path``, if the node has clients, who gain or lose READ."""

    def record(self, ring: Ring, event_type: int, change: Change) -> None:  # noqa: ARG002
        """Add a change to the ring."""
        ring.add(change)

    @abstractmethod
    def fire(
        self, table: Mapping[bytes, Any], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        """Report a change to the watchers of ``path`` in ``table`` that may READ by ``acl``.

        A deletion is reported to ``data`` and directly after it to ``children``; a session that
        watches both must be told once.
        """

    def fire_moved(  # noqa: B027 - only the tables of a node's clients have to tell anyone
        self, top: bytes, zxid: int, acl: Acl, owns: Callable[[bytes], bool]
    ) -> None:
        """Report that a hand-over has given ``top``, or its children, to other groups."""


class Watches(EventSink):
    """The watch tables as reads see them: watches can be armed, too.

    Attributes:
        gate: that of the tree, which sets it.
        work: likewise.
    """

    gate: Gate
    work: Work

    @abstractmethod
    def add(self, table: Mapping[bytes, Any], path: bytes, watcher: Any) -> None:
        """Arm a one-shot watch of ``watcher`` (whatever ``Tree.read`` was given) on ``path``."""

    def await_verdict(self, path: bytes, watcher: Any) -> None:
        """Let a one-shot data watch on a contender also report when that is no longer blocked."""

    def wake_caches(self) -> None:
        """Tell the caches of this node's clients, if it has any, that the grants have changed."""


class NullWatches(Watches):
    """Watch tables that are always empty."""

    def __init__(self) -> None:
        self.data = {}
        self.children = {}
        self.recursive = {}
        self.queues = {}

    def fire(
        self, table: Mapping[bytes, Any], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        """Ignore the event."""

    def add(self, table: Mapping[bytes, Any], path: bytes, watcher: Any) -> None:
        """Ignore the watch."""


class DeferredWatches(EventSink):
    """Buffers watch events during a multi, to deliver them only if it succeeds."""

    def __init__(self, watches: EventSink) -> None:
        self._watches = watches
        self._fired: list[tuple[Mapping[bytes, Any], int, bytes, int, Acl]] = []
        self.data = watches.data
        self.children = watches.children
        self.recursive = watches.recursive
        self.queues = watches.queues
        self.ring = watches.ring
        self.hears_all = watches.hears_all
        self._changes: list[tuple[int, Change]] = []
        self._acls: list[tuple[bytes, int, Acl, Acl]] = []

    def record(self, ring: Ring, event_type: int, change: Change) -> None:  # noqa: ARG002
        """It is described at once, because later parts may delete its ancestors and their ACLs."""
        self._changes.append((event_type, change))

    def fire(
        self, table: Mapping[bytes, Any], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        self._fired.append((table, event_type, path, zxid, acl))

    def fire_acl(self, path: bytes, zxid: int, old: Acl, new: Acl) -> None:
        self._acls.append((path, zxid, old, new))

    def deliver(self) -> None:
        """Fire the buffered events, in order; then new ACLs, which may release those withheld."""
        for table, event_type, path, zxid, acl in self._fired:
            if path in table or self.recursive or table is self.queues:
                self._watches.fire(table, event_type, path, zxid, acl)
        self._fired.clear()
        for path, zxid, old, new in self._acls:
            self._watches.fire_acl(path, zxid, old, new)
        if self.ring is not None:
            for change in net_changes(self._changes):
                self.ring.add(change)


def net_changes(events: list[tuple[int, Change]]) -> list[Change]:
    """Leave out what a later part of the multi has replaced, and so nobody could ever read.

    The deletion of a znode that is created again stays, for those who may not read the new one.
    """
    kept: list[Change | None] = []
    values: dict[bytes, int] = {}  # positions in ``kept``
    created: dict[bytes, None] = {}
    for event_type, change in events:
        if event_type == DATA_CHANGED and change.path in values:
            kept[values[change.path]] = change  # so a new parent stays before its children
            continue
        if change.path in values:
            kept[values.pop(change.path)] = None
        if event_type == _CREATED:
            created[change.path] = None
        if event_type in (_CREATED, DATA_CHANGED):
            values[change.path] = len(kept)
        if event_type != DELETED or change.path not in created:
            kept.append(change)
    return [each for each in kept if each is not None]


# Plain ints: an enum member costs a hot path more than the comparison it is used in.
_CREATED: Final = int(EventType.CREATED)
DELETED: Final = int(EventType.DELETED)
DATA_CHANGED: Final = int(EventType.DATA_CHANGED)
_ACL_CHANGED: Final = 0
CHILDREN_CHANGED: Final = int(EventType.CHILDREN_CHANGED)


def fire_created(
    watches: EventSink, path: bytes, parent_path: bytes, zxid: int, acl: Acl, parent_acl: Acl
) -> None:
    """Report that ``path`` was created."""
    if path in watches.data or watches.hears_all:
        watches.report(_CREATED, path, zxid, acl)
    if parent_path in watches.queues:
        watches.fire(watches.queues, _CREATED, path, zxid, parent_acl)
    if parent_path in watches.children:
        watches.fire(watches.children, CHILDREN_CHANGED, parent_path, zxid, parent_acl)


def fire_deleted(
    watches: EventSink, path: bytes, parent_path: bytes, zxid: int, acl: Acl, parent_acl: Acl
) -> None:
    """Report that ``path`` was deleted."""
    if path in watches.data or watches.hears_all:
        watches.report(DELETED, path, zxid, acl)
    if path in watches.children:
        watches.fire(watches.children, DELETED, path, zxid, acl)
    if parent_path in watches.queues:
        watches.fire(watches.queues, DELETED, path, zxid, parent_acl)
    if parent_path in watches.children:
        watches.fire(watches.children, CHILDREN_CHANGED, parent_path, zxid, parent_acl)
