"""Power fails everywhere, and last writes are torn; with every engine."""

from __future__ import annotations

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.workloads.catalogue import workload_named

SECOND = 1_000_000


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", [3, 1, 5])
@pytest.mark.parametrize("engine", ["raft", "paxos", "zab"])
def test_a_cluster_heals_when_all_its_nodes_are_in_doubt(engine, nodes):
    """No log covers what any of them cut, and nobody helps."""
    options = ScenarioOptions(
        duration_us=3 * SECOND, faults=(), nodes=nodes, workload="cells", engine=engine
    )
    run = Run(draw_scenario(1, options, workload_named))

    def lose_power() -> None:
        for node in run.cluster.hosts:
            run.cluster.tear(node)

    run.world.at(2 * SECOND, lose_power)
    assert "log-in-doubt" in run.run().situations
    assert not run.cluster.leaderless()
    assert not run.cluster.torn()


def test_the_operator_waives_the_doubt_of_a_node_that_was_once_reverted():
    """It has its own disk again, and waits like the other torn node for a voter that is lost."""
    options = ScenarioOptions(duration_us=3 * SECOND, faults=(), nodes=3, workload="cells")
    run = Run(draw_scenario(1, options, workload_named))
    cluster = run.cluster

    def strike() -> None:
        cluster.snapshot_volume(3)
        for node in cluster.hosts:
            cluster.tear(node)
        cluster.revert(3)
        cluster.mount(3)
        cluster.wipe(2)

    run.world.at(2 * SECOND, strike)
    assert {"log-in-doubt", "revert-unseen"} <= set(run.run().situations)
    assert not cluster.leaderless()
