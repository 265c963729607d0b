"""Checks the replicas of a merging value against what their programs did."""

from dataclasses import dataclass, field
from typing import Final

from quorate import merging
from quorate.client.core.merging.replica import ReplicaCore
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.properties import safety
from quorate.merging.state import copy_of
from quorate.protocol import merging_rows as rows
from quorate.tree.tree import Tree

PATH: Final = "/tally"

_SOURCE: Final = "documentation: merging values"
_TOTAL: Final = b'sum ["total"]'


@dataclass
class Tally:
    """Every update adds 1 to ``total``, and to ``shares`` under its replica's number."""

    total: merging.Count
    shares: merging.Bag[int]
    seen: merging.Set[int]
    highest: merging.Max[int]
    last: merging.Versioned[int]


@dataclass(eq=False)
class Use:
    """One replica.

    Attributes:
        made: the numbers that its updates have offered.
        flushed: how many of those a flush has acknowledged.
        shown: the highest answers so far.
    """

    number: int
    process: ClientProcess
    core: ReplicaCore
    made: list[int] = field(default_factory=list)
    flushed: int = 0
    shown: dict[str, int] = field(default_factory=dict)

    @property
    def state(self) -> Tally:
        """As the program sees it."""
        state: Tally = self.core.data.state.value
        return state

    def __str__(self) -> str:
        return f"replica {self.number} of {self.process.name}"


class MergingChecker:
    """Sees every replica after each change, and the newest committed rows."""

    def __init__(self) -> None:
        self.uses: list[Use] = []
        self.stored: rows.Rows = {}
        self._version = 0
        self._listed: set[bytes] = set()  # the keys of all replicas that the value has had

    def on_tree(self, tree: Tree) -> None:
        """Look at a node's tree after its turn."""
        znode = tree.znodes.get(PATH.encode())
        if znode is not None and znode.mzxid > self._version:
            was_sealed, self._version = rows.SEALED in self.stored, znode.mzxid
            before, self.stored = self.stored, rows.parse_whole(znode.data or b"")
            self._listed.update(key for key in self.stored if key.startswith(rows.REPLICA))
            if was_sealed or rows.SEALED in self.stored:
                self.a_sealed_state_is_exact(tree, before)

    def committed(self) -> Tally:
        """A copy of the newest committed state."""
        return copy_of(Tally, PATH, self.stored)

    def on_change(self, use: Use) -> None:
        """Look at a replica."""
        self.no_threshold_is_taken_back(use)
        self.nothing_is_counted_twice(use.state, str(use))

    @safety(_SOURCE)
    def no_threshold_is_taken_back(self, use: Use) -> str | None:
        """What a replica shows never shrinks, and has all of its own updates."""
        state, data = use.state, use.core.data
        now = {"total": state.total.so_far(), "highest": state.highest.so_far() or 0}
        now |= {"size": len(state.seen), "own": state.shares.so_far().get(use.number, 0)}
        if not data.has_lost:  # the state hides a forgotten delta, but would then lag by as much
            now["sum of deltas"] = int(data.known([_TOTAL])[_TOTAL] or 0)
        before, use.shown = {**use.shown, "own": len(use.made)}, now
        fallen = [name for name in now if now[name] < before.get(name, 0)]
        return f"{use}: {fallen[0]} fell from {before} to {now}" if fallen else None

    @safety(_SOURCE)
    def nothing_is_counted_twice(self, state: Tally, where: str) -> str | None:
        """No count of a merging value exceeds what was added to it."""
        shares = state.shares.so_far()
        for number, count in shares.items():
            if count > len(self.uses[number].made):
                use = self.uses[number]
                return f"{where} counts {count} updates of {use}, which made {len(use.made)}"
        is_within = state.total.so_far() <= sum(shares.values())
        return None if is_within else f"{where} has a total beyond its shares: {state}"

    @safety(_SOURCE)
    def flushed_updates_are_committed(self) -> str | None:
        """The committed state has every update that a flush has acknowledged."""
        state = self.committed()
        for use in self.uses:
            made = use.made[: use.flushed]
            has_all = all(each in state.seen and state.highest.at_least(each) for each in made)
            if not has_all or not state.shares.count_at_least(use.number, len(made)):
                return f"{use} has flushed {made}, and the log has {state}"
        return None

    @safety(_SOURCE)
    def a_sealed_state_is_exact(self, tree: Tree, before: rows.Rows) -> str | None:
        """A sealed state never changes. Each replica with a session has stopped, and is in it."""
        if rows.SEALED in before:
            changed = {key for key, _ in before.items() ^ self.stored.items()}
            is_same = all(key.startswith(rows.REPLICA) for key in changed)
            return None if is_same else "the value has changed after its seal"
        shares = self.committed().shares.so_far()
        for use in self.uses:
            core, count = use.core, shares.get(use.number, 0)
            is_open = core.path.encode() in tree.znodes and core.fence < self._version
            is_in = count == len(use.made) and core.data.state.store.refusal is not None
            if core.data.joined and is_open and not is_in:
                return f"it was sealed with {count} of {len(use.made)} updates of the open {use}"
        return None

    @safety(_SOURCE)
    def seals_return_the_final_state(self, use: Use, state: Tally) -> str | None:
        """When a call of `seal` returns, the value is sealed, with the counts that it returns."""
        is_final = state.shares.so_far() == self.committed().shares.so_far()
        return None if is_final and rows.SEALED in self.stored else f"{use} was given {state}"

    @safety(_SOURCE)
    def a_seal_that_returns_has_every_update(self, state: Tally) -> str | None:
        """A seal that does not raise has every update that any replica has accepted."""
        shares = state.shares.so_far()
        for use in self.uses:
            count = shares.get(use.number, 0)
            is_unknown = rows.REPLICA + use.core.data.replica not in self._listed
            if count != len(use.made) and not Exemption.UNFLUSHED_UPDATES.excuses(is_unknown):
                return f"a seal returned {count} of the {len(use.made)} updates of {use}"
        return None

    @safety(_SOURCE)
    def lost_updates_are_reported(self) -> str | None:
        """A replica that has ended returns exactly those updates that were not committed.

        If it is in doubt about a delta, it says so, and returns no update that was committed.
        """
        shares = self.committed().shares.so_far()
        for use in self.uses:
            data = use.core.data
            found = shares.get(use.number, 0) + int(data.unsaved.get(_TOTAL, 0))
            is_right = found <= len(use.made) if data.is_in_doubt else found == len(use.made)
            if use.core.is_over and not is_right:
                return f"{use} made {len(use.made)} updates, and accounts for {found}"
        return None
