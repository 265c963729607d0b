"""The merging workload: scripted cases and random runs."""

import pytest

from quorate.errors import BadInput
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.merging import MergingWorkload
from support.seeded_runs import scripted


def at_the_end(script, look):
    """What ``look`` says of each replica just before the faults end."""
    head = "workload merging; nodes 5; duration 8s; "
    workload, found = MergingWorkload(), []
    run = Run(scripted(head + script, seed=1), workload=workload)
    run.world.at(7_900_000, lambda: found.extend(map(look, workload.checker.uses)))
    run.run()
    return found


@pytest.mark.long
def test_bl_2_each_side_of_a_partition_converges_in_bounded_memory():
    """The nodes of the minority pass on deltas, which merge while they wait."""
    updates = [f"{n % 3 + 1} {3_100 + 100 * n}ms update 1" for n in range(42)]
    script = "; ".join(["1 0s reach 1; 2 0s reach 2; 3 0s reach 3; 1 3s split 2", *updates])
    found = at_the_end(script, lambda use: (use.state.total.so_far(), len(use.core.data.pending)))
    assert found == [(28, 2), (28, 2), (14, 0)]


@pytest.mark.parametrize("seed", range(10))
def test_random_runs_pass(seed):
    """With or without faults of the cluster, every property holds."""
    faults = {"faults": ("none",)} if seed % 2 else {}
    options = ScenarioOptions(workload="merging", duration_us=8_000_000, **faults)
    figures = Run(draw_scenario(seed, options, workload_named)).run().figures
    assert figures["updates"] > figures["sealed"] == 1


@pytest.mark.parametrize(("step", "message"), [("lock /l", "unknown step"), ("update", "NUMBER")])
def test_a_wrong_step_is_refused(step, message):
    """The error says what is allowed."""
    with pytest.raises(BadInput, match=message):
        at_the_end(f"1 0s {step}", str)
