"""Convergence alone is worth nothing: a system that always answers 42 converges (TH-13).

Bailis' point: "all replicas end up equal" is a liveness property, and the emptiest system has it.
So the checkers of the simulator run against such a system, and must reject it.
"""

import pytest

from quorate.lab.lessons.experiments.checkers import Workload42
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Kind, Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.cells import CellsWorkload

CALM = ScenarioOptions(workload="cells", nodes=3, duration_us=5_000_000, faults=())
FAULTY = ScenarioOptions(workload="cells", nodes=3, duration_us=10_000_000)


class Unchecked42(Workload42):
    """The emptiest system, asked for convergence alone."""

    def check(self):
        self.replicas_come_to_agree()


def run(workload, seed, options):
    return Run(draw_scenario(seed, options, workload_named), workload=workload).run()


@pytest.mark.sampled
@pytest.mark.parametrize("options", [CALM, FAULTY], ids=["calm", "faults"])
def test_always_42_converges_th_13(options):
    """It passes the pure convergence property: all replicas equal, every request answered."""
    outcomes = [run(Unchecked42(), seed, options) for seed in range(3)]
    assert sum(outcome.delivered for outcome in outcomes) > 30
    assert sum(outcome.figures["acknowledged"] for outcome in outcomes) > 30


@pytest.mark.long
@pytest.mark.parametrize("options", [CALM, FAULTY], ids=["calm", "faults"])
def test_always_42_fails_safety_th_13(options):
    """The same system is refused as soon as somebody asks what became of a write."""
    for seed in range(3):
        with pytest.raises(Violation) as caught:
            run(Workload42(), seed, options)
        assert caught.value.property.kind is Kind.SAFETY
        assert caught.value.property.name == "nothing acknowledged is lost"


def test_always_42_is_not_linearizable_th_13():
    """Asked about the answers alone, the checker finds the read that no order explains."""
    workload = Workload42()
    workload.nothing_acknowledged_is_lost = lambda _: None
    with pytest.raises(Violation, match="answers are linearizable"):
        run(workload, 1, CALM)


def test_honest_registers_pass_both_th_13():
    """The checkers do not reject everything."""
    assert run(CellsWorkload(), 1, CALM).figures["acknowledged"] > 10
