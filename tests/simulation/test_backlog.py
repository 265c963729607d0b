"""Followers that apply their backlog in slices keep every promise under faults."""

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.replication import replica
from support.seeded_runs import run_seed
from support.tiers import sweep


@pytest.mark.long
@pytest.mark.parametrize("workload", ["cells", "tree"])
def test_promises_hold_with_slices_of_one_entry(workload, monkeypatch, pytestconfig):
    """Simulated backlogs are too small for slices of the real size."""
    counts, real = [], replica.Replica._slice

    def counted(self, leader):
        counts.append(real(self, leader))
        return counts[-1]

    monkeypatch.setattr(replica, "SLICE_BYTES", 1)
    monkeypatch.setattr(replica.Replica, "_slice", counted)
    for seed in sweep(pytestconfig, range(8), lambda: sum(map(bool, counts)) > 50):
        run_seed(seed, ScenarioOptions(workload=workload, duration_us=10_000_000))
    assert sum(map(bool, counts)) > 50
