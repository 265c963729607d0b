"""Drawn seeds reach every outcome of start-up: founding, joining, ``--id auto`` and backfill."""

import pytest

from quorate.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.simulation.run import Run
from quorate.simulation.workloads.catalogue import workload_named

SEEDS_MAX = 200

OUTCOMES = {
    "identity": (
        *("founding_waits", "join_waits", "joined", "alone_unchecked", "seat_waits", "replacing"),
        *("was founded with another data directory", "looks for a member at"),
        *("is the right volume mounted", "has missed its removal"),
    ),
    "repair": (
        *("log_mended", "no peer has the missing entries", "no peer answered in time"),
        "no peer sent the missing entries in time",
    ),
}


def story_of(run):
    """The events that the run's nodes log, and why nodes stop for good."""
    lines = []

    def note_stops():
        lines.extend(host.retired or "" for host in run.cluster.ports.machines.values())
        run.world.after(500_000, note_stops)

    for host in run.cluster.hosts.values():
        host.runner.on_event = lambda event, fields: lines.append(f"{event.name} {fields}")
    note_stops()
    run.run()
    return "\n".join(lines)


@pytest.mark.long
@pytest.mark.parametrize("faults", OUTCOMES)
def test_seeds_reach_every_outcome_of_start_up(faults):
    """A path that no seed takes is not tested, however many seeds pass."""
    options = ScenarioOptions(duration_us=20_000_000, faults=(faults,), workload="cells")
    missing = set(OUTCOMES[faults])
    for seed in range(SEEDS_MAX):
        if missing:
            story = story_of(Run(draw_scenario(seed, options, workload_named)))
            missing = {outcome for outcome in missing if outcome not in story}
    assert not missing
