"""Workloads run the client that users call: seeds notice its bugs, and repeat exactly."""

import gc
import inspect
from functools import cache
from pathlib import Path

import pytest

from quorate.errors import QuorateError
from quorate.lab.mutants.catalogue import mutants
from quorate.lab.mutants.mutant import Patches
from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.caches import CachesWorkload
from quorate.lab.simulation.workloads.catalogue import workload_names
from support import ROOT, hints
from support.seeded_runs import run_seed, scripted

from .mutants.scripts import SCRIPTS

RECIPES = sorted((ROOT / "src" / "quorate" / "client" / "recipes").glob("[a-z]*.py"))
MODULES = ["driver", "transaction", "snapshot", *(f"recipes.{each.stem}" for each in RECIPES)]


@cache
def mutated_modules():
    """Where the code is defined that mutants replace, if a drawn seed catches them."""
    table, found = hints.read_hints(Path(__file__).parent / "mutants" / "caught.txt"), set()

    class Noting(Patches):
        def put(self, owner, name, value):
            old = super().put(owner, name, value)
            found.add(getattr(old if inspect.ismodule(owner) else owner, "__module__", ""))
            return old

    for mutant in mutants():
        if table[mutant.name].seed is not None and mutant.name not in SCRIPTS:
            with Noting() as patches:
                mutant.patch(patches)
    return found


@pytest.mark.parametrize("module", MODULES)
def test_each_module_between_program_and_core_has_a_mutant(module):
    """A new recipe therefore needs a workload that calls it."""
    assert f"quorate.client.{module}" in mutated_modules()


@pytest.mark.sampled
@pytest.mark.parametrize("workload", [it for it in workload_names() if it not in ("cells", "tree")])
def test_the_garbage_collector_changes_no_run(workload):
    """The client's finalizers send requests, so programs must leave none to the collector."""
    options, thresholds = (
        ScenarioOptions(workload=workload, duration_us=3_000_000),
        gc.get_threshold(),
    )
    outcomes = []
    try:
        for threshold in (0, 50):
            gc.set_threshold(threshold)
            outcomes.append(run_seed(2, options))
    finally:
        gc.set_threshold(*thresholds)
    assert outcomes[0] == outcomes[1]


def test_a_program_cannot_swallow_a_violation():
    """A violation is a ``QuorateError``, which programs and recipes catch."""
    caught = []

    class Careless(CachesWorkload):
        async def _perform(self, process, step):
            try:
                self.caches_are_never_stale(process, None, 99)
            except QuorateError as error:
                caught.append(error)

    with pytest.raises(Violation, match="never stale"):
        Run(scripted("workload caches; duration 1s; 1 0s get", 1), workload=Careless()).run()
    assert caught
