"""Machines come back with other addresses and whole disks: the cluster finds itself again."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until
from support.kazoo_client import client
from support.ports import HOST

pytestmark = pytest.mark.process

UNDO_SECONDS = 18  # longer than a member waits before it reports its address, and tries again


def cluster_with_data(directory: Path) -> Cluster:
    """Three nodes that have served, and are stopped."""
    cluster = SteadyCluster(directory)
    try:
        cluster.start()
        with client(cluster.servers) as zk:
            zk.create("/kept", b"x")
        for node in cluster.nodes.values():
            node.terminate()
    except BaseException:
        cluster.kill_all()
        raise
    return cluster


def move(node: Node, subnet: int) -> None:
    """From its next start on the node listens for others on another address."""
    node.options = ["--peer-listen", address(node, subnet)]


def address(node: Node, subnet: int) -> str:
    return f"127.0.{subnet}.{node.node_id}:{node.peer_port}" if subnet else old(node)


def old(node: Node) -> str:
    return f"{HOST}:{node.peer_port}"


def new_list(nodes: Iterable[Node], moved: Iterable[Node], subnet: int) -> str:
    """``--cluster`` as it is after the move."""
    places = {node: address(node, subnet) for node in moved}
    return ",".join(f"{node.node_id}={places.get(node, old(node))}" for node in nodes)


def logged(node: Node) -> dict[str, str]:
    """Where members are, as this node's log says."""
    page = node.status() or {"cluster": {}}
    found: dict[str, str] = page["cluster"]
    return found


def check_data(cluster: Cluster) -> None:
    """Every node serves what was written before."""
    cluster.wait_serving(60)
    for node in cluster.nodes.values():
        if node.is_running:
            with client(node.server) as zk:
                zk.sync("/")
                assert zk.get("/kept")[0] == b"x"


@pytest.mark.parametrize("moved", [(2, 3), (1, 2, 3)], ids=["two", "all"])
def test_machines_moved_and_all_settings_are_corrected(tmp_path: Path, moved: list[int]) -> None:
    """As users expect it: write the new addresses into the settings, and start."""
    with cluster_with_data(tmp_path) as cluster:
        movers = [cluster.nodes[node] for node in moved]
        for node in movers:
            move(node, 11)
        for node in cluster.nodes.values():
            node.cluster = new_list(cluster.nodes.values(), movers, 11)
            node.start()
        check_data(cluster)


def test_all_machines_moved_and_the_settings_of_one_are_corrected(tmp_path: Path) -> None:
    """It finds the others, and soon the log tells everybody; then any node may fail."""
    with cluster_with_data(tmp_path) as cluster:
        nodes = list(cluster.nodes.values())
        for node in nodes:
            move(node, 12)
        nodes[0].cluster = new_list(nodes, nodes, 12)
        for node in nodes:
            node.start()
        check_data(cluster)
        now = {str(node.node_id): address(node, 12) for node in nodes}
        for node in nodes:
            wait_until(
                lambda node=node: logged(node) == now, PATIENCE, "the log knows the addresses"
            )
        nodes[0].kill()
        check_data(cluster)


def test_a_member_moved_while_another_was_away_and_all_lists_are_old(tmp_path: Path) -> None:
    """Both find each other by what they say themselves, also when the third node dies."""
    with cluster_with_data(tmp_path) as cluster:
        first, second, third = cluster.nodes.values()
        move(second, 13)
        first.start()
        second.start()
        cluster.wait_serving()
        assert cluster.quorate("transfer", "2").returncode == 0
        third.start()
        wait_until(third.is_serving, PATIENCE, "node 3 follows node 2")
        wait_until(
            lambda: 2 in (third.status() or {"linked": []})["linked"], PATIENCE, "they are linked"
        )
        first.kill()
        check_data(cluster)


def test_a_prepared_move_stays_in_the_log_until_it_is_made(tmp_path: Path) -> None:
    """The member goes on at its old address, and no leader takes that for the news."""
    with cluster_with_data(tmp_path) as cluster:
        cluster.start()
        third, there = cluster.nodes[3], address(cluster.nodes[3], 14)
        assert cluster.quorate("move", f"3={there}").returncode == 0
        followers = [node for node in cluster.nodes.values() if node is not third]
        for node in followers:  # whoever leads afterwards was not there when it was prepared
            node.terminate()
            node.start()
            cluster.wait_serving()
        leader = cluster.leader()
        wait_until(
            lambda: leader.log.count("linked to node 3") or leader is third, PATIENCE, "a link"
        )
        with pytest.raises(TimeoutError):
            wait_until(lambda: logged(leader)["3"] != there, UNDO_SECONDS, "the move is taken back")
        move(third, 14)
        third.terminate()
        third.start()
        check_data(cluster)


def test_a_member_moved_while_all_others_were_replaced(tmp_path: Path) -> None:
    """Its log names no present member and they cannot find it, so its own settings must do."""
    with cluster_with_data(tmp_path) as cluster:
        away = cluster.nodes.pop(3)
        cluster.start()
        for number in (4, 5):
            new = cluster.newcomer(number)
            new.start()
            cluster.wait_member(new)
        for number in (1, 2):
            assert cluster.quorate("remove", str(number)).returncode == 0
            cluster.nodes[number].wait()
            del cluster.nodes[number]
        cluster.nodes[3] = away
        move(away, 15)
        away.cluster = new_list(cluster.nodes.values(), [away], 15)
        away.start()
        check_data(cluster)
