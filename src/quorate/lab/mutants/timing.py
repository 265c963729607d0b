"""A mutant that costs liveness only when timers and latencies are exactly equal.

Random runs break such ties by themselves, so it is not in the catalogue. ``quorate learn
split-vote`` shows it.
"""

from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group

_GROUP = Group("timing")


@_GROUP.mutant(RaftState, "reset_election_timer", "Raft §5.2")
def uses_a_fixed_timeout(self: RaftState) -> None:
    """A node draws a new random timeout for every election."""
    self.timer.timeout_ms = self.settings.election_timeout_ms
    self.timer.deadline_ms = self.now_ms + self.timer.timeout_ms


(FIXED_TIMEOUTS,) = _GROUP.mutants
