"""Views: the tree as it was at recent cuts (docs/internals/groups-protocol.md#snapshots).

A view holds only what has changed since its cut and before the next. A write saves the old znode in
the newest view, once; a read looks through its view, then the later ones, then the tree.

Views belong to one node and are not state. They may be dropped at any time, but a view needs all
that the later ones hold: one that goes before an older one leaves that to it.
"""

from typing import Final

from quorate.objects.host import Host
from quorate.protocol.cuts import VIEW_IDLE_MS, VIEWS_BYTES_MAX, VIEWS_MAX
from quorate.protocol.shards import ShardMap
from quorate.tree.access.acl import OPEN_ACL, Acl, InternedAcls
from quorate.tree.changes import ChangeListener
from quorate.tree.limits.footprint import acl_bytes
from quorate.tree.paths import parent_of
from quorate.tree.store.znode import ObjectZnode, Stored, Znode, acl_of, aversion_of, czxid_of

ABSENT: Final = b""
"""Kept in place of a znode that did not exist."""

_ENTRY_BYTES: Final = 150  # a slot of a dict, and the heads of two byte strings
_COPY_BYTES: Final = 300  # a ``Znode`` and the numbers that only it still refers to
_SWEEP_MS: Final = 500


class View:
    """What one cut adds to the views after it.

    Attributes:
        shards: the map as of the cut; None on a single cluster.
        time_ms, date_ms: of the cut, for queries of objects.
        kept: old znodes by path, without their children.
        existed: by parent, the children that came or went, and whether they were there before.
        growth: by parent, how many children it has gained.
        acls: by path and czxid, an ACL that was set, as of the znode's last change or removal.
        is_used, used_ms: it was opened or read since the last sweep; when a sweep last saw that.
    """

    def __init__(self, number: int, shards: ShardMap | None, time_ms: int, date_ms: int) -> None:
        self.number = number
        self.shards = shards
        self.time_ms = time_ms
        self.date_ms = date_ms
        self.kept: dict[bytes, Stored] = {}
        self.existed: dict[bytes, dict[bytes, bool]] = {}
        self.growth: dict[bytes, int] = {}
        self.acls: dict[tuple[bytes, int], Acl] = {}
        self.size_bytes = self.used_ms = 0
        self.is_used = True

    def keep(self, path: bytes, znode: Stored) -> int:
        """Save a znode that this view does not have yet; return the bytes that this takes."""
        self.kept[path] = znode
        size_bytes = _ENTRY_BYTES + len(path) + _size_of(znode)
        self.size_bytes += size_bytes
        return size_bytes

    def note_child(self, parent: bytes, path: bytes, has_existed: bool) -> int:
        """Note a child that comes or goes; return the bytes that this takes."""
        children = self.existed.setdefault(parent, {})
        if path in children:
            return 0
        size_bytes = _ENTRY_BYTES + len(path) + (0 if children else _COPY_BYTES + len(parent))
        children[path] = has_existed
        self.size_bytes += size_bytes
        return size_bytes

    def note_acl(self, path: bytes, czxid: int, acl: Acl) -> int:
        """Note the newest ACL of a znode; return the bytes that this takes."""
        old = self.acls.get((path, czxid))
        size_bytes = acl_bytes(acl) + (_ENTRY_BYTES + len(path) if old is None else -acl_bytes(old))
        self.acls[path, czxid] = acl
        self.size_bytes += size_bytes
        return size_bytes

    def absorb(self, later: View) -> None:
        """Take over what the next view holds."""
        for (path, czxid), acl in later.acls.items():
            self.note_acl(path, czxid, acl)
        for path, znode in later.kept.items():
            if path not in self.kept:
                self.keep(path, znode)
        for parent, children in later.existed.items():
            self.growth[parent] = self.growth.get(parent, 0) + later.growth[parent]
            for path, has_existed in children.items():
                self.note_child(parent, path, has_existed)


class Views(ChangeListener):
    """The views of one node.

    Attributes:
        open: oldest first.
        size_bytes: of all that they hold.
        loaded_mark: the mark in the snapshot that this node has loaded; it lacks those views.
        opened, evicted: how many views; the second counts those dropped for a limit.
    """

    def __init__(self, host: Host, acls: InternedAcls) -> None:
        self.open: list[View] = []
        self.size_bytes = self.loaded_mark = self.opened = self.evicted = 0
        self.bytes_max = VIEWS_BYTES_MAX
        self._host = host
        self._acls = acls
        self._sweep_due_ms = 0
        self._keeper: View | None = None  # the newest view that the current write is not in
        self._later: list[View] = []  # those that it is in
        self._locked: frozenset[bytes] = frozenset()

    def add(self, view: View) -> None:
        """Open a view of the tree as it is now."""
        self.open.append(view)
        self.opened += 1
        self._keeper = view
        if len(self.open) > VIEWS_MAX:
            self.evicted += 1
            self._drop_oldest()

    def since(self, number: int) -> list[View]:
        """The views from this number on."""
        at = len(self.open)
        while at and self.open[at - 1].number >= number:
            at -= 1
        return self.open[at:]

    # ---- keeping -------------------------------------------------------------------------------

    def before_change(self, path: bytes, znode: Stored | None) -> None:
        """Save the znode, unless that was done since the last cut."""
        if znode is None:
            self._before_coming_or_going(path, ABSENT, False)
        elif not self._later or self._is_first_change(path, path in self._locked):
            self._keep(path, znode)

    def before_removal(self, path: bytes, znode: Stored) -> None:
        """Save the znode, and that its parent had it."""
        self._before_coming_or_going(path, znode, True)

    def _before_coming_or_going(self, path: bytes, znode: Stored, has_existed: bool) -> None:
        is_first = not self._later or self._is_first_change(path, True)
        view, parent = self._keeper, parent_of(path)
        if view is not None:
            view.growth[parent] = view.growth.get(parent, 0) + (-1 if has_existed else 1)
            self.size_bytes += view.note_child(parent, path, has_existed)
            if is_first:
                self._keep(path, znode)

    def _keep(self, path: bytes, znode: Stored) -> None:
        view = self._keeper
        if view is None:
            return
        if view.shards is not None and znode != ABSENT and aversion_of(znode):  # a move may take it
            self.size_bytes += view.note_acl(path, czxid_of(znode), acl_of(znode, self._acls))
        if path not in view.kept:
            old = znode
            if isinstance(znode, Znode):
                fork = self._fork(path, znode) if isinstance(znode, ObjectZnode) else None
                old = copy_of(znode, fork)
            self.size_bytes += view.keep(path, old)
        while self.size_bytes > self.bytes_max:
            self.evicted += 1
            self._drop_oldest()

    def _fork(self, path: bytes, znode: ObjectZnode) -> object:
        """An object is its base and the calls since; only a read pays for replaying them."""
        instance = znode.instance
        history = instance.history._replace(calls=list(instance.history.calls))
        fork = type(instance)(instance.active, path, history)
        fork.is_lost = path in self._host.doubts or (instance.is_audited and instance.is_lost)
        if instance.is_audited:
            fork.clock_offset_ms = instance.clock_offset_ms
        return fork

    # ---- transactions that finish after a cut, and belong before it ----------------------------

    def begin_finish(self, mark: int, locked: list[bytes]) -> None:
        """Until ``end_finish``, changes are in the views above ``mark``."""
        self._later = self.since(mark + 1)
        if self._later:
            earlier = len(self.open) - len(self._later)
            self._keeper = self.open[earlier - 1] if earlier else None
            self._locked = frozenset(locked)

    def end_finish(self, shards: ShardMap | None) -> None:
        """``shards`` is the map if the transaction has changed it."""
        if shards is not None:
            for view in self._later:
                view.shards = shards
        self._later, self._locked = [], frozenset()
        self._keeper = self.open[-1] if self.open else None

    def _is_first_change(self, path: bytes, is_locked: bool) -> bool:
        """Whether no later view has this znode, as one may if the transaction has not locked it.

        A locked one was only touched since, by a move. Those views must show the transaction.
        """
        is_first = True
        for view in self._later:
            old = view.kept.get(path)
            if old is not None:
                is_first = False
                if is_locked:
                    del view.kept[path]
                    self._keep(path, old)
        return is_first

    # ---- dropping ------------------------------------------------------------------------------

    def sweep(self, now_ms: int) -> None:
        """Drop the views that nobody reads."""
        if now_ms < self._sweep_due_ms:
            return
        self._sweep_due_ms = now_ms + _SWEEP_MS
        staying: list[View] = []
        for view in self.open:
            if view.is_used:
                view.is_used, view.used_ms = False, now_ms
            if now_ms - view.used_ms < VIEW_IDLE_MS:
                staying.append(view)
            elif staying:
                staying[-1].absorb(view)
        self.open = staying
        self.size_bytes = sum([view.size_bytes for view in staying])
        self._keeper = staying[-1] if staying else None

    def drop_all(self) -> None:
        """Drop every view."""
        while self.open:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        view = self.open.pop(0)
        self.size_bytes -= view.size_bytes
        if view is self._keeper:
            self._keeper = None


def copy_of(znode: Znode, instance: object) -> Znode:
    """A znode without its children; cheaper than its record. An object may get another instance."""
    if isinstance(znode, ObjectZnode):
        copy: Znode = ObjectZnode(instance or znode.instance, znode.acl, znode.czxid, znode.ctime)
    else:
        copy = Znode(znode.data, znode.acl, znode.czxid, znode.ctime, znode.ephemeral_owner)
    copy.mzxid, copy.pzxid, copy.mtime = znode.mzxid, znode.pzxid, znode.mtime
    copy.version, copy.cversion, copy.aversion = znode.version, znode.cversion, znode.aversion
    copy.sequence = znode.sequence
    return copy


def _size_of(znode: Stored) -> int:
    if not isinstance(znode, Znode):
        return len(znode)
    size_bytes = _COPY_BYTES + len(znode.data or b"")
    if znode.acl is not OPEN_ACL:
        size_bytes += acl_bytes(znode.acl)
    if isinstance(znode, ObjectZnode):
        calls: list[bytes] = znode.instance.history.calls
        size_bytes += 2 * _COPY_BYTES + sum([_ENTRY_BYTES + len(call) for call in calls])
    return size_bytes
