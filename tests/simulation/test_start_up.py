"""Drawn seeds reach every outcome of start-up: founding, joining, ``--id auto`` and backfill."""

import pytest

from quorate.cluster.backfill import Timeouts
from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import FORMAT, parse_scenario
from quorate.lab.simulation.workloads.catalogue import workload_named
from support.mutants import catches
from support.seeded_runs import scripted

SEEDS_MAX = 200
RARE_SEEDS = {"identity": [69], "repair": [22]}
"""Tried first, which shortens the search for as long as they reach a rare outcome."""

OUTCOMES = {
    "identity": (
        *("founding_waits", "join_waits", "joined", "alone_unchecked", "seat_waits", "replacing"),
        *("was founded with another data directory", "looks for a member at"),
        "is the right volume mounted",
    ),
    "repair": (
        *(
            "log_mended",
            "no peer has the missing entries",
        ),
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
@pytest.mark.lasts(seconds=60)
@pytest.mark.parametrize("faults", OUTCOMES)
def test_seeds_reach_every_outcome_of_start_up(faults):
    """A path that no seed takes is not tested, however many seeds pass."""
    options = ScenarioOptions(duration_us=20_000_000, faults=(faults,), workload="cells")
    missing = set(OUTCOMES[faults])
    for seed in [*RARE_SEEDS[faults], *range(SEEDS_MAX)]:
        if missing:
            story = story_of(Run(draw_scenario(seed, options, workload_named)))
            missing = {outcome for outcome in missing if outcome not in story}
    assert not missing


def test_a_node_that_has_missed_its_removal_finds_out_by_asking():
    """It returns in time for a snapshot without it. One drawn plan in 200 does that."""
    script = (
        "workload cells; nodes 3; spares 1; duration 12s; set founding 1; set auto_ids 1; "
        "set election_timeout_ms 500; set snapshot_bytes_min 1; set log_keep_entries 0; "
        "at 5s kill 3; at 7s remove-member 3; at 7.4s restart 3; "
    )
    writes = "; ".join(f"{n % 4 + 1} {5_000 + 50 * n}ms write a {n}" for n in range(60))
    assert "node 3 has missed its removal" in story_of(Run(scripted(script + writes, seed=1)))


@catches("never-gives-up-a-backfill")
def test_a_node_that_reaches_no_peer_gives_up_its_backfill_and_is_repaired_later():
    """Drawn plans rarely cut a node off for that long; the run checks the repair."""
    writes = [f"client 1 at {number * 50}ms write a {number}" for number in range(1, 30)]
    faults = ["isolate 1", "rot 1 wal", "kill 1", "restart 1"]
    lines = [FORMAT, "seed 2", "workload cells", "nodes 3", "duration 8s", *writes]
    run = Run(parse_scenario("\n".join(lines + [f"at 2s {fault}" for fault in faults]), "story"))
    run.cluster.hosts[1].backfill_timeouts = (Timeouts(unanswered_seconds=1.0),)
    assert "no peer answered in time" in story_of(run)
