"""A cluster begins once: lost disks, old nodes and removed ones found no second one."""

import random
import shutil
import signal
import socket
import time
from pathlib import Path

import pytest

from support.harness import PATIENCE, Cluster, Node, SteadyCluster, run_quorate, wait_until
from support.kazoo_client import client
from support.ports import HOST

pytestmark = pytest.mark.process


def cluster_id(node: Node) -> str:
    page = node.status()
    assert page is not None
    return page["cluster_id"]


def is_listening(port: int) -> bool:
    with socket.socket() as sock:
        return sock.connect_ex((HOST, port)) == 0


def recover(source: Path, node: Node, members: str) -> None:
    """``quorate cluster recover`` from this directory, for this node."""
    done = run_quorate(
        *("cluster", "recover", str(source), "--to", str(node.data), "--id", str(node.node_id)),
        *("--cluster", members, "--force", "--yes"),
    )
    assert done.returncode == 0, done.stderr


def test_founders_that_are_killed_while_they_begin_found_one_cluster(tmp_path: Path) -> None:
    """Started one after the other, killed at any moment, until all serve: one id, three members."""
    rng = random.Random(7)
    with SteadyCluster(tmp_path) as cluster:
        nodes = list(cluster.nodes.values())
        for _ in range(6):
            rng.shuffle(nodes)
            for node in nodes:
                if not node.is_running:
                    node.start()
                time.sleep(rng.uniform(0, 0.3))
            rng.choice(nodes).kill()
        cluster.start()
        assert len({cluster_id(node) for node in nodes}) == 1


def test_a_new_cluster_waits_for_all_its_founders(tmp_path: Path) -> None:
    """Two of three say for whom they wait; SIGTERM ends the wait; with the third they serve."""
    with SteadyCluster(tmp_path) as cluster:
        one, two, three = cluster.nodes.values()
        one.start()
        two.start()
        wait_until(lambda: f"waiting for node 3 at {HOST}:" in one.log, PATIENCE, "the reason")
        assert not one.is_serving()
        two.wait_logged("waiting for node")  # so it handles signals
        assert two.terminate() == 0
        three.start()
        cluster.start()


def test_two_new_clusters_with_one_list_are_two(tmp_path: Path) -> None:
    """The id is no function of the settings."""
    ids = set()
    for name in ("first", "second"):
        with Cluster(tmp_path / name, size=1) as cluster:
            cluster.nodes[1].cluster = f"1={HOST}:{cluster.nodes[1].peer_port}"
            cluster.start()
            ids.add(cluster_id(cluster.nodes[1]))
    assert len(ids) == 2


def test_a_joined_member_whose_volume_is_missing_founds_nothing(tmp_path: Path) -> None:
    """With its first command line, and with one from which --join was taken since."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        joined = cluster.newcomer(4)
        joined.start()
        cluster.wait_member(joined)
        joined.kill()
        joined.data.rename(tmp_path / "unmounted")
        joined.start()
        assert joined.wait() == 2
        assert "node id 4 belongs to a member with another data directory" in joined.log
        joined.join = ""
        joined.start()
        assert joined.wait() == 2
        assert "its volume is not mounted" in joined.log
        shutil.rmtree(joined.data)
        joined.options = ["--empty-data", "refuse", "--cluster", f"4={HOST}:{joined.peer_port}"]
        joined.start()
        assert joined.wait() == 5
        assert "is the volume of this node mounted?" in joined.log
        shutil.rmtree(joined.data)
        (tmp_path / "unmounted").rename(joined.data)
        joined.start()
        cluster.wait_serving()


def test_a_founder_that_was_alone_founds_nothing_once_it_had_company(tmp_path: Path) -> None:
    """Its command line still says that it founds a cluster alone; its members dial it."""
    with SteadyCluster(tmp_path, size=1) as cluster:
        cluster.start()
        for number in (2, 3):
            other = cluster.newcomer(number)
            other.start()
            cluster.wait_member(other)
        first, *others = cluster.nodes.values()
        # It listens for 1.1 s, and members that have missed it for long dial once a second. These
        # notice its end only when it listens, so they dial at once however slowly it starts.
        for other in others:
            other.send(signal.SIGSTOP)
        first.kill()
        shutil.rmtree(first.data)
        first.start()
        wait_until(lambda: is_listening(first.peer_port), PATIENCE, "it listens for members")
        for other in others:
            other.send(signal.SIGCONT)
        assert first.wait() == 5
        assert "looks for a member at" in first.log
        with client(cluster.nodes[2].server) as kazoo:
            kazoo.create("/served", b"on")


def test_a_volume_in_the_wrong_place_is_noticed(tmp_path: Path) -> None:
    """A directory that needs no other node, started with the addresses of another cluster."""
    with Cluster(tmp_path / "lone", size=1) as lone, SteadyCluster(tmp_path / "three") as three:
        lone.start()
        three.start()
        wrong, place = lone.nodes[1], three.nodes[1]
        wrong.terminate()
        place.kill()
        place.data.rename(tmp_path / "right")
        shutil.copytree(wrong.data, place.data)
        place.start()
        assert place.wait() == 5
        assert "is the right volume mounted?" in place.log
        shutil.rmtree(place.data)
        (tmp_path / "right").rename(place.data)
        three.start()


def test_an_old_node_stops_nobody_in_the_recovered_cluster(tmp_path: Path) -> None:
    """Recovered with the very list of the old cluster; the third is recovered later."""
    with SteadyCluster(tmp_path / "old") as old:
        old.start()
        with client(old.servers) as kazoo:
            kazoo.create("/kept", b"")
        old.wait_quiet_log()  # a follower need not have what was acknowledged
        first, *_ = old.followers()
        returning = next(node for node in old.followers() if node is not first)
        other = old.leader()
        before = cluster_id(first)
        old.kill_all()
        survivor = first.data
        for node in (first, other):
            node.directory = tmp_path / f"new-{node.node_id}"
            recover(survivor, node, old.members)
            node.start()
        for node in (first, other):
            wait_until(node.is_serving, PATIENCE, "a majority of the recovered nodes serves")
        assert cluster_id(first) != before
        returning.start()
        wait_until(
            lambda: "stop all nodes of the old one" in returning.log, PATIENCE, "the refusal"
        )
        assert not returning.is_serving()
        with client(first.server) as kazoo:
            assert kazoo.exists("/kept")
            kazoo.create("/new", b"")
        returning.kill()
        returning.directory = tmp_path / f"new-{returning.node_id}"
        recover(survivor, returning, old.members)
        old.start()
        assert {cluster_id(node) for node in old.nodes.values()} == {cluster_id(first)}


@pytest.mark.parametrize("is_running", [True, False])
def test_a_removed_node_stays_out(is_running: bool, tmp_path: Path) -> None:
    """Removed while it ran or while it was away; started again with and without --join."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        joined = cluster.newcomer(4)
        joined.start()
        cluster.wait_member(joined)
        if not is_running:
            joined.kill()
        assert cluster.quorate("remove", "4").returncode == 0
        if not is_running:
            joined.start()
        assert joined.wait() == 7
        joined.join = ""
        for _ in range(2):
            joined.start()
            assert joined.wait() == 7
        assert joined.log.count("was removed from its cluster") >= 3
        page = cluster.leader().status()
        assert page is not None
        assert page["voters"] == [1, 2, 3]
