"""A real node whose data directory goes back to a snapshot."""

import shutil
import signal
from pathlib import Path

import pytest

from support.harness import PATIENCE, Node, SteadyCluster, kill_together, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process


def field(node: Node, name: str) -> object:
    return (node.status() or {}).get(name)


def snapshot_of(node: Node, directory: Path) -> Path:
    node.send(signal.SIGSTOP)
    copy = shutil.copytree(node.data, directory / "snapshot")
    node.send(signal.SIGCONT)
    return copy


def test_a_reverted_node_waits_for_the_node_that_has_the_writes(tmp_path: Path) -> None:
    """It says so, gives no vote to a node that is behind, and is repaired without a person."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        intact, (reverted, behind) = cluster.leader(), cluster.followers()
        cluster.wait_quiet_log()
        copy = snapshot_of(reverted, tmp_path)
        with client(intact.server) as kazoo:
            kazoo.create("/seen-by-all")
            cluster.wait_quiet_log()
            assert behind.terminate() == 0
            kazoo.create("/seen-by-two")
        kill_together(intact, reverted)
        shutil.rmtree(reverted.data)
        copy.rename(reverted.data)
        reverted.start()
        behind.start()
        reverted.wait_logged("the data directory was reverted")
        wait_until(lambda: field(reverted, "role") == "repairing", PATIENCE, "it is under repair")
        reverted.kill()  # the directory remembers it
        reverted.start()
        wait_until(lambda: field(reverted, "role") == "repairing", PATIENCE, "it still is")
        assert not behind.is_serving()
        intact.start()
        reverted.wait_logged("repaired: this node has caught up")
        assert "quorate_started_under_repair 1" in str(reverted.page("/metrics"))
        with client(reverted.server) as kazoo:
            kazoo.sync("/")
            assert kazoo.exists("/seen-by-two")


@pytest.mark.parametrize("is_cold", [False, True], ids=["snapshot", "cold copy"])
def test_a_reverted_node_and_a_removed_one_elect_nobody(tmp_path: Path, is_cold: bool) -> None:
    """The copy knows none of the current members, which dial it only once a second.

    A cold copy repeats the number of a start, so they do not even link to it.
    """
    with SteadyCluster(tmp_path, election_seconds=2) as cluster:
        cluster.start()
        reverted, removed = cluster.nodes[1], cluster.nodes[2]
        cluster.wait_quiet_log()
        copy = snapshot_of(reverted, tmp_path)
        if is_cold:
            reverted.kill()
            reverted.start()
            cluster.wait_serving()
        for old, new in ((2, 4), (3, 5)):
            cluster.nodes.pop(old).kill()
            node = cluster.newcomer(new)
            node.start()
            cluster.wait_member(node)
            assert cluster.quorate("remove", str(old), "--yes").returncode == 0
        cluster.wait_quiet_log()
        reverted.kill()
        shutil.rmtree(reverted.data)
        copy.rename(reverted.data)
        logged = len(removed.log)
        cluster.nodes[2] = removed
        removed.start()
        wait_until(lambda: "just started" in str(removed.page("/ready")), PATIENCE, "it says why")
        wait_until(lambda: "campaigning" in removed.log[logged:], PATIENCE, "it campaigns")
        reverted.start()
        if is_cold:
            assert reverted.wait() == 5
            assert "refuses this node: two processes say they are start 2" in reverted.log
            reverted.start()
        reverted.wait_logged("repaired: this node has caught up")
        assert removed.wait() == 7
        assert "leads epoch" not in removed.log[logged:]


def test_founders_that_were_all_reverted_elect_nobody(tmp_path: Path) -> None:
    """They link at once, and know nothing of the later members, which dial once a second."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_quiet_log()
        founders = list(cluster.nodes.values())
        copies = [snapshot_of(node, tmp_path / str(n)) for n, node in enumerate(founders)]
        for new in (4, 5):
            node = cluster.newcomer(new)
            node.start()
            cluster.wait_member(node)
        cluster.wait_quiet_log()
        kill_together(*founders)
        for node, copy in zip(founders, copies, strict=True):
            shutil.rmtree(node.data)
            copy.rename(node.data)
        logged = [len(node.log) for node in founders]
        for node in founders:
            node.start()
        for node in founders:
            node.wait_logged("the data directory was reverted")
        for node, start in zip(founders, logged, strict=True):
            assert "campaigning" not in node.log[start:]
