"""The engines for study under the simulator's checkers, and their comparison with Raft."""

import json

import pytest
from click.testing import CliRunner

from quorate.cli.simulate.group import command
from quorate.errors import BadInput
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import format_scenario, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named


@pytest.mark.sampled
@pytest.mark.parametrize("engine", ["paxos", "zab"])
@pytest.mark.parametrize(("seed", "workload"), list(enumerate(["cells", "tree", "locks"] * 2, 5)))
def test_zb_1_seeds_pass_with_all_faults(engine, seed, workload):
    """The scenario file keeps the engine, the nodes run it, and no property is violated."""
    options = ScenarioOptions(workload, duration_us=6_000_000, engine=engine)
    text = format_scenario(draw_scenario(seed, options, workload_named))
    made = []
    run = Run(parse_scenario(text, "file"), wrap_engine=lambda one: made.append(one) or one)
    assert run.run().delivered
    assert {one.statistics().engine for one in made} == {engine}


def test_an_unknown_engine_in_a_scenario_is_refused():
    """The error lists the engines."""
    with pytest.raises(BadInput, match="unknown engine 'vr'; known: raft, paxos, zab"):
        parse_scenario("quorate scenario 1\nseed 1\nworkload cells\nengine vr\n", "file")


@pytest.mark.long
def test_the_comparison_counts_each_engine_in_each_situation():
    """Without faults, every engine syncs once per write and node; a fault costs an election."""
    result = CliRunner().invoke(command, ["compare", "--seeds", "1", "--json"])
    runs = json.loads(result.output)["runs"]
    assert len(runs) == 12
    for run, kind in zip(runs[:3], ("Append", "Accept", "Proposal"), strict=True):
        assert (run["requests"], run["elections"]) == (300, 0)
        assert 900 <= run["syncs"] <= 915  # the leader also logs marks, once a second
        assert 600 <= run["by_kind"][kind] <= 610
    assert all(run["elections"] and 0 < run["recovery_ms"] < 1000 for run in runs[3:])
