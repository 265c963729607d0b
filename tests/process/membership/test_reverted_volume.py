"""A real node whose data directory goes back to a snapshot."""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

import pytest

from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process


def field(node: Node, name: str) -> object:
    return (node.status() or {}).get(name)


def test_a_reverted_node_waits_for_the_node_that_has_the_writes(tmp_path: Path) -> None:
    """It says so, gives no vote to a node that is behind, and is repaired without a person."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        intact, (reverted, behind) = cluster.leader(), cluster.followers()
        cluster.wait_quiet_log()
        reverted.send(signal.SIGSTOP)
        wait_until(lambda: reverted.is_paused, PATIENCE, "the node stands still")
        copy = shutil.copytree(reverted.data, tmp_path / "snapshot")
        reverted.send(signal.SIGCONT)
        with client(intact.server) as kazoo:
            kazoo.create("/seen-by-all")
            cluster.wait_quiet_log()
            assert behind.terminate() == 0
            kazoo.create("/seen-by-two")
        intact.kill()
        reverted.kill()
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
