"""The moves workload: random runs in which shards move under faults."""

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions

OPTIONS = ScenarioOptions(workload="moves", duration_us=3_000_000)


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 50, 10))
def test_shards_move_under_faults_and_leave_nothing_behind(first, totals):
    """Every property holds, in runs whose moves meet writes."""
    totals(range(first, first + 10), OPTIONS, reshards=50, moved=0, parked_writes=0)
