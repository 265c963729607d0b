"""A node's index of the contenders for one lock, from which it grants the lock without a listing.

The index is local, like a watch, and says only what a listing would show. It is built when a client
of this node first asks, and follows each create and delete until the lock's path has no children.
So it covers kazoo's contenders and those of other nodes too.

The node decides only for a regular queue. Whatever needs a contender to act is *irregular*: the
delay marker of a lost hold, Curator's names, another number of permits. While one of these exists,
contenders list the queue (``client/core/recipes/contender.py``).

Invariant: every admitted contender has a lower number than every waiting one.
"""

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from quorate.protocol.lock_grants import BLOCKED, GRANTED, UNDECIDED
from quorate.protocol.recipe_layout import (
    BREAKABLE,
    EXCLUSIVE,
    FOR_KAZOO,
    SHARED,
    Place,
    has_own_label,
    queue,
)
from quorate.replication.levels import LEVEL_WITH_BROKEN_HOLDS
from quorate.tree.limits.work import REQUEST_WORK, Work
from quorate.tree.store.table import Table
from quorate.tree.store.znode import Stored, Znode

CHILDREN_MAX: Final = 20_000
"""No index is built for a path with more children, since that happens within one turn."""

SHARED_ENDING: Final = SHARED.encode()


def seen_by_kazoo(path: bytes, level: int) -> bytes:
    """The path that a sequential znode gets before its number, if it ends in ``SHARED_ENDING``."""
    is_own = path.startswith(BREAKABLE.encode(), path.rfind(b"/") + 1)
    if is_own and level >= LEVEL_WITH_BROKEN_HOLDS:
        return path + FOR_KAZOO.encode()
    return path


def is_ephemeral(znode: Stored | None) -> bool:
    """Whether a znode can be a contender."""
    return isinstance(znode, Znode) and znode.ephemeral_owner > 0


class LockQueue:
    """The contenders among the children of one path.

    Args:
        prefix: that path, with a slash at its end.

    Attributes:
        size: the number of children, of any kind.
    """

    def __init__(self, znodes: Table, prefix: bytes) -> None:
        self.size = 0
        self._znodes, self._prefix = znodes, prefix
        self._permits, self._last_number = 1, -1
        self._admitted: dict[bytes, None] = {}
        self._are_shared = False  # the admitted contenders
        self._waiting: OrderedDict[bytes, bool] = OrderedDict()  # whether each is shared
        self._markers: dict[bytes, bytes] = {}  # by their living holders
        self._irregular: dict[bytes, None] = {}

    @property
    def is_empty(self) -> bool:
        """Whether the index can be dropped."""
        return self.size <= 0 and not self._admitted

    def verdict_on(self, path: bytes) -> int:
        """Whether the contender at this path may hold."""
        if self._irregular:
            return UNDECIDED
        if path in self._admitted:
            return GRANTED
        return BLOCKED if path in self._waiting else UNDECIDED

    def add(self, paths: Iterable[bytes]) -> None:
        """Take in new children, in any order."""
        names = [path[len(self._prefix) :].decode("latin-1") for path in paths]
        self.size += len(names)
        for place in queue(names, EXCLUSIVE, SHARED):
            path = self._prefix + place.name.encode("latin-1")
            if place.delay_ms:
                self._add_marker(path)
            elif is_ephemeral(self._znodes.get(path)):
                self._add_contender(path, place)

    def _add_marker(self, path: bytes) -> None:
        holder = _holder_of(path)
        if holder in self._admitted and holder not in self._markers:
            self._markers[holder] = path
        else:
            self._irregular[path] = None

    def _add_contender(self, path: bytes, place: Place) -> None:
        if not self._admitted:
            self._permits, self._last_number = max(place.count_max, 1), -1
        if self._is_regular(place):
            self._last_number = place.number
            self._waiting[path] = place.label == SHARED
            self._admit()
        else:
            self._irregular[path] = None

    def _is_regular(self, place: Place) -> bool:
        return (
            place.number > self._last_number
            and place.count_max == self._permits
            and (place.count_max == 1 or place.label == EXCLUSIVE)
            and has_own_label(place)
        )

    def remove(self, path: bytes) -> list[bytes]:
        """Drop a deleted child; return the contenders that are no longer ``BLOCKED``."""
        self.size -= 1
        self._admitted.pop(path, None)
        self._waiting.pop(path, None)
        self._irregular.pop(path, None)
        woken = self._admit()
        if self._markers and self._leaves_marker(path):
            woken.extend(self._waiting)  # each times the delay, since those ahead may give up
        return woken

    def _leaves_marker(self, path: bytes) -> bool:
        """Handle the deletion of a marker or of its holder; True if a hold was lost."""
        if path in self._markers:
            self._irregular[self._markers.pop(path)] = None
            return True
        if self._markers.get(_holder_of(path)) == path:
            del self._markers[_holder_of(path)]
        return False

    def _admit(self) -> list[bytes]:
        admitted: list[bytes] = []
        while self._waiting:
            path = next(iter(self._waiting))
            if not self._has_room(self._waiting[path]):
                break
            self._are_shared = self._waiting.pop(path)
            self._admitted[path] = None
            admitted.append(path)
        return admitted

    def _has_room(self, is_shared: bool) -> bool:
        return len(self._admitted) < self._permits or (is_shared and self._are_shared)


def verdict_on(
    queues: dict[bytes, LockQueue],
    znodes: Table,
    work: Work,
    lock: bytes,
    parent: Znode,
    path: bytes,
) -> int:
    """Whether an ephemeral child of ``lock`` may hold; builds the index if that needs one."""
    assert parent.children is not None
    size = len(parent.children)
    if size == 1:
        return GRANTED
    # The top of another group's shard comes and goes without an event.
    if lock not in queues or queues[lock].size != size:
        if size > CHILDREN_MAX:
            return UNDECIDED
        work.left -= size * REQUEST_WORK
        queues[lock] = LockQueue(znodes, path[: path.rfind(b"/") + 1])
        queues[lock].add(parent.children)
    return queues[lock].verdict_on(path)


def _holder_of(marker: bytes) -> bytes:
    return marker.rpartition(b".")[0]
