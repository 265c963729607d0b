"""Simulated runs by seed, for tests."""

from __future__ import annotations

import re
import traceback
from pathlib import Path

from quorate.fuzzing.pages import record
from quorate.fuzzing.trial import Failure
from quorate.runpage.page import write_page
from quorate.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.simulation.properties import Violation
from quorate.simulation.run import Outcome, Run
from quorate.simulation.scenario import FORMAT, Scenario, parse_scenario
from quorate.simulation.workloads.catalogue import workload_named, workload_names


def run_seed(seed: int, options: ScenarioOptions) -> Outcome:
    """Run what this seed means to the end; a violation says which seed it was."""
    scenario = draw_scenario(seed, options, workload_named)
    try:
        return Run(scenario).run()
    except Violation as error:
        raise AssertionError(f"seed {seed}, {scenario.summary()}: {error}") from error


def scripted(script: str, seed: int) -> Scenario:
    """Read lines joined by "; ", where ``2 1s get a`` is a step of client 2. Default: one node."""
    # A semicolon between spaces belongs to a pipeline of the workload ``tree``.
    text = re.sub(r"(?<! ); ", "\n", f"{FORMAT}; seed {seed}; nodes 1; {script}")
    return parse_scenario(re.sub(r"(?m)^(\d+) ", r"client \1 at ", text), "script")


def add_page(error: BaseException, folder: Path, test: str) -> None:
    """If a run's violation caused the error, write the run's page and name it in the error."""
    cause = error.__cause__ if isinstance(error.__cause__, Violation) else error
    owners = [frame.f_locals.get("self") for frame, _ in traceback.walk_tb(cause.__traceback__)]
    run = next((each for each in owners if isinstance(each, Run)), None)
    if run and isinstance(cause, Violation) and run.scenario.workload in workload_names():
        verdict, recorded = record(run.scenario, title=test)
        if isinstance(verdict, Failure):  # else the test did more than its scenario says
            path = folder / (re.sub(r"\W+", "-", test)[:120] + ".html")
            write_page(path, recorded)
            error.add_note(f"page: {path}")
