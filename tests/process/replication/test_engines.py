"""Real nodes with the engines for study."""

import signal

import pytest

from quorate.node.exit_codes import EXIT_DIRECTORY, EXIT_SETTINGS
from support.harness import PATIENCE, Cluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process


@pytest.mark.parametrize("engine", ["paxos", "zab"])
def test_pl_10_writes_survive_a_crash_a_silence_and_a_transfer(tmp_path, engine):
    """The leader is killed, stopped and deposed, and the others go on."""
    with Cluster(tmp_path, options=["--engine", engine, "--reads", "lease"]) as cluster:
        cluster.start()
        assert cluster.nodes[1].status()["engine"] == engine
        cluster.nodes[1].wait_logged("is for study")

        def write(path, without=None):
            nodes = [node for node in cluster.nodes.values() if node is not without]
            wait_until(
                lambda: any((node.status() or {}).get("role") == "leader" for node in nodes),
                PATIENCE,
                "a leader",
            )
            with client(",".join(node.server for node in nodes)) as kazoo:
                kazoo.retry(kazoo.ensure_path, path)

        write("/all/first")
        leader = cluster.leader()
        leader.kill()
        write("/all/killed", leader)
        cluster.start()
        leader = cluster.leader()
        leader.send(signal.SIGSTOP)
        write("/all/stopped", leader)
        leader.send(signal.SIGCONT)
        wait_until(lambda: cluster.quorate("transfer").returncode == 0, PATIENCE, "a transfer")
        for node in cluster.nodes.values():
            with client(node.server) as kazoo:
                found = kazoo.retry(kazoo.get_children, "/all")
                assert sorted(found) == ["first", "killed", "stopped"]


def test_another_engine_and_other_members_are_refused(tmp_path):
    """A founder with the wrong engine is told so and can be corrected; later its data is bound."""
    with Cluster(tmp_path, options=["--engine", "zab"]) as cluster:
        odd = cluster.nodes[3]
        odd.options = []
        for node in cluster.nodes.values():
            node.start()
        wait_until(lambda: "give all nodes the same --engine" in odd.log, PATIENCE, "the refusal")
        odd.kill()
        odd.options = cluster.options
        cluster.start()
        assert "has fixed membership" in cluster.quorate("remove", "3").stderr
        newcomer = cluster.newcomer(4)
        newcomer.start()
        assert newcomer.wait() == EXIT_SETTINGS
        assert "has fixed membership" in newcomer.log
        assert odd.terminate() == 0
        odd.options = []
        odd.start()
        assert odd.wait() == EXIT_DIRECTORY
        assert "start with --engine zab" in odd.log
