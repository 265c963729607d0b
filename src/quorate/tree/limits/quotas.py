"""Quotas: usage and limits of a subtree, in znodes and bytes.

As in ZooKeeper, clients set and read them through znodes below ``/zookeeper/quota``, so ``zkCli``'s
``setquota`` and ``listquota`` work. For the subtree ``/app``, including ``/app`` itself::

    /zookeeper/quota/app/zookeeper_limits    count=100,bytes=-1=;byteHardLimit=4096;...
    /zookeeper/quota/app/zookeeper_stats     count=17,bytes=1234            written by the tree

A negative limit means unlimited. ``count`` and ``bytes`` are soft: exceeding them is logged.
``countHardLimit`` and ``byteHardLimit`` are hard: growth that ends above them is refused. A write
that reduces usage is never refused.

Unlike in ZooKeeper, a znode counts for every quota above it, not only the nearest, and a multi is
checked part by part, not against the usage before it.

A tree has ``Quotas`` only while a znode is below ``/zookeeper/quota`` or a subtree is still
counted; otherwise a write pays one comparison. With quotas it pays one lookup per path component,
and 1 to 2 us per quota that covers it. A new quota walks its subtree once, on every node, during
apply: under a second for a million znodes. Two rules keep cheap requests from repeating that walk:

* After its quota is deleted, a subtree stays counted for a tenth as many changes as it has znodes.
  A quota recreated in that time reuses the count.
* Subtrees more than 16 levels deep cannot have a quota, so few can overlap.

Invariants (``check`` verifies them in tests):
    * every quota's count equals the result of walking its subtree
    * ``zookeeper_stats`` holds that count, whatever a client writes there, so it is a function of
      the tree and equal on all replicas, restored or not
    * the count of a deleted quota is invisible: a restored replica does not have it
"""

from collections.abc import Iterable
from typing import Final, NamedTuple, Protocol

from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.limits.work import Work
from quorate.tree.paths import SYSTEM, found_above
from quorate.tree.refused import Refused
from quorate.tree.store.table import Table
from quorate.tree.store.znode import Stored, Znode, data_of, data_size_of

QUOTA: Final = b"/zookeeper/quota"
BELOW_QUOTA: Final = QUOTA + b"/"

_LIMITS: Final = b"zookeeper_limits"
_STATS: Final = b"zookeeper_stats"
_EXCESSES_MAX: Final = 100
_SIBLINGS_MAX: Final = 4_096

LEVELS_MAX: Final = 16
"""Maximum depth of a subtree with a quota. All nodes must agree."""

ZNODES_PER_CHANGE: Final = 10
"""Number of znodes that a walk counts in the time it takes to track a few changes."""


class Limits(NamedTuple):
    """The limits of a subtree; -1 means unlimited."""

    znodes: int = -1
    size_bytes: int = -1
    znodes_hard: int = -1
    size_bytes_hard: int = -1


NO_LIMITS: Final = Limits()


class Excess(NamedTuple):
    """A limit was exceeded, or would have been.

    Attributes:
        path: of the subtree.
        what: ``znodes`` or ``bytes``.
        used: how many there are, or would be.
        limit: the maximum allowed.
        is_refused: the limit is hard, and the write did not happen.
    """

    path: str
    what: str
    used: int
    limit: int
    is_refused: bool


class ZnodeStore(Protocol):
    """The part of ``State`` that quotas use."""

    znodes: Table
    work: Work
    excesses: dict[Excess, None]

    def find(self, path: bytes) -> Znode | None: ...
    def children_of(self, path: bytes) -> Iterable[bytes]: ...
    def give_data(self, znode: Znode, data: bytes | None) -> None: ...
    def touch(self, path: bytes, znode: Znode) -> None: ...


class Usage:
    """The count of one subtree, for a quota here or of the access policy (``policy_quotas.py``)."""

    __slots__ = ("path", "size_bytes", "znodes")

    def __init__(self, path: bytes) -> None:
        self.path = path
        self.znodes = self.size_bytes = 0

    def measure(self, state: ZnodeStore) -> None:
        """Walk the subtree once, in groups of siblings for speed: it blocks apply."""
        find = state.znodes.__getitem__
        groups = [[self.path]] if self.path in state.znodes else []
        while groups:
            state.work.pulse()
            paths = groups[-1][-_SIBLINGS_MAX:]
            del groups[-1][-_SIBLINGS_MAX:]
            if not groups[-1]:
                groups.pop()
            siblings = list(map(find, paths))
            self.znodes += len(siblings)
            self.weigh(paths, siblings)
            groups += [
                list(znode.children)
                for znode in siblings
                if isinstance(znode, Znode) and znode.children  # packed ones have none
            ]

    def weigh(self, paths: list[bytes], siblings: list[Stored]) -> None:  # noqa: ARG002
        """Add the sizes of these znodes."""
        self.size_bytes += sum(map(data_size_of, siblings))

    def require_room(
        self, znodes: int, size: int, znodes_max: int, bytes_max: int, excesses: dict[Excess, None]
    ) -> None:
        """Refuse growth that ends above a limit that is not negative."""
        if znodes > 0 and 0 <= znodes_max < self.znodes + znodes:
            self.note(excesses, "znodes", self.znodes + znodes, znodes_max, True)
            raise Refused(ErrorCode.QUOTA_EXCEEDED)
        if size > 0 and 0 <= bytes_max < self.size_bytes + size:
            self.note(excesses, "bytes", self.size_bytes + size, bytes_max, True)
            raise Refused(ErrorCode.QUOTA_EXCEEDED)

    def note(
        self, excesses: dict[Excess, None], what: str, used: int, limit: int, is_refused: bool
    ) -> None:
        """Have an excess logged."""
        if len(excesses) < _EXCESSES_MAX:
            path = self.path.decode(errors="replace")
            excesses[Excess(path, what, used, limit, is_refused)] = None


class Quota(Usage):
    """Usage and limits of one subtree.

    ``changes_left`` is 0 while the quota exists; afterwards, the number of changes still to track.
    """

    __slots__ = ("changes_left", "limits", "limits_path", "stats_path")

    def __init__(self, path: bytes) -> None:
        super().__init__(path)
        self.limits_path = b"%b%b/%b" % (QUOTA, path, _LIMITS)
        self.stats_path = b"%b%b/%b" % (QUOTA, path, _STATS)
        self.changes_left = 0
        self.limits = NO_LIMITS

    def stats(self) -> bytes:
        """The data of ``zookeeper_stats``."""
        return b"count=%d,bytes=%d" % (self.znodes, self.size_bytes)


def size_of(data: bytes | None) -> int:
    """How many bytes a znode with this data counts for."""
    return len(data) if data else 0


def read_limits(data: bytes | None) -> Limits:
    """Parse a limits znode; a malformed value means unlimited.

    ``=`` may follow a number: ZooKeeper writes one there for readers older than hard limits.
    """
    found = {}
    for item in (data or b"").replace(b";", b",").split(b","):
        name, _, rest = item.partition(b"=")
        number = rest.partition(b"=")[0]
        if number.isdigit() and len(number) < 20:
            found[name] = int(number)
    names = (b"count", b"bytes", b"countHardLimit", b"byteHardLimit")
    return Limits(*(found.get(name, -1) for name in names))


class Quotas:
    """All quotas of a tree.

    Args:
        excesses: collects exceeded limits; local, not replicated.

    Attributes:
        is_enforced: false while a transaction is finished, which was admitted when it was prepared.
    """

    __slots__ = ("_by_path", "excesses", "is_enforced")

    def __init__(self, excesses: dict[Excess, None]) -> None:
        self._by_path: dict[bytes, Quota] = {}
        self.excesses = excesses
        self.is_enforced = True

    @classmethod
    def of(cls, state: ZnodeStore) -> Quotas | None:
        """The quotas of a tree that came from a snapshot; None: nothing is below ``QUOTA``."""
        pending = list(state.children_of(QUOTA))
        if not pending:
            return None
        quotas = cls(state.excesses)
        while pending:
            path = pending.pop()
            quotas._begin(state, path, data_of(state.znodes[path]))
            pending += state.children_of(path)
        return quotas

    @property
    def is_idle(self) -> bool:
        """Whether nothing is counted."""
        return not self._by_path

    # ---- before a write------------------------------------------------------------------------

    def admit(self, path: bytes, data: bytes | None) -> None:
        """Check a create against the hard limits.

        Raises:
            Refused: QUOTA_EXCEEDED, or BAD_ARGUMENTS for a quota too far down; nothing happened.
        """
        if path.startswith(BELOW_QUOTA) and path.endswith((b"/" + _LIMITS, b"/" + _STATS)):
            if _target(path).count(b"/") > LEVELS_MAX:
                raise Refused(ErrorCode.BAD_ARGUMENTS)
            return  # no quota covers these znodes
        self._admit(found_above(path, self._by_path), 1, size_of(data))

    def covers(self, path: bytes) -> bool:
        """Whether the data at ``path`` is counted."""
        return bool(found_above(path, self._by_path))

    def overlaps(self, path: bytes) -> bool:
        """Whether there is a quota above, at or below ``path``."""
        tops = [top for top, quota in self._by_path.items() if not quota.changes_left]
        return any(is_within(path, top) or is_within(top, path) for top in tops)

    def free_bytes(self, path: bytes, at_most: int) -> int:
        """By how much the data at ``path`` may grow under the hard limits."""
        for quota in found_above(path, self._by_path):
            if quota.limits.size_bytes_hard >= 0:
                at_most = min(at_most, max(0, quota.limits.size_bytes_hard - quota.size_bytes))
        return at_most

    def replace(
        self,
        state: ZnodeStore,
        path: bytes,
        znode: Stored,
        data: bytes | None,
        *,
        is_undo: bool = False,
    ) -> bytes | None:
        """Check and count a change of data; return the data to store.

        Raises:
            Refused: QUOTA_EXCEEDED, unless something is undone; nothing happened.
        """
        growth = size_of(data) - data_size_of(znode)
        above = found_above(path, self._by_path)
        if growth and above:
            if not is_undo:
                self._admit(above, 0, growth)
            self._count(state, above, 0, growth)
        if not path.startswith(BELOW_QUOTA):
            return data
        quota = self._by_path.get(_target(path))
        if quota is not None and path.endswith(b"/" + _LIMITS):
            quota.limits = read_limits(data)
        return quota.stats() if quota is not None and path == quota.stats_path else data

    # ---- after a write - -----------------------------------------------------------------------

    def added(self, state: ZnodeStore, path: bytes, znode: Stored) -> None:
        """Count a new znode."""
        above = found_above(path, self._by_path)
        if above:
            self._count(state, above, 1, data_size_of(znode))
        elif path.startswith(BELOW_QUOTA):
            self._begin(state, path, data_of(znode))

    def removed(self, state: ZnodeStore, path: bytes, znode: Stored) -> None:
        """Stop counting a deleted znode."""
        above = found_above(path, self._by_path)
        if above:
            self._count(state, above, -1, -data_size_of(znode))
        elif path.startswith(BELOW_QUOTA):
            self._end(state, path)

    # ---- internals-----------------------------------------------------------------------------

    def _begin(self, state: ZnodeStore, path: bytes, data: bytes | None) -> None:
        """Start counting a subtree if ``path`` is its limits or stats znode."""
        target, name = _target(path), path[path.rfind(b"/") + 1 :]
        if name not in (_LIMITS, _STATS) or not _is_countable(target):
            return
        quota = self._by_path.get(target)
        if quota is None:
            quota = self._by_path[target] = Quota(target)
            quota.measure(state)
        quota.changes_left = 0
        if name == _LIMITS:
            quota.limits = read_limits(data)
        self._update_stats(state, quota)

    def _end(self, state: ZnodeStore, path: bytes) -> None:
        """Schedule the end of counting once both the limits and the stats znode are deleted."""
        quota = self._by_path.get(_target(path))
        if quota is None or quota.changes_left:
            return
        if path == quota.limits_path:
            quota.limits = NO_LIMITS
        if quota.limits_path not in state.znodes and quota.stats_path not in state.znodes:
            quota.changes_left = quota.znodes // ZNODES_PER_CHANGE
            if not quota.changes_left:
                del self._by_path[quota.path]

    def _admit(self, above: list[Quota], znodes: int, size: int) -> None:
        if not self.is_enforced:
            return
        for quota in above:
            limits = quota.limits
            quota.require_room(
                znodes, size, limits.znodes_hard, limits.size_bytes_hard, self.excesses
            )

    def _count(self, state: ZnodeStore, above: list[Quota], znodes: int, size: int) -> None:
        for quota in above:
            limits = quota.limits
            if quota.znodes <= limits.znodes < quota.znodes + znodes:
                quota.note(self.excesses, "znodes", quota.znodes + znodes, limits.znodes, False)
            if quota.size_bytes <= limits.size_bytes < quota.size_bytes + size:
                quota.note(
                    self.excesses, "bytes", quota.size_bytes + size, limits.size_bytes, False
                )
            quota.znodes += znodes
            quota.size_bytes += size
            if not quota.changes_left:
                self._update_stats(state, quota)
                continue
            quota.changes_left -= 1
            if not quota.changes_left:
                del self._by_path[quota.path]

    def _update_stats(self, state: ZnodeStore, quota: Quota) -> None:
        """Bring ``zookeeper_stats`` up to date; as in ZooKeeper its Stat stays, no watch fires."""
        text = quota.stats()
        stored = state.znodes.get(quota.stats_path)
        if stored is not None and data_of(stored) != text:
            znode = state.find(quota.stats_path)
            assert znode is not None
            state.touch(quota.stats_path, znode)
            state.give_data(znode, text)

    def check(self, state: ZnodeStore) -> bool:
        """Whether all quotas match a full recount. Slow: for tests."""
        wanted = {
            _target(path)
            for path in state.znodes
            if path.startswith(BELOW_QUOTA)
            and path.endswith((b"/" + _LIMITS, b"/" + _STATS))
            and _is_countable(_target(path))
        }
        present = {path for path, quota in self._by_path.items() if not quota.changes_left}
        return wanted == present and all(
            self._is_right(state, quota) for quota in self._by_path.values()
        )

    def _is_right(self, state: ZnodeStore, quota: Quota) -> bool:
        fresh = Quota(quota.path)
        fresh.measure(state)
        limits = state.znodes.get(quota.limits_path)
        stats = state.znodes.get(quota.stats_path)
        return (
            fresh.stats() == quota.stats()
            and quota.limits == (read_limits(data_of(limits)) if limits is not None else NO_LIMITS)
            and (stats is None or data_of(stats) == quota.stats())
        )


def subtree_of(path: bytes) -> bytes:
    """The subtree that a znode at ``path`` gives a quota; empty if none."""
    is_quota = path.startswith(BELOW_QUOTA) and path.endswith((b"/" + _LIMITS, b"/" + _STATS))
    return _target(path) if is_quota else b""


def _target(path: bytes) -> bytes:
    """The subtree that a limits or stats znode refers to."""
    return path[len(QUOTA) : path.rfind(b"/")]


def _is_countable(target: bytes) -> bool:
    """The root has no quota, as in ZooKeeper; nor has ``/zookeeper``, which holds the stats."""
    return target != b"" and target != SYSTEM and not target.startswith(SYSTEM + b"/")
