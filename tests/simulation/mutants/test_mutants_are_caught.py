"""TH-8, PL-11: with any one rule taken out of the real code, a run breaks a property.

``caught.txt`` has a row for each mutant. Most fall to random runs with the options of ``quorate
simulate mutants``. A rare one has a scenario in ``scripts.py``, or its row names a scripted test.
"""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from quorate.lab.campaigns.trial import Failure, Verdict, attempt
from quorate.lab.mutants.catalogue import mutant_named, mutants
from quorate.lab.mutants.mutant import Mutant
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.properties import Violation, catalogue
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario
from quorate.lab.simulation.workloads.catalogue import workload_named, workload_names
from support import ROOT, hints
from support.seeded_runs import scripted

from .scripts import SCRIPTS

DURATION_US = 6_000_000
TABLE = hints.read_hints(Path(__file__).with_name("caught.txt"))
SEEDED = [name for name, row in TABLE.items() if row.seed is not None]
SHORT = (
    "commits-with-less-than-a-majority",
    "writes-the-log-without-fsync",
    "ignores-versions",
    "keeps-half-a-command",
    "saves-without-the-hold",
    "forgets-with-its-record",
    "abort-not-recorded",
)
"""Nearly every seed catches these, so stale hints do not slow the short tier down."""
UNEXPECTED = "nothing unexpected happens"
EXCEPTIONS = {"AssertionError", "InvariantBroken", "IndexError", "KeyError"}
"""What a row may name instead: a patch that no longer fits raises something unexpected too."""


def symptom(verdict: Verdict) -> str | None:
    if not isinstance(verdict, Failure):
        return None
    if verdict.broken.name == UNEXPECTED:
        return re.sub(r"^in group \d+: ", "", verdict.detail).partition(":")[0]
    return verdict.broken.name


def scenario_of(source: str | ScenarioOptions, seed: int) -> Scenario:
    if isinstance(source, str):
        return scripted(source, seed)
    return draw_scenario(seed, source, workload_named)


@cache
def must_pass(source: str | ScenarioOptions, seed: int) -> None:
    print(f"seed {seed} without the mutant")
    Run(scenario_of(source, seed)).run()


def catch(mutant: Mutant) -> None:
    row = TABLE[mutant.name]
    source = SCRIPTS.get(mutant.name) or mutant.scenario_options(DURATION_US)

    def is_caught(seed: int) -> tuple[bool, int]:
        with mutant.applied():
            verdict = attempt(scenario_of(source, seed))
        if isinstance(verdict, Failure):
            print(f"seed {seed}: {symptom(verdict)}: {verdict.detail[:200]}")
        return symptom(verdict) in row.remark.split(" | "), verdict.events

    must_pass(source, row.search(is_caught))


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in SHORT else pytest.mark.long) for name in SEEDED]
)
def test_th_8_pl_11_mutant_is_caught(name):
    """Without this rule a run breaks a property of its row, and with the rule it passes."""
    catch(mutant_named(name))


def test_a_patch_that_only_crashes_is_not_taken_for_a_catch(monkeypatch):
    """Not even for a mutant that an assertion of the code reports."""
    monkeypatch.setattr(hints, "EVENTS_MAX", 2_000)
    mutant = mutant_named("names-snapshots-after-the-next-entry")
    with pytest.raises(AssertionError, match="none of 2 seeds"):
        catch(mutant._replace(patch=lambda patches: patches.put(Run, "_next_step", None)))


def test_a_run_that_fails_without_the_mutant_is_not_taken_for_a_catch():
    """Its violation fails the test."""
    mutant = mutant_named("ignores-versions")._replace(clients=3)  # options that are in no cache
    with mutant.applied(), pytest.raises(Violation):
        catch(mutant._replace(patch=lambda _patches: None))


def test_every_mutant_finds_the_code_that_it_changes():
    """Says within a second what was renamed or moved, without a run."""
    for mutant in mutants():
        with mutant.applied():
            pass


def test_every_mutant_is_in_the_table():
    """The table names each mutant once, and properties that exist."""
    assert sorted(TABLE) == sorted(mutant.name for mutant in mutants())
    assert {*SCRIPTS, *SHORT} <= set(SEEDED)
    for name in workload_names():  # a property is declared when its workload is imported
        workload_named(name)
    known = {declared.name for declared in catalogue()} - {UNEXPECTED} | EXCEPTIONS
    assert {each for name in SEEDED for each in TABLE[name].remark.split(" | ")} <= known


@cache
def definitions(path: str) -> dict[str, ast.stmt]:
    """The functions and constants of a module of tests."""
    body = ast.parse((ROOT / "tests" / path).read_text("utf-8")).body
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    functions = {each.name: each for each in body if isinstance(each, kinds)}
    return functions | {ast.unparse(it.targets[0]): it for it in body if isinstance(it, ast.Assign)}


def test_every_mutant_without_a_seed_has_a_scripted_test():
    """The test in its row applies mutants, and it or its table of cases names this one."""
    for name in sorted(TABLE.keys() - SEEDED):
        path, test = TABLE[name].remark.split("::")
        module = definitions(path)
        used = {each.id for each in ast.walk(module[test]) if isinstance(each, ast.Name)}
        text = "\n".join(ast.unparse(module[each]) for each in {test, *used} & module.keys())
        assert re.search(r"(catches|must_fail|must_break|\.applied)\(", text), name
        assert f"'{name}'" in text or f".{name.replace('-', '_')}" in text, name
