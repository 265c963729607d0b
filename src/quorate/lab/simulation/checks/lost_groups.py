"""What must hold while whole groups lose their disks (docs/operations/groups.md#a-lost-group)."""

from collections.abc import Callable, Iterable
from typing import Final

from quorate.lab.simulation.properties import safety
from quorate.protocol.reconciling import rank_of
from quorate.protocol.shards import ShardMap, first_map
from quorate.service.server import CoordinationServer

_SOURCE: Final = "documentation: groups"


class LossChecker:
    """Follows what each group serves, and which writes a loss may take with it.

    Args:
        probes: paths in all shards that a run can have.

    Attributes:
        newest: of the maps that any group has served.
        begun: the paths that clients have tried to create, and whether in a transaction.
        acknowledged: those that they have created.
    """

    def __init__(self, probes: Iterable[bytes]) -> None:
        self.newest: ShardMap = first_map(1)
        self.begun: dict[bytes, bool] = {}
        self.acknowledged: list[bytes] = []
        self._probes = list(probes)
        self._forfeited: set[bytes] = set()
        self._indexes: dict[int, int] = {}
        self._states: dict[int, object] = {}
        self._served: dict[int, set[bytes]] = {}

    def on_turn(self, number: int, server: CoordinationServer) -> None:
        """Note what a group would serve, by its node that has applied the most."""
        group, replica = server.service.tree.state.group, server.replica
        if group is None or replica.applied_index < self._indexes.get(number, 0):
            return
        if number not in self._indexes and (
            not replica.leadership.established or replica.is_before_floor()
        ):
            return  # it replays its log
        self._indexes[number] = replica.applied_index
        serves = not server.service.group.why_refused(b"")
        if (state := (serves, group.shards, group.moves.sealed)) == self._states.get(number):
            return
        self._states[number] = state
        owned = [path for path in self._probes if serves and group.owns(path)]
        self._served[number] = {path for path in owned if not group.is_handed_over(path)}
        if not group.trust.doubt:
            self.newest = max(self.newest, group.shards, key=rank_of)
        self.paths_have_one_owner(number)

    def on_other_disks(self, number: int) -> None:
        """A group has stopped, and will start from other directories, if at all."""
        for known in (self._indexes, self._states, self._served):
            known.pop(number, None)

    def on_data_lost(self, number: int, is_applied: Callable[[bytes], bool]) -> None:
        """What the group owns may be lost, and so may the outcome of an open transaction."""
        for path, is_in_transaction in self.begun.items():
            if self.newest.owner_of(path) == number or (is_in_transaction and not is_applied(path)):
                self._forfeited.add(path)

    @property
    def kept(self) -> list[bytes]:
        """The acknowledged paths that no loss has touched."""
        return [path for path in self.acknowledged if path not in self._forfeited]

    @safety(_SOURCE)
    def paths_have_one_owner(self, number: int) -> str | None:
        """No two groups serve a path at once, whichever was wiped, recovered or written off."""
        for other, paths in self._served.items():
            if other != number and (both := paths & self._served[number]):
                return f"groups {number} and {other} both serve {min(both).decode()}"
        return None

    @safety(_SOURCE)
    def lost_groups_cost_only_their_data(self, is_applied: Callable[[bytes], bool]) -> str | None:
        """An acknowledged write survives unless the group that owned it has lost its disks."""
        missing = [path.decode() for path in self.kept if not is_applied(path)]
        return f"{', '.join(missing)} acknowledged, and gone" if missing else None
