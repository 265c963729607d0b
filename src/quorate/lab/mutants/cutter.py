"""Mutants of how a client cuts all groups (docs/internals/groups-protocol.md).

That a cut covers all groups of its map has a scripted test instead.
"""

from typing import Any, Final

from quorate.client.core.groups import cutter
from quorate.lab.mutants.mutant import Group, replacing
from quorate.lab.simulation.model.clocks import VirtualClock
from quorate.tree.groups.cut_turns import CutTurns

GROUP = Group("taking a cut", workload="snapshots", faults=("none",))
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(cutter, "is_in_window", "Spanner §4.1.2: commit wait")
def window_not_checked(_took_ms: int, _wait_ms: int) -> bool:
    """A cut counts only if all groups have accepted it before the commit wait of any is over."""
    return True


@GROUP.mutant(VirtualClock, "true_us", "Spanner §5.3: a clock that drifts beyond its bound")
def clocks_outside_the_bound(_self: VirtualClock, duration_us: int) -> int:
    """No node's clock runs over 10 % faster than a client's. This is an assumption, not code."""
    # Only the timer of the commit wait, or sessions would expire before a snapshot goes wrong.
    return duration_us // 4


@GROUP.mutant(
    CutTurns,
    "ask",
    _SOURCE,
    also=[
        replacing(
            cutter._Waiter, "accepts", lambda self, _number, _since_ms: self.floor is not None
        )
    ],
)
def shares_an_earlier_cut(original: Any, self: CutTurns, *arguments: int) -> Any:
    """A caller shares only a cut above the mark that the root had after the call began."""
    turn = original(self, *arguments)
    return turn._replace(shared=self._counted) if turn.pause_ms else turn
