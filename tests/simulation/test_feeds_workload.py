"""The workloads of feeds: scripted cases and random runs."""

import pytest

from quorate.errors import BadInput
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.run import Run
from support.seeded_runs import run_seed, scripted

HEAD = (
    "workload feeds; nodes 1; duration 3s; 1 0s settings operator; 1 0s write put:/f; "
    "2 1s mirror /f; "
)


@pytest.mark.parametrize(
    ("step", "batches"),
    [
        ("write put:/f/a/x put:/f/b", 1),
        ("write put:/f/a refused", 0),
        ("write secret:/f/a put:/f/a/x", 0),
        ("write ttl:/f/a", 2),
        ("write ephemeral:/f/a; 1 2.1s close", 2),
        ("protect /f anyone", 1),
        ("call /f/o", 1),
    ],
)
def test_a_step_gives_a_mirror_so_many_batches(step, batches):
    """The feed that must resume at the end adds one reset and one batch."""
    figures = Run(scripted(f"{HEAD}1 2s {step}", seed=1)).run().figures
    assert (figures["resets"], figures["batches"]) == (2, batches + 1)


@pytest.mark.parametrize("workload", ["feeds", "feeds-in-groups"])
@pytest.mark.parametrize("seed", range(10))
def test_random_runs_pass(seed, workload):
    """With the faults of a campaign, every property holds."""
    figures = run_seed(seed, ScenarioOptions(workload, duration_us=0, is_aimed=True)).figures
    assert figures["resets"] > 1


@pytest.mark.parametrize(("step", "message"), [("write /f", "put:/f/a"), ("peek", "EDGE")])
def test_a_wrong_step_is_refused(step, message):
    """The error says what is allowed."""
    with pytest.raises(BadInput, match=message):
        Run(scripted(f"{HEAD}1 2s {step}", seed=1))
