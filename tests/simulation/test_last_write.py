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
