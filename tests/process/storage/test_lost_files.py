"""Real nodes whose last write is damaged, or whose files vanish while they run."""

import shutil
from pathlib import Path

import pytest

from quorate.storage.inspection import Verdict, inspect_directory
from quorate.storage.read_only import ReadOnlyDisk
from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process


def children(node: Node) -> list[str]:
    with client(node.server) as kazoo:
        kazoo.sync("/")
        return sorted(name for name in kazoo.get_children("/") if name.startswith("order"))


def test_all_nodes_lose_their_files_and_then_their_power(tmp_path: Path) -> None:
    """Each writes them again and goes on, so writes from before and after survive."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        one, two, three = cluster.nodes.values()
        with client(one.server) as kazoo:
            kazoo.create("/order-1")
            for file in (*one.data.glob("wal-*"), *two.data.glob("*.q")):
                file.unlink()
            three.data.rename(tmp_path / "moved")
            kazoo.create("/order-2")
            for node in (one, two, three):
                node.wait_logged("the data directory is complete again")
            kazoo.create("/order-3")
        cluster.kill_all()
        cluster.start()
        assert children(three) == ["order-1", "order-2", "order-3"]


def test_a_clean_stop_saves_what_has_just_vanished(tmp_path: Path) -> None:
    """The node need not have noticed it before."""
    with SteadyCluster(tmp_path, 1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        with client(node.server) as kazoo:
            kazoo.create("/order-1")
        for file in node.data.glob("*.q"):
            file.unlink()
        assert node.terminate() == 0
        cluster.start()
        assert children(node) == ["order-1"]


def test_a_node_that_cannot_save_its_files_is_unhealthy_until_it_can(tmp_path: Path) -> None:
    """It keeps running, since it holds the only copy of them."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        node = cluster.followers()[0]
        blocker = tmp_path / "blocker"
        blocker.touch()
        node.data.rename(tmp_path / "moved")
        blocker.rename(node.data)
        node.wait_logged("keeps trying")
        wait_until(lambda: "has lost files" in node.page("/ready")[1], PATIENCE, "it is unready")
        node.data.unlink()
        wait_until(lambda: node.page("/ready")[0] == 200, PATIENCE, "it is ready again")


def test_damage_to_the_last_write_of_an_idle_node_is_seen_as_damage(tmp_path: Path) -> None:
    """A closing group follows that write, without a clean stop."""
    with SteadyCluster(tmp_path, 1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        with client(node.server) as kazoo:
            kazoo.create("/order-1", b"the last write")

            def is_called_damage() -> bool:
                copy = shutil.copytree(node.data, tmp_path / "copy", dirs_exist_ok=True)
                (log,) = copy.glob("wal-*")
                log.write_bytes(log.read_bytes().replace(b"the last write", b"The last write"))
                problems = inspect_directory(ReadOnlyDisk(copy)).problems
                return any(p.verdict is Verdict.DAMAGED and "is wrong" in p.found for p in problems)

            wait_until(is_called_damage, PATIENCE, "the log has a closing group")
