"""What the clients of one run of the ``groups`` workload share: znodes, addresses and checkers."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from quorate.client.core.groups.mover import SLICE_BYTES
from quorate.client.core.host_selector import Endpoint
from quorate.lab.simulation.checks.group_history import ABSENT, PRESENT, Call, Ledger, presence
from quorate.lab.simulation.checks.groups import GroupChecker, Watcher
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.sockets import CLIENT_PORT, Sockets
from quorate.lab.simulation.workloads.groups.steps import FOLDERS, SPREAD_PATHS, names_of, path_of
from quorate.protocol.shards import first_map

FIRST_BALANCE: Final = 100
SECRET: Final = b"the supervisors' secret"


def address_of(group: int, node: int) -> int:
    """What stands for a node's host name."""
    return 100 * group + node


def balance_in(data: str) -> int:
    """The balance in an account's data."""
    return int(data.partition("#")[0])


class Namespace:
    """One run's groups, as its clients know them.

    Attributes:
        first_data: of the znodes that exist before the first step, and stay.
        cells: the paths that steps may write, except accounts.
        released_at: for each lock, the position at which a sure holder last released it.
        slice_bytes, has_moves: of the movers; whether steps move the ranges of the first paths.
        founders: how many groups there are at first; the others wait to be added.
        cuts: the numbers of those that snapshots have used.
    """

    def __init__(
        self, clusters: Sequence[VirtualCluster], sockets: Sockets, counts: Counter[str]
    ) -> None:
        self.world, self.sockets, self.counts = sockets.world, sockets, counts
        self.clusters, self.groups = clusters, len(clusters)
        self.founders = self.groups
        self.endpoints = {
            each.group: tuple(
                Endpoint(str(address_of(each.group, node)), CLIENT_PORT) for node in each.hosts
            )
            for each in clusters
        }
        self.accounts, self.folders = self._paths("ab"), [self.path(name) for name in FOLDERS]
        inner = [self.path(f"{folder}/{child}") for folder in FOLDERS for child in "xy"]
        self.cells = [*self._paths("kxye"), *self.folders, *inner]
        self.first_data = dict.fromkeys([*self.folders, *self._paths("k")], "0")
        self.first_data |= dict.fromkeys(self.accounts, str(FIRST_BALANCE))
        followed = {*self.accounts, *self.cells}
        self.ledger = Ledger(followed, set(self._paths("e")), set(self.folders))
        self.checker = GroupChecker(self.ledger)
        self.watchers: list[Watcher] = []
        self.slice_bytes, self.has_moves = SLICE_BYTES, False
        self.released_at: dict[str, int] = {}
        self.cuts: set[int] = set()
        self._first_shards = first_map(self.groups)
        for path in SPREAD_PATHS:
            self._first_shards = self._first_shards.spreading(path.encode())

    def path(self, name: str) -> str:
        """The path for a name in a step."""
        return path_of(name, self.groups)

    def _paths(self, letters: str) -> list[str]:
        return [self.path(name) for name in names_of(letters, self.groups)]

    def children_of(self, parent: str) -> dict[str, str]:
        """The paths that may exist directly below this one, by name."""
        return {
            path.rpartition("/")[2]: path
            for path in self.cells
            if path.rpartition("/")[0] == parent
        }

    def lasting_owner_of(self, path: str) -> int | None:
        """The group that owns a path throughout the run; None if it may be handed over."""
        is_fixed = path.startswith(SPREAD_PATHS) and not self.has_moves
        return self._first_shards.owner_of(path.encode()) if is_fixed else None

    def check_listing(self, parent: str, names: list[str]) -> dict[str, str]:
        """Check a listing, and return it as reads: whether each possible child exists."""
        children = self.children_of(parent).items()
        lasting = [name for name, path in children if path in self.first_data]
        self.checker.listings_give_each_child_once(parent, names, lasting)
        return {presence(path): PRESENT if name in names else ABSENT for name, path in children}

    def check_sum(self, call: Call) -> int:
        """Check a call that has read all accounts, and return their sum."""
        balances = [balance_in(call.reads[path]) for path in self.accounts]
        self.checker.transfers_keep_the_sum(call.client, balances, FIRST_BALANCE * len(balances))
        return sum(balances)

    def report(self, who: str, what: str) -> None:
        """Tell the observers."""
        for observer in self.world.observers:
            observer.on_event(who, what)
