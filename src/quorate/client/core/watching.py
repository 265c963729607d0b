"""Client-side watch registry: routes events from the service to each iterator's inbox.

Any number of inboxes may watch a path, but a service may keep one persistent watch on it. That one
is recursive if any inbox is, because one kind may replace the other. A recursive watch gets no
"children changed" events, so the client derives them from the children's creations and deletions.
It omits unreadable children, so a plain inbox also sets a plain watch, always before the recursive.

Events are never lost silently. An inbox reports ``MISSED`` after a disconnection, an overflow, a
further login, and a change of what the client may read. A node announces such a change
(``ACCESS_EVENT``); ZooKeeper and the nodes of 0.3.0 do not, so they are polled.

Invariants:
    * an inbox holds at most ``EVENTS_MAX`` events
    * every path with an inbox is watched on the service once its request was answered, and after
      each reconnect before any reply that shows newer state
"""

from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import Any, Final, TypeAlias

from quorate.client.core.requests import (
    AfterSetWatches,
    Request,
    WatchProbe,
    add_watch,
    internal,
    set_watches,
)
from quorate.client.values import Event, EventKind, Stat
from quorate.errors import QuorateError
from quorate.protocol.extensions import ACCESS_EVENT
from quorate.protocol.feeds import FEED_EVENT
from quorate.protocol.jute import LONG, encode_strings
from quorate.protocol.zookeeper import ErrorCode, EventType

EVENTS_MAX: Final = 10_000
SET_WATCHES_BYTES_MAX: Final = 128 * 1024

_CREATED: Final = int(EventType.CREATED)
_DELETED: Final = int(EventType.DELETED)
KINDS: Final = {
    _CREATED: EventKind.CREATED,
    _DELETED: EventKind.DELETED,
    int(EventType.DATA_CHANGED): EventKind.CHANGED,
    int(EventType.CHILDREN_CHANGED): EventKind.CHILDREN,
}

Probed: TypeAlias = tuple[int, int, Stat | None] | QuorateError
"""The answer to a ``WatchProbe``."""


class Inbox[T]:
    """The queue behind one iterator. Beyond ``items_max``, it drops the oldest items.

    Attributes:
        items: received and not yet consumed.
        is_over: no more items will arrive.
        waiter: future of the waiting consumer; owned by the driver, opaque to the core.
    """

    __slots__ = ("__weakref__", "is_over", "items", "waiter")

    def __init__(self, items_max: int | None = None) -> None:
        self.items: deque[T] = deque(maxlen=items_max)
        self.is_over = False
        self.waiter: Any = None


class WatchInbox(Inbox[Event]):
    """Events of a znode, or of a whole subtree.

    Args:
        wire_path: the watched path, including the chroot.
        prefix_size: length of the chroot in bytes.
        recursive: include descendants.

    Attributes:
        failure: the error that has closed the session, and with it this inbox.
        is_armed: the service has confirmed the watch.
        acl_version: czxid and aversion at the last probe; None if the ACL had never been changed.
        may_be_revoked: a probe was refused, for the znode's ACL or for lack of a grant.
        unchecked_zxid: events after it may be lost, and no probe has been answered yet.
    """

    __slots__ = (
        "acl_version",
        "failure",
        "is_armed",
        "may_be_revoked",
        "prefix_size",
        "recursive",
        "unchecked_zxid",
        "wire_path",
    )

    def __init__(self, wire_path: bytes, prefix_size: int, *, recursive: bool) -> None:
        super().__init__()
        self.failure: QuorateError | None = None
        self.wire_path = wire_path
        self.prefix_size = prefix_size
        self.recursive = recursive
        self.is_armed = self.may_be_revoked = False
        self.acl_version: tuple[int, int] | None = None
        self.unchecked_zxid: int | None = None

    def note_refusal(self) -> None:
        """Have the iterator ask whether it may still watch."""
        self.may_be_revoked = True

    def deliver(self, kind: EventKind, wire_path: bytes, zxid: int = 0) -> None:
        """Append an event; on overflow, replace all events with one ``MISSED``."""
        if len(self.items) >= EVENTS_MAX:
            self.items.clear()
            kind, wire_path = EventKind.MISSED, self.wire_path
        path = wire_path[self.prefix_size :].decode() or "/"
        self.items.append(Event(kind, path, max(zxid, 0)))


class ChildrenInbox(WatchInbox):
    """Notes which children of a znode have changed, for a reader that keeps a copy of them.

    Attributes:
        changed: the names that have had an event, until the reader removes them; "" means all.
    """

    __slots__ = ("changed",)

    def __init__(self, wire_path: bytes, prefix_size: int) -> None:
        super().__init__(wire_path, prefix_size, recursive=True)
        self.changed: dict[str, None] = {}

    def deliver(self, kind: EventKind, wire_path: bytes, zxid: int = 0) -> None:  # noqa: ARG002
        """Note the name, unless it is that of a deeper descendant."""
        name = wire_path[len(self.wire_path) :].removeprefix(b"/")
        if b"/" not in name:
            self.changed[name.decode() if len(self.changed) < EVENTS_MAX else ""] = None


class Watching:
    """The persistent watches that callers have set in one session.

    Attributes:
        woken: inboxes with new items since the last ``SessionCore.take``.
        pages: what the node has pushed to feeds, until the driver takes it.
    """

    def __init__(self) -> None:
        self._by_path: dict[bytes, list[WatchInbox]] = {}
        self._recursive: dict[bytes, None] = {}  # paths that may have such a watch on the wire
        self._derived = b""  # the path whose CHILDREN event was derived from the previous event
        self._derived_zxid = 0
        self.woken: list[Inbox[Any]] = []
        self.pages: Inbox[bytes] = Inbox()

    def __len__(self) -> int:
        return len(self._by_path)

    def __iter__(self) -> Iterator[WatchInbox]:
        return (inbox for inboxes in self._by_path.values() for inbox in inboxes)

    def has(self, wire_path: bytes) -> bool:
        """Whether an inbox watches exactly this path; watches on its ancestors do not count."""
        return wire_path in self._by_path

    def add(self, inbox: WatchInbox) -> bool:
        """Register an inbox, once; return whether the service's watch must be recursive."""
        inboxes = self._by_path.setdefault(inbox.wire_path, [])
        if inbox not in inboxes:
            inboxes.append(inbox)
        if inbox.recursive:
            self._recursive[inbox.wire_path] = None
        return inbox.wire_path in self._recursive and any(each.recursive for each in inboxes)

    def watch(self, inbox: WatchInbox, path: str) -> Request[None]:
        """Register an inbox; return the request that sets all watches that it needs."""
        wire_path, recursive = inbox.wire_path, self.add(inbox)
        request = add_watch(wire_path, path, recursive=recursive)
        if recursive and not inbox.recursive:
            # Both at once, so that nothing is missed where the plain one replaces the recursive.
            return AfterSetWatches(request, _set_watches(0, [wire_path], [wire_path]))
        return request

    def remove(self, inbox: WatchInbox) -> bool:
        """Unregister an inbox; return whether the service's watch can be removed."""
        inboxes = self._by_path.get(inbox.wire_path, [])
        if inbox not in inboxes:
            return False
        inboxes.remove(inbox)
        inbox.is_over = True
        if inboxes:
            return False
        del self._by_path[inbox.wire_path]
        self._recursive.pop(inbox.wire_path, None)
        if self._derived == inbox.wire_path:
            self._derived = b""
        return True

    def on_event(self, event_type: int, path: bytes, zxid: int) -> None:
        """Deliver an event from the service to the matching inboxes."""
        kind = KINDS.get(event_type)
        if kind is None:  # such as a verdict, which may come between an event and the derived one
            if event_type == FEED_EVENT:
                self.pages.items.append(path)
                self.woken.append(self.pages)
            elif event_type == ACCESS_EVENT:
                for inbox in self._by_path.get(path, ()):
                    self.miss(inbox)
            return
        derived, self._derived = self._derived, b""
        # A service that keeps both kinds of watch on a path sends the derived event too.
        if kind is EventKind.CHILDREN and path == derived and zxid == self._derived_zxid:
            return
        self._deliver_at(path, kind, path, zxid)
        if kind is EventKind.CHILDREN:
            return
        above = path
        while above != b"/":
            above = above[: above.rindex(b"/")] or b"/"
            if above in self._recursive:
                self._deliver_recursive(above, kind, path, zxid)
        parent = path[: path.rindex(b"/")] or b"/"
        if event_type in (_CREATED, _DELETED) and parent in self._recursive:
            self._deliver_at(parent, EventKind.CHILDREN, parent, zxid)
            self._derived, self._derived_zxid = parent, zxid

    def _deliver_at(self, at: bytes, kind: EventKind, path: bytes, zxid: int) -> None:
        for inbox in self._by_path.get(at, ()):
            if not (inbox.recursive and kind is EventKind.CHILDREN):
                inbox.deliver(kind, path, zxid)
                self.woken.append(inbox)

    def _deliver_recursive(self, at: bytes, kind: EventKind, path: bytes, zxid: int) -> None:
        for inbox in self._by_path[at]:
            if inbox.recursive:
                inbox.deliver(kind, path, zxid)
                self.woken.append(inbox)

    def miss(self, inbox: WatchInbox) -> None:
        """Put a ``MISSED`` event into an inbox, because events may have been lost."""
        inbox.deliver(EventKind.MISSED, inbox.wire_path)
        self.woken.append(inbox)

    def note_login(self) -> None:
        """The client has other identities from now on, so it may read what was kept from it."""
        for inbox in self:
            if inbox.is_armed:
                self.miss(inbox)

    def end(self, failure: QuorateError | None = None) -> None:
        """Close all inboxes."""
        for inbox in self:
            inbox.is_over, inbox.failure = True, failure
            self.woken.append(inbox)
        self._by_path.clear()
        self._recursive.clear()

    def restore(self, since_zxid: int) -> Iterator[Request[Any]]:
        """Yield requests that set all watches on a new connection and probe for missed events.

        The service replays no events of persistent watches. So an inbox gets ``MISSED`` unless its
        probe shows no change after ``since_zxid``, the last zxid seen on the old connection.
        """
        self._derived = b""
        for body in self.encode_watches(since_zxid):
            yield internal(set_watches(body))
        for inbox in list(self):
            if inbox.is_armed:
                # If the previous connection broke before its probe's reply, that gap counts too.
                if inbox.unchecked_zxid is None or since_zxid < inbox.unchecked_zxid:
                    inbox.unchecked_zxid = since_zxid
                on_answer = partial(self._on_probe, inbox, inbox.unchecked_zxid)
                yield internal(WatchProbe(inbox.wire_path), on_answer)

    def _on_probe(self, inbox: WatchInbox, since_zxid: int, answer: Probed) -> None:
        zxid, code, stat = (0, 0, None) if isinstance(answer, QuorateError) else answer
        inbox.unchecked_zxid = None
        if code == ErrorCode.NO_AUTH:
            inbox.note_refusal()
        if self._check_access(inbox, answer) or zxid == since_zxid or inbox.is_over:
            return
        if inbox.recursive or stat is None or max(stat.czxid, stat.mzxid, stat.pzxid) > since_zxid:
            self.miss(inbox)

    def polls(self) -> Iterator[Request[Any]]:
        """Yield requests that find out what a service without ``ACCESS_EVENT`` has withheld."""
        for inbox in self:
            if inbox.is_armed:
                probe = WatchProbe(inbox.wire_path, by_acl=True)
                yield internal(probe, partial(self._check_access, inbox))

    def _check_access(self, inbox: WatchInbox, answer: Probed) -> bool:
        """Report ``MISSED`` if the client may not read, or the ACL has changed; True if so.

        A new ACL leaves no zxid in the Stat, so its version is compared with the last probe's.
        """
        if isinstance(answer, QuorateError) or inbox.is_over:
            return False
        _, code, stat = answer
        former = inbox.acl_version
        inbox.acl_version = (stat.czxid, stat.aversion) if stat and stat.aversion else None
        if is_missed := code == ErrorCode.NO_AUTH or inbox.acl_version != former:
            self.miss(inbox)
        return is_missed

    def encode_watches(self, relative_zxid: int) -> Iterator[bytes]:
        """Yield ``setWatches2`` bodies of bounded size that restore all watches."""
        persistent: list[bytes] = []
        recursive: list[bytes] = []
        size = 0
        for path, inboxes in self._by_path.items():
            if size + len(path) > SET_WATCHES_BYTES_MAX:
                yield _set_watches(relative_zxid, persistent, recursive)
                persistent, recursive, size = [], [], 0
            for is_recursive in sorted({inbox.recursive for inbox in inboxes}):
                (recursive if is_recursive else persistent).append(path)
                size += 4 + len(path)
        if persistent or recursive:
            yield _set_watches(relative_zxid, persistent, recursive)


def _set_watches(zxid: int, persistent: list[bytes], recursive: list[bytes]) -> bytes:
    none = encode_strings(())
    lists = encode_strings(persistent) + encode_strings(recursive)
    return LONG.pack(zxid) + none * 3 + lists
