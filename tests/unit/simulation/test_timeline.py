"""A run is told as it happens: what a node does when its log is damaged, too."""

from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import FORMAT, parse_scenario
from quorate.lab.simulation.timeline import Timeline

DAMAGED = "\n".join(
    [
        FORMAT,
        "seed 2",
        "workload cells",
        "duration 3s",
        "set snapshot_bytes_min 900000",
        *(f"client 1 at {100 + 20 * number}ms write a {number}" for number in range(40)),
        "at 1500ms rot 1 wal",
        "at 1501ms crash 1",
        "at 1600ms restart 1",
    ]
)


def test_a_node_that_asks_others_for_its_log_is_not_said_to_fail():
    """It asks, gets what it lacks, and starts."""
    run = Run(parse_scenario(DAMAGED, "story"))
    told = []
    Timeline(run, told.append)
    run.run()
    assert run.cluster.hosts[1].damage is None
    told_of_node = [happening.what for happening in told if happening.who == "node 1"]
    assert told_of_node[-3:] == [
        "is down",
        "asks the others for what its damaged log lacks",
        "starts again, for the 2nd time",
    ]
