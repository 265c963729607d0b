"""Runs seeds against one mutant until a property is violated.

This tests the fault plan, the workload and the checkers together. The same seeds must pass on the
unmutated code.

A mutant may also break the run in a way that no checker expects (an assertion of the code under
test, an exception): the run reports that as a property too.

Invariant: equal arguments give an equal result, in any process.
"""

from contextlib import nullcontext
from typing import NamedTuple, TypeAlias

from quorate.lab.campaigns.trial import Failure, attempt
from quorate.lab.mutants.mutant import Mutant
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named

UNMUTATED = "none"
"""Name of the unmutated code in reports."""


class Caught(NamedTuple):
    """A property was broken.

    Attributes:
        mutant: its name.
        property: name of the property.
        kind: safety or liveness.
        seeds: how many were needed.
        seed: the one that showed it.
        detail: what was seen.
    """

    mutant: str
    property: str
    kind: str
    seeds: int
    seed: int
    detail: str


class Survived(NamedTuple):
    """All properties held in every run; expected only for the unmutated code."""

    mutant: str
    seeds: int


Found: TypeAlias = Caught | Survived


def hunt(mutant: Mutant | None, options: ScenarioOptions, first_seed: int, seeds_max: int) -> Found:
    """Run seeds with a rule removed until one shows it, in this process.

    Args:
        mutant: None: the unmutated code.
        options: what runs are like; ``Mutant.scenario_options`` gives those that suit it.
        first_seed: where to begin.
        seeds_max: how many to try at most.
    """
    name = mutant.name if mutant is not None else UNMUTATED
    with mutant.applied() if mutant is not None else nullcontext():
        for seed in range(first_seed, first_seed + seeds_max):
            verdict = attempt(draw_scenario(seed, options, workload_named))
            if isinstance(verdict, Failure):
                return caught(name, verdict, first_seed)
    return Survived(name, seeds_max)


def caught(name: str, failure: Failure, first_seed: int) -> Caught:
    """A failed run of a hunt that began at ``first_seed``."""
    seed, broken = failure.seed, failure.broken
    seeds = seed - first_seed + 1
    return Caught(name, broken.name, broken.kind.value, seeds, seed, failure.detail)
