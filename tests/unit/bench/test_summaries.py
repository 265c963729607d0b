"""Verdicts and projections follow from the measurements."""

from __future__ import annotations

import pytest
import summaries
from results import Results
from snapshot_pause import own_ms


def test_latency_goals_are_upper_bounds_and_rates_lower_ones() -> None:
    """Goals of systems that were not measured are left out."""
    results = Results({})
    for load in ("1x1", "256x1", "64x16"):
        same = {"rotation": 1, "work": "set", "title": "", "load": load}
        results.add(**same, system="quorate", ops_s=115, p50_ms=1.15, floors=1.9)
        results.add(**same, system="redis", ops_s=100, p50_ms=1.0, floors=9)
    ((_, _, rows, _),) = summaries.goals(results)
    assert [(row[2], row[4]) for row in rows] == [
        ("p50 at most 2 x the floor", "met"),
        ("p50 at most 1.1 x Redis", "MISSED"),
        ("ops/s at least 1 x Redis", "met"),
        ("ops/s at least 1.2 x Redis", "MISSED"),
    ]


def test_only_the_overlap_with_a_gap_is_the_disks() -> None:
    """A long gap that the disk explains does not hide a shorter one that it does not."""
    disk = [(0.9, 1.19), (3.0, 4.0)]
    assert own_ms([[1.0, 1.2]], disk) == pytest.approx(10)
    assert own_ms([[1.0, 1.2], [1.3, 1.36]], disk) == pytest.approx(60)


def test_learners_add_reads_and_cost_the_leader_writes() -> None:
    """Applying takes a tenth of each learner here, and each learner 1 µs of the leader."""
    results = Results({"learners": 2})
    costs = {"apply": 10, "lead": 6, "lead more": 8, "read 256x1": 10, "read 64x16": 1}
    for name, value in costs.items():
        results.add(name=name, value=value)
    assert ["4", "360,000", "3,600,000", "100,000"] in summaries.cores(results)[0][2]
