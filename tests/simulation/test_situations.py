"""Runs reach every named situation: seeds of the default campaign, or a script for the rarest."""

from functools import cache
from pathlib import Path

import pytest

from quorate.lab.simulation.faults import aims
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Outcome, Run
from quorate.lab.simulation.situations import SITUATIONS, Situation
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.hints import SEEDS, read_hints
from support.seeded_runs import run_seed, scripted

DEFAULT = ScenarioOptions(duration_us=0, engine="", is_aimed=True)
HINTS = read_hints(Path(__file__).with_name("situations.txt"))
_CELLS = "workload cells; nodes 3; duration 6s; set election_timeout_ms 300; at 1s prefer 1 2; "
"""Node 1 leads from the second second on."""
_WRITES = "; ".join(f"{n % 4 + 1} {2_000 + 25 * n}ms write a {n}" for n in range(100))
_COMPACTING = f"{_CELLS}set snapshot_bytes_min 1; set log_keep_entries 0; "
SCRIPTS = {
    "late-election": (
        f"{_CELLS}at 2s slow-disk 1 50; at 2s slow-disk 2 50; at 2s slow-disk 3 50; "
        "at 2s strike-when promised 2,3 pause 0s 2s; at 2s transfer 1; "
        "at 2.25s isolate 2; at 4.5s heal"
    ),
    "paged-log-compacted": (
        f"{_COMPACTING}set snapshot_bytes_min 500; set log_memory_bytes 1; at 2s slow-disk 1 20; "
        f"at 2s link-quality loss=0.2; {_WRITES}"
    ),
    "snapshot-over-conflict": (
        f"{_COMPACTING}clients 30; at 2s isolate-outbound 1; at 2.25s isolate 1; at 4s heal; "
        + "; ".join(f"{n} {2_000 + 8 * n}ms write a {n}" for n in range(1, 31))
    ),
    "append-during-install": (
        f"{_COMPACTING}at 2s isolate 3; at 2s slow-disk 3 100; at 3s heal; "
        "at 2s link-quality duplication=0.3,delay_probability=0.3,delay_us=300000; " + _WRITES
    ),
    "leader-disk-stalled": f"{_CELLS}duration 9s; at 2s stall-disk 1 6s; 1 2.1s write a 1",
    "class-missing": (
        "workload objects; nodes 3; spares 1; duration 6s; 1 0s put /a x 1; 2 1s upgrade 1 10ms; "
        "2 1.3s upgrade 2 10ms; 2 1.6s upgrade 3 10ms; at 3s add-member 4"
    ),
}


@cache
def outcome_of(seed: int, script: str | None) -> Outcome:
    return Run(scripted(script, seed)).run() if script else run_seed(seed, DEFAULT)


def is_promising(seed: int, situation: Situation) -> bool:
    """Whether the campaign draws a short run with all that the situation's row names."""
    workload = aims.workload_of_seed(seed)
    engine = aims.draw_engine(seed, workload)
    if not situation.is_possible(workload, engine):
        return False
    if aims.draw_duration_us(seed, 2 * aims.SHORT_US) > aims.SHORT_US:
        return False
    drawn, _, action = HINTS[situation.name].remark.partition("with ")
    faults = aims.draw_profile(seed, workload, engine).faults or ()
    if not set(drawn.split()) <= {workload, engine, *faults}:
        return False
    if not action:
        return True
    scenario = draw_scenario(seed, DEFAULT, workload_named)
    return action in {it.name for it in scenario.actions} | {it.words[0] for it in scenario.steps}


def test_every_situation_has_a_seed() -> None:
    """A new situation needs a row in ``situations.txt``; any seed will do as its first hint."""
    assert sorted(HINTS) == sorted(each.name for each in SITUATIONS)


@pytest.mark.long
@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda each: each.name)
def test_a_run_reaches_the_situation(situation: Situation) -> None:
    """Its hint or a later seed does, and none of these runs violates a property."""
    script = SCRIPTS.get(situation.name)

    def reaches(seed: int) -> tuple[bool, int]:
        outcome = outcome_of(seed, script)
        return situation.name in outcome.situations, outcome.events

    seeds = (seed for seed in SEEDS if script or is_promising(seed, situation))
    HINTS[situation.name].search(reaches, seeds)
