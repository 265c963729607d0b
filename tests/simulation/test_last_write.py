"""Power fails everywhere, and last writes are torn; with every engine."""

from functools import partial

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


def test_the_operator_steps_in_if_only_a_damaged_node_has_the_best_log():
    """The others must not elect one of themselves: the torn one may have acknowledged its end."""
    options = ScenarioOptions(duration_us=5 * SECOND, faults=(), nodes=3, workload="cells")
    run, seen = Run(draw_scenario(1, options, workload_named)), []
    cluster = run.cluster

    def strike() -> None:
        leader = cluster.checkers.engine.latest_leader
        torn, intact = (node for node in cluster.hosts if node != leader)
        cluster.tear(torn)
        cluster.kill(intact)
        write = partial(cluster.hosts[leader].call, lambda core: core.submit(b"never committed"))
        for number in range(7):
            run.world.after(number * 10_000, write)
        run.world.after(39_000, partial(cluster.rot, leader, "end-of-wal"))
        run.world.after(80_000, partial(restart_all, leader))

    def restart_all(leader) -> None:
        cluster.kill(leader)
        for node in cluster.hosts:
            cluster.restart(node)

    run.world.at(SECOND, strike)
    run.world.at(4 * SECOND, lambda: seen.extend(cluster.leaderless()))
    run.run()
    assert (seen, cluster.leaderless()) == (["the cluster"], [])
