"""RA-1, ZB-1, PL-9: seeded fault schedules; every declared property at every step, then calm.

Each seed draws which faults exist, how strong and when; the checks cover Fig. 3, the broadcast
contract, durability, exactly-once and what clients saw. A failing seed is named in the message.
"""

from collections import Counter

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import format_scenario, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named, workload_names
from support.seeded_runs import run_seed
from support.tiers import sweep

SEEDS = 120
GROUP = 6
OPTIONS = ScenarioOptions(duration_us=15_000_000)


@pytest.mark.parametrize("workload", workload_names())
def test_one_seed_of_each_workload_keeps_every_property(workload):
    """In the short tier it stands for the sweeps that judge the totals of many seeds."""
    outcome = run_seed(1, ScenarioOptions(workload, 3, duration_us=2_000_000))
    assert outcome.elections
    assert any(outcome.figures.values())


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, SEEDS, GROUP))
def test_ra_1_zb_1_properties_hold_under_seeded_faults(first):
    """Every seed keeps all safety properties, loses nothing acknowledged and comes to agree."""
    outcomes = [run_seed(seed, OPTIONS) for seed in range(first, first + GROUP)]
    assert sum(outcome.figures["acknowledged"] for outcome in outcomes) > 30 * GROUP
    assert all(outcome.elections for outcome in outcomes)


@pytest.mark.long
def test_the_faults_really_happen(pytestconfig):
    """The schedules are not idle: across some seeds every kind of trouble and repair occurs."""
    floors = {"crashes": 1, "stops": 1, "partitions": 1, "retired": 1, "reads": 5, "unknown": 5}
    floors["elections"] = 0
    counts = Counter()

    def lacking():
        return [name for name, floor in floors.items() if counts[name] <= floor]

    for seed in sweep(pytestconfig, range(1_012, 1_032), lambda: not lacking()):
        outcome = run_seed(seed, OPTIONS)
        figures = outcome.figures | outcome.as_dict()
        counts.update({name: figures[name] for name in floors})
        floors["elections"] += 1.5
    assert not lacking()


@pytest.mark.long
@pytest.mark.parametrize("workload", workload_names())
def test_pl_9_a_run_repeats_from_its_file(workload):
    """A scenario that is written and read back is equal, and gives the same run."""
    drawn = draw_scenario(7, ScenarioOptions(workload, 3, duration_us=5_000_000), workload_named)
    again = parse_scenario(format_scenario(drawn), "file")
    assert again == drawn
    assert Run(again).run() == Run(drawn).run()


def test_calm_cluster_elects_once_and_answers_everything():
    """Without faults there is one election and every request is answered."""
    outcome = run_seed(1, ScenarioOptions(duration_us=5_000_000, faults=(), nodes=3))
    assert outcome.elections == 1
    assert outcome.figures["unknown"] == 0
    assert outcome.figures["acknowledged"] > 20


@pytest.mark.long
def test_a_leader_that_is_itself_a_planned_voter_completes_the_change():
    """It was removed and added again, and was elected before it knew that either was committed."""
    assert run_seed(3494, ScenarioOptions(duration_us=20_000_000)).elections
