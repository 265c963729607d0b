"""Simulated runs by seed, for tests."""

import re
import traceback
from dataclasses import replace
from pathlib import Path

from quorate.lab.campaigns.pages import record
from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.mutants.mutant import Patch, Patches
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.run import Outcome, Run
from quorate.lab.simulation.scenario import FORMAT, Scenario, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named, workload_names
from quorate.runpage.page import write_page

SCRIPT_SEEDS = 60


def run_seed(seed: int, options: ScenarioOptions) -> Outcome:
    """Run what this seed means to the end; a violation says which seed it was."""
    scenario = draw_scenario(seed, options, workload_named)
    try:
        return Run(scenario).run()
    except Violation as error:
        raise AssertionError(f"seed {seed}, {scenario.summary()}: {error}") from error


def scripted(script: str, seed: int) -> Scenario:
    """Read lines joined by "; ", where ``2 1s get a`` is a step of client 2. Default: one node."""
    # A semicolon between spaces belongs to a pipeline of ``tree``, unless a client follows.
    text = re.sub(r"(?<! ); |; (?=\d)", "\n", f"{FORMAT}; seed {seed}; nodes 1; {script}")
    return parse_scenario(re.sub(r"(?m)^(\d+) ", r"client \1 at ", text), "script")


def must_break(name: str, patch: Patch, scenario: Scenario) -> Outcome:
    """The outcome of a scenario that passes, and that violates this property with the patch.

    Its seed is a hint, since it decides who leads and where clients connect. A script is cheap and
    works with many seeds, so the next ones are tried, and no table keeps the result.
    """
    seen = set()
    for seed in range(scenario.seed, scenario.seed + SCRIPT_SEEDS):
        outcome = Run(replace(scenario, seed=seed)).run()
        with Patches() as patches:
            patch(patches)
            verdict = attempt(replace(scenario, seed=seed))
        if isinstance(verdict, Failure):
            if verdict.broken.name == name:
                return outcome
            seen.add(verdict.broken.name)
    raise AssertionError(f"none of {SCRIPT_SEEDS} seeds violates {name!r}; others: {sorted(seen)}")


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
