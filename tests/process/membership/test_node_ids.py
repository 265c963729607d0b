"""Ids of nodes that are gone: free in a recovered cluster, and never again in a living one."""

import shutil
from pathlib import Path

import pytest

from support.harness import PATIENCE, Cluster, SteadyCluster, run_quorate, wait_until
from support.kazoo_client import client
from support.ports import HOST

pytestmark = pytest.mark.process


def write_through_all(cluster: Cluster, path: str) -> None:
    """Each node's clients are answered: a batch of each is applied."""
    for node in cluster.nodes.values():
        with client(node.server) as kazoo:
            kazoo.create(f"{path}-{node.node_id}", b"")


@pytest.mark.parametrize("way", ["recover", "restore"])
def test_old_ids_join_a_cluster_that_was_made_from_the_old_one(way: str, tmp_path: Path) -> None:
    """The log holds batches of two starts of the old node 2, and the new one's are told apart."""
    backup = tmp_path / "backup.q"
    with SteadyCluster(tmp_path / "old", size=2) as old:
        old.start()
        write_through_all(old, "/first")
        assert old.nodes[2].terminate() == 0
        old.start()
        write_through_all(old, "/second")
        admin = f"{HOST}:{old.nodes[1].admin_port}"
        if way == "restore":
            saved = run_quorate("snapshot", "save", str(backup), "--admin", admin)
            assert saved.returncode == 0, saved.stderr
    with SteadyCluster(tmp_path / "new", size=1) as new:
        data, member = str(new.nodes[1].data), ("--id", "1", "--cluster", new.members)
        if way == "restore":
            made = run_quorate("snapshot", "restore", str(backup), "--data", data, *member)
        else:
            source = str(old.nodes[1].data)
            arguments = ("cluster", "recover", source, "--to", data, "--force", "--yes")
            made = run_quorate(*arguments, *member)
        assert made.returncode == 0, made.stderr
        new.start()
        second = new.newcomer(2)
        second.start()
        new.wait_member(second)
        write_through_all(new, "/third")
        second.kill()
        new.start()
        write_through_all(new, "/fourth")


def test_an_id_is_refused_when_nobody_is_left_who_met_its_node(tmp_path: Path) -> None:
    """Members 1 and 2 were replaced by 3; a new machine is not node 1, and is told what to do."""
    with SteadyCluster(tmp_path, size=1) as cluster:
        cluster.start()
        for number in (2, 3):
            newcomer = cluster.newcomer(number)
            newcomer.start()
            cluster.wait_member(newcomer)
            assert cluster.quorate("remove", str(number - 1)).returncode == 0
            assert cluster.nodes.pop(number - 1).wait() == 7
        again = cluster.newcomer(1)
        again.directory = tmp_path / "another-machine"
        again.start()
        assert again.wait() == 2
        assert "node id 1 belongs to a member that was removed" in again.log
        assert "choose another --id" in again.log
        assert not (again.data / "identity.q").exists()
        assert cluster.nodes[3].is_serving()


def test_an_old_copy_is_refused_although_all_others_were_started_again(tmp_path: Path) -> None:
    """It would vote without what it promised since: the log knows of the later starts."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        third = cluster.nodes[3]
        assert third.terminate() == 0
        copy = tmp_path / "copy"
        shutil.copytree(third.data, copy)
        for _ in range(2):
            third.start()
            wait_until(third.is_serving, PATIENCE, "node 3 serves")
            with client(third.server) as kazoo:
                kazoo.ensure_path("/written/through/3")
            assert third.terminate() == 0
        for node in (cluster.nodes[1], cluster.nodes[2]):
            node.kill()
            node.start()
        shutil.rmtree(third.data)
        copy.rename(third.data)
        for _ in range(3):  # a supervisor goes on: with each start it would look newer
            third.start()
            assert third.wait() == 5
        assert third.log.count("start 2 of its data directory, but start 3 was seen") >= 3
        wait_until(cluster.nodes[1].is_serving, PATIENCE, "the others serve")
