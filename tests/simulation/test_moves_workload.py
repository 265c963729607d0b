"""The moves workload: random runs in which shards move under faults."""

from collections import Counter

import pytest

from quorate.simulation.faults.plan import ScenarioOptions
from support.seeded_runs import run_seed

OPTIONS = ScenarioOptions(workload="moves", duration_us=3_000_000)


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 50, 10))
def test_shards_move_under_faults_and_leave_nothing_behind(first):
    """Every property holds, in runs whose moves meet writes."""
    counts = Counter()
    for seed in range(first, first + 10):
        counts.update(run_seed(seed, OPTIONS).figures)
    assert counts["reshards"] > 50
    assert min(counts["moved"], counts["parked_writes"]) > 0
