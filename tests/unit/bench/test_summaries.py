"""Verdicts and projections follow from the measurements."""

import pytest
import summaries
from results import Results
from snapshot_pause import own_ms


def test_latency_goals_are_upper_bounds_and_rates_lower_ones() -> None:
    """Goals of systems that were not measured are left out."""
    results = Results({})
    for load in ("1x1", "256x1", "64x16"):
        same = {"rotation": 1, "work": "set-hot", "title": "", "load": load}
        results.add(**same, system="quorate", ops_s=115, p50_ms=1.15, floors=1.9)
        results.add(**same, system="redis", ops_s=100, p50_ms=1.0, floors=9)
    ((_, _, rows, _),) = summaries.goals(results)
    assert [(row[2], row[4]) for row in rows] == [
        ("p50 at most 2 x the floor", "met"),
        ("p50 at most 1.1 x Redis", "MISSED"),
        ("ops/s at least 1 x Redis", "met"),
        ("ops/s at least 1.2 x Redis", "MISSED"),
    ]


def test_programs_are_compared_by_library() -> None:
    """One row can meet its goal beside one library and miss it beside another."""
    results = Results({"subject": "programs"})
    for client, rate in (("quorate", 100), ("kazoo", 50), ("redis-py", 100)):
        results.add(rotation=1, work="lock", title="", load="blocking", client=client, ops_s=rate)
    ((_, _, rows, _),) = summaries.GOAL_TABLES["programs"](results)
    assert [(row[2], row[4]) for row in rows] == [
        ("ops/s at least 0.7 x redis-py", "met"),
        ("ops/s at least 3 x kazoo", "MISSED"),
    ]


def test_a_rare_snapshot_counts_in_the_cost_of_a_large_tree() -> None:
    """One expensive pass of three misses the goal, which the median pass would meet."""
    results = Results({})
    for cpu_s in (1, 1, 4):
        results.add(tree="large", writes=1000, cpu_s=cpu_s)
        results.add(tree="small", writes=2000, cpu_s=2)
    results.add(stage="overwritten", left=2**20, mib=340)
    results.add(own_ms=51)
    ((_, _, rows, _),) = summaries.large_tree_goals(results)
    assert [row[2:] for row in rows] == [["2.00", "MISSED"], ["340.00", "met"], ["51.00", "MISSED"]]


def test_only_the_overlap_with_a_gap_is_the_disks() -> None:
    """A long gap that the disk explains does not hide a shorter one that it does not."""
    disk = [(0.9, 1.19), (3.0, 4.0)]
    assert own_ms([[1.0, 1.2]], disk) == pytest.approx(10)
    assert own_ms([[1.0, 1.2], [1.3, 1.36]], disk) == pytest.approx(60)
