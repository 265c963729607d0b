"""The moving-locks workload: random runs with and without faults."""

from collections import Counter

import pytest

from quorate.simulation.faults.plan import ScenarioOptions
from support.seeded_runs import run_seed


@pytest.mark.long
@pytest.mark.parametrize("faults", [(), None])
def test_holds_follow_their_moves(faults):
    """Every property holds, in runs in which held locks move."""
    options = ScenarioOptions(workload="moving-locks", duration_us=4_000_000, faults=faults)
    counts = Counter()
    for seed in range(15):
        counts.update(run_seed(seed, options).figures)
    assert counts["holds_moved"] > 5
    assert counts["stalled_moves"]
