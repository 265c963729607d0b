"""How the tree fires watches: the interface, the events of create and delete, a multi's buffer.

Watches are local: each replica keeps those of its own clients, they are not in the log, the
snapshot or the digest, and they must never influence what the tree does. So the tree only sees
this small interface. It checks ``path in watches.data`` before it calls anything: for the many
unwatched changes, that lookup is the whole cost.

Guarantee: ``fire`` is called while the change is applied, before the reply of the write
that made it and before any read can show it. Failed writes and failed multis fire nothing; the
events of a multi come after all its parts are in place, in their order.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.protocol.zookeeper import EventType
from quorate.tree.acl import Acl
from quorate.tree.gate import Gate
from quorate.tree.work import Work


class EventSink(ABC):
    """The watch tables as writes see them: they receive events.

    Attributes:
        data: watched paths of getData and exists (the two share one table).
        children: watched paths of getChildren.
        recursive: paths with recursive watches. While there are any, every creation, deletion
            and data change is reported, to the ``data`` table, whether its path is watched or not.
        queues: the ``LockQueue`` of each lock that this node grants. It is told of the creation and
            deletion of every child, with the child's path and the lock's ACL.
    """

    data: dict[bytes, Any]
    children: dict[bytes, Any]
    recursive: dict[bytes, Any]
    queues: dict[bytes, Any]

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

    def fire(
        self, table: Mapping[bytes, Any], event_type: int, path: bytes, zxid: int, acl: Acl
    ) -> None:
        self._fired.append((table, event_type, path, zxid, acl))

    def deliver(self) -> None:
        """Fire the buffered events, in order."""
        for table, event_type, path, zxid, acl in self._fired:
            if path in table or self.recursive or table is self.queues:
                self._watches.fire(table, event_type, path, zxid, acl)
        self._fired.clear()


# Plain ints: an enum member costs a hot path more than the comparison it is used in.
_CREATED: Final = int(EventType.CREATED)
DELETED: Final = int(EventType.DELETED)
DATA_CHANGED: Final = int(EventType.DATA_CHANGED)
_CHILDREN_CHANGED: Final = int(EventType.CHILDREN_CHANGED)


def fire_created(
    watches: EventSink, path: bytes, parent_path: bytes, zxid: int, acl: Acl, parent_acl: Acl
) -> None:
    """Report that ``path`` was created."""
    if path in watches.data or watches.recursive:
        watches.fire(watches.data, _CREATED, path, zxid, acl)
    if parent_path in watches.queues:
        watches.fire(watches.queues, _CREATED, path, zxid, parent_acl)
    if parent_path in watches.children:
        watches.fire(watches.children, _CHILDREN_CHANGED, parent_path, zxid, parent_acl)


def fire_deleted(
    watches: EventSink, path: bytes, parent_path: bytes, zxid: int, acl: Acl, parent_acl: Acl
) -> None:
    """Report that ``path`` was deleted."""
    if path in watches.data or watches.recursive:
        watches.fire(watches.data, DELETED, path, zxid, acl)
    if path in watches.children:
        watches.fire(watches.children, DELETED, path, zxid, acl)
    if parent_path in watches.queues:
        watches.fire(watches.queues, DELETED, path, zxid, parent_acl)
    if parent_path in watches.children:
        watches.fire(watches.children, _CHILDREN_CHANGED, parent_path, zxid, parent_acl)
