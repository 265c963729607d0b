"""Protocol-aware recovery in whole clusters: a majority leans on what a damaged node has lost."""

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.seeded_runs import run_seed

SECOND = 1_000_000
SEEDS = 12
OPTIONS = ScenarioOptions(duration_us=15 * SECOND, faults=("repair",))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_nothing_is_lost_when_a_majority_leans_on_a_damaged_node(seed):
    """Every seed keeps all properties, though entries and votes are really lost."""
    run_seed(seed, OPTIONS)


@pytest.mark.long
def test_entries_and_votes_are_really_lost():
    """Some starts miss entries that were durable, some miss the vote too."""
    known: list[bool] = []
    for seed in range(4):
        run = Run(draw_scenario(seed, OPTIONS, workload_named))
        check = run.checkers.conduct.damage_is_reported_only_if_there_is_some

        def note(node, damage, is_harmed, check=check):
            check(node, damage, is_harmed)
            if damage is not None:
                known.append(damage.is_hard_state_known)

        run.checkers.conduct.damage_is_reported_only_if_there_is_some = note
        run.run()
    assert {True, False} == set(known)
