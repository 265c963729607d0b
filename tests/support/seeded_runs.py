"""Simulated runs by seed, for tests."""

from __future__ import annotations

from quorate.simulation.plan import ScenarioOptions, draw_scenario
from quorate.simulation.properties import Violation
from quorate.simulation.run import Outcome, Run
from quorate.simulation.workloads.catalogue import workload_named


def run_seed(seed: int, wishes: ScenarioOptions) -> Outcome:
    """Run what this seed means to the end; a violation says which seed it was."""
    scenario = draw_scenario(seed, wishes, workload_named)
    try:
        return Run(scenario).run()
    except Violation as error:
        raise AssertionError(f"seed {seed}, {scenario.summary()}: {error}") from error
