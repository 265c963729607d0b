"""The moving-locks workload: random runs with and without faults."""

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions


@pytest.mark.long
@pytest.mark.parametrize("faults", [(), None])
def test_holds_follow_their_moves(faults, totals):
    """Every property holds, in runs in which held locks move."""
    options = ScenarioOptions(workload="moving-locks", duration_us=4_000_000, faults=faults)
    totals(range(15), options, holds_moved=5, stalled_moves=0)
