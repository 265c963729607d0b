"""A mutant that costs liveness only when timers and latencies are exactly equal.

Random runs break such ties by themselves, so it is not in the catalogue. ``quorate learn
split-vote`` shows it.
"""

from __future__ import annotations

from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, Patches

_GROUP = Group("timing")


@_GROUP.mutant("Raft §5.2")
def uses_a_fixed_timeout(patches: Patches) -> None:
    """A node draws a new random timeout for every election."""

    def reset(self: RaftState) -> None:
        self.timer.timeout_ms = self.settings.election_timeout_ms
        self.timer.deadline_ms = self.now_ms + self.timer.timeout_ms

    patches.put(RaftState, "reset_election_timer", reset)


(FIXED_TIMEOUTS,) = _GROUP.mutants
