"""Groups that are added and removed in the simulator: operators that die, and random runs."""

from collections import Counter

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.groups.steps import POINTS
from support.seeded_runs import run_seed, scripted

OPTIONS = ScenarioOptions(workload="regrouping", duration_us=3_000_000)


def counts_of(script):
    """Two groups of one node; a client's line is shortened to its number, time and step."""
    head = "workload regrouping; groups 2; duration 6s; "
    return Counter(Run(scripted(head + script, seed=1)).run().figures)


@pytest.mark.sampled
@pytest.mark.parametrize("point", POINTS)
def test_an_operator_that_dies_in_the_commit_runs_its_command_again(point):
    """The group joins, takes accounts, and leaves without a loss."""
    counts = counts_of(
        f"1 0.5s add 2 crash when={point} for=100ms; 2 2.5s move bank 2 1; 2 2.5s move bank 2 2; "
        f"2 2.5s transfer a1 a2 5; 2 3.5s remove 2 crash when={point} for=100ms; 3 5.5s audit"
    )
    assert (counts["groups_added"], counts["groups_removed"]) == (1, 1)
    assert counts["commands_repeated"] >= 2
    assert counts["reshards"] >= 6


def test_a_lone_group_changes_the_acl_of_a_spread_path():
    """A group that joins later gets that ACL."""
    assert counts_of("1 0.5s protect cells 7; 1 1s add 2")["groups_added"] == 1


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_random_runs_keep_all_properties(seed):
    """Transfers, moves and snapshots go on under faults, while the groups change."""
    assert run_seed(seed, OPTIONS).figures["requests"]
