"""The quotas of the access policy (docs/reference/access.md).

They count and refuse as ZooKeeper's do (``quotas.py``), but a znode weighs what it does for
``data_max``, and locks have a reserve (``reserve.py``). Each group counts all that it stores below
the path, shells and strays included. Only clients' writes are checked, so no move is refused.

Invariant: a quota's usage is the ``counted_bytes`` of its subtree and the ``holds`` there. Both
follow from replicated state, so all replicas refuse the same writes, restored or not.
"""

from typing import Final, NamedTuple

from quorate.protocol.access import Allowance
from quorate.protocol.groups import TransactionId
from quorate.protocol.zookeeper import CONTAINER_OWNER
from quorate.tree.limits.footprint import OBJECT_FACTOR, counted_bytes
from quorate.tree.limits.quotas import Excess, Usage, ZnodeStore
from quorate.tree.limits.reserve import JOB_RESERVE, NO_RESERVE, reserve_of, share_of_create
from quorate.tree.paths import found_above
from quorate.tree.store.znode import RECIPE_OWNER, ObjectZnode, Stored, Znode, data_size_of

NO_LIMIT: Final = 1 << 60

RESERVE_ZNODES_MIN: Final = 1_000
RESERVE_BYTES_MIN: Final = 1 << 20
"""A sixteenth of a small quota would not hold the locks of a worker: 65 for a class of actors."""

SLACK_DIVISOR: Final = 32
"""The objects of a subtree may together grow by this part of its room before they are recounted."""


class Hold(NamedTuple):
    """What one part of a prepared transaction may add."""

    path: bytes
    znodes: int
    size_bytes: int


class PolicyQuota(Usage):
    """Usage and limits of one subtree, and the number of its objects."""

    __slots__ = ("bytes_max", "objects", "znodes_max")

    def __init__(self, path: bytes) -> None:
        super().__init__(path)
        self.bytes_max = self.znodes_max = NO_LIMIT
        self.objects = 0

    def weigh(self, paths: list[bytes], siblings: list[Stored]) -> None:
        self.size_bytes += sum(map(counted_bytes, paths, siblings))
        self.objects += list(map(type, siblings)).count(ObjectZnode)

    def bytes_limit(self, share: int) -> int:
        """The limit for a write with this share of the reserve."""
        return self.bytes_max + reserve_of(self.bytes_max, share, RESERVE_BYTES_MIN)


class PolicyQuotas:
    """All of them; a tree has this only while its policy has a quota.

    Attributes:
        sole, shortest: a shortcut for the hottest writes. If ``sole`` has the start of a path, up
            to its first slash from ``shortest`` on, then that quota and no other covers the path.
        holds: the room that is kept for prepared transactions (``tree/groups/quota_holds.py``).
        is_enforced: as in ``Quotas``.
    """

    def __init__(self, excesses: dict[Excess, None]) -> None:
        self._by_path: dict[bytes, PolicyQuota] = {}
        self._excesses = excesses
        self.sole: dict[bytes, PolicyQuota] = {}
        self.shortest = 0
        self.holds: dict[TransactionId, list[Hold]] = {}
        self.is_enforced = True

    def adopt(self, state: ZnodeStore, limits: dict[bytes, Allowance]) -> None:
        """Follow a new policy. Only the subtrees that had no quota are walked."""
        holds = [hold for each in self.holds.values() for hold in each]
        self._charge_holds(holds, -1)
        known, self._by_path = self._by_path, {}
        for path, limit in limits.items():
            quota = known.get(path)
            if quota is None:
                quota = PolicyQuota(path)
                quota.measure(state)
            quota.bytes_max = limit.size_bytes if limit.size_bytes >= 0 else NO_LIMIT
            quota.znodes_max = limit.znodes if limit.znodes >= 0 else NO_LIMIT
            self._by_path[path] = quota
        chains = [found_above(path, self._by_path) for path in limits]
        nested = {quota.path for chain in chains if len(chain) > 1 for quota in chain}
        self.sole = {path + b"/": it for path, it in self._by_path.items() if path not in nested}
        self.shortest = min(map(len, limits))
        self._charge_holds(holds, 1)

    def above(self, path: bytes) -> list[PolicyQuota]:
        """The quotas that cover a path."""
        quota = self.sole.get(path[: path.find(b"/", self.shortest) + 1])
        if quota is not None:
            return [quota]
        return found_above(path, self._by_path) if path.startswith(b"/") else []

    def usage(self) -> dict[bytes, Allowance]:
        """How much is used of each."""
        return {path: Allowance(it.size_bytes, it.znodes) for path, it in self._by_path.items()}

    # ---- checking: a refusal is QUOTA_EXCEEDED, and nothing has happened -------------------------

    def require(self, path: bytes, znodes: int, size: int, share: int) -> None:
        """Refuse growth that would end above a limit and this share of its reserve."""
        if self.is_enforced:
            for quota in self.above(path):
                most = quota.znodes_max + reserve_of(quota.znodes_max, share, RESERVE_ZNODES_MIN)
                quota.require_room(znodes, size, most, quota.bytes_limit(share), self._excesses)

    def admit(self, path: bytes, znode: Stored) -> None:
        """Refuse a new znode that does not fit."""
        owner = znode.ephemeral_owner if isinstance(znode, Znode) else 0
        is_transient = owner > 0 or owner in (CONTAINER_OWNER, RECIPE_OWNER)
        share = share_of_create(path, data_size_of(znode), is_transient=is_transient)
        self.require(path, 1, counted_bytes(path, znode), share)

    def excess(self, paths: list[bytes]) -> list[int]:
        """By how much each limit that covers one of these paths is exceeded."""
        found: list[int] = []
        for it in {quota: None for path in paths for quota in self.above(path)}:
            found += (max(0, it.size_bytes - it.bytes_max), max(0, it.znodes - it.znodes_max))
        return found

    def is_spent(self, path: bytes) -> bool:
        """Whether a quota that covers this path has no byte left, even of its reserve."""
        return any(it.size_bytes > it.bytes_limit(JOB_RESERVE) for it in self.above(path))

    def object_room(self, path: bytes, znode: ObjectZnode | None, share: int = NO_RESERVE) -> int:
        """By how much the saved state of an object may grow, if positive; set its slack."""
        quota = self.sole.get(path[: path.find(b"/", self.shortest) + 1])
        if quota is not None and not share:
            room, objects = (quota.bytes_max - quota.size_bytes) // OBJECT_FACTOR, quota.objects
        else:
            room, objects = NO_LIMIT, 1
            for each in self.above(path):
                room = min(room, (each.bytes_limit(share) - each.size_bytes) // OBJECT_FACTOR)
                objects = max(objects, each.objects)
        if znode is not None:
            znode.slack_bytes = room // SLACK_DIVISOR // objects
        return room

    # ---- counting --------------------------------------------------------------------------------

    def charge(self, path: bytes, znodes: int, size: int) -> None:
        """Count a change, whether it fits or not."""
        for quota in self.above(path):
            quota.znodes += znodes
            quota.size_bytes += size

    def count(self, path: bytes, znode: Stored, sign: int) -> None:
        """Count a znode that comes (1) or goes (-1)."""
        for quota in self.above(path):
            quota.znodes += sign
            quota.size_bytes += sign * counted_bytes(path, znode)
            if isinstance(znode, ObjectZnode):
                quota.objects += sign

    def hold(self, txn: TransactionId, holds: list[Hold]) -> None:
        """Keep room for a prepared transaction."""
        assert txn not in self.holds
        self.holds[txn] = holds
        self._charge_holds(holds, 1)

    def release(self, txn: TransactionId) -> None:
        """Undo ``hold``, if there was one."""
        self._charge_holds(self.holds.pop(txn, []), -1)

    def _charge_holds(self, holds: list[Hold], sign: int) -> None:
        for hold in holds:
            self.charge(hold.path, sign * hold.znodes, sign * hold.size_bytes)

    def check(self, state: ZnodeStore) -> bool:
        """Whether all quotas match a full recount. Slow: for tests."""
        fresh = PolicyQuotas({})
        fresh.holds = self.holds
        fresh.adopt(state, self.usage())
        return fresh.usage() == self.usage() and all(
            it.objects == fresh._by_path[path].objects for path, it in self._by_path.items()
        )
