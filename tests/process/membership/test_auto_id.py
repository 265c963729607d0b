"""``--id auto``: nodes with the same settings found, join, replace and leave, as pods do."""

import shutil
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from quorate.cli.certs.dev_authority import DevAuthority
from support.certificates import BOTH
from support.harness import PATIENCE, Cluster, Node, kill_together, run_quorate, started, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


def address(node: Node) -> str:
    return f"{HOST}:{node.peer_port}"


def pods(directory: Path, size: int, *options: str) -> Cluster:
    """Nodes that are not started; the first three are the founders."""
    cluster = Cluster(directory, size, ("--id", "auto", "--segment-size", "1MiB", *options))
    founders = ",".join(f"{number}={address(cluster.nodes[number])}" for number in (1, 2, 3))
    for node in cluster.nodes.values():
        node.cluster = founders
        node.environ["QUORATE_REJOIN_TICKET"] = "first"
    return cluster


def start(*nodes: Node) -> None:
    for node in nodes:
        node.start()


def wipe(*nodes: Node) -> None:
    kill_together(*(node for node in nodes if node.is_running))
    for node in nodes:
        shutil.rmtree(node.data)


def settled(*nodes: Node) -> list[int]:
    """Wait until exactly these nodes are the voters; return their ids."""

    def ids() -> list[int]:
        assert all(node.is_running for node in nodes)
        pages = [node.status() or {} for node in nodes]
        if not all(page.get("serving") and not page["change_under_way"] for page in pages):
            return []
        found = [page["node_id"] for page in pages]
        return found if all(page["voters"] == sorted(found) for page in pages) else []

    return wait_until(ids, PATIENCE, "these nodes are the voters")


def assert_waits(node: Node, reason: str) -> None:
    node.wait_logged(reason)
    codes = wait_until(lambda: node.page("/live"), PATIENCE, "it lives"), node.page("/ready")
    assert [answer[0] for answer in codes] == [200, 503]


def test_a_lost_disk_is_replaced_only_with_a_quorum(tmp_path: Path) -> None:
    """Founders wait for each other; a wiped one gets a new id and the data; over TLS."""
    authority = DevAuthority(tmp_path / "ca")
    pair = authority.issue("host", [], [HOST], BOTH, days=1)
    tls = ("--peer-tls", "require", "--tls-ca", str(authority.own.cert))
    with pods(
        tmp_path, 3, *tls, "--tls-cert", str(pair.cert), "--tls-key", str(pair.key)
    ) as cluster:
        one, two, three = cluster.nodes.values()
        start(one, two)
        assert_waits(one, "a founder that does not answer may have a cluster")
        start(three)
        assert settled(one, two, three) == [1, 2, 3]
        with started(KazooClient(one.server)) as client:
            client.create("/kept", b"yes")

        two.kill()
        wipe(one)
        start(one)
        assert_waits(one, "no leader is known")
        assert not (one.data / "identity.q").exists()
        start(two)
        new, *others = settled(one, two, three)
        assert (new > 3, others) == (True, [2, 3])
        assert f"node {new}: " in one.log
        with started(KazooClient(one.server)) as client:
            assert client.get("/kept")[0] == b"yes"

        assert one.terminate() == 0
        start(one)
        assert settled(one, two, three) == [new, 2, 3]


def test_three_become_five_and_three_and_five(tmp_path: Path) -> None:
    """A removed node waits, also after a restart, until it has a new ticket."""
    with pods(tmp_path, 5) as cluster:
        nodes = list(cluster.nodes.values())
        *founders, four, five = nodes
        start(*nodes)
        before = settled(*nodes)
        for node in (four, five):
            wait_until((node.data / "ticket").exists, PATIENCE, "it has saved its ticket")

        five.kill()  # it misses its removal
        shrink = ("cluster", "remove", "--all-but", ",".join(map(address, founders)))
        shrink += ("--admin", f"{HOST}:{founders[0].admin_port}")
        assert run_quorate(*shrink).returncode == 0
        assert "nothing to remove" in run_quorate(*shrink).stdout
        start(five)
        for node in (four, five):
            assert_waits(node, "another --rejoin-ticket")
        assert settled(*founders) == [1, 2, 3]

        for node in (four, five):
            assert node.terminate() == 0
            node.environ["QUORATE_REJOIN_TICKET"] = "second"
        start(four, five)
        assert min(settled(*nodes)[3:]) > max(before)
        assert (four.data / f".removed-{before[3]}" / "identity.q").exists()

        # The founders do not ask these two, but are dialled by them.
        wipe(*founders)
        start(*founders)
        for node in founders:
            assert_waits(node, "so this node founds none")
            assert not (node.data / "identity.q").exists()


def test_a_removed_learner_finds_out_by_asking(tmp_path: Path) -> None:
    """It asks for no vote, so nobody would tell it; without a ticket it exits with 7."""
    with pods(tmp_path, 4, "--join-as", "learner") as cluster:
        *founders, learner = cluster.nodes.values()
        learner.environ.clear()
        for node in founders:  # directories made with numbers as ids keep working
            node.options, node.environ = ["--segment-size", "1MiB"], {}
        start(*founders, learner)
        cluster.wait_member(learner, "learners")
        learner.kill()
        assert cluster.quorate("remove", address(learner)).returncode == 0
        for node in founders:
            node.terminate()
            node.options += ["--id", "auto"]
        start(*founders)
        assert settled(*founders) == [1, 2, 3]
        start(learner)
        assert learner.wait() == 7


def test_a_new_id_at_the_address_of_a_dead_member_replaces_it(tmp_path: Path) -> None:
    """With --join and a number as id; the address of a removed founder is free too."""
    with Cluster(tmp_path, options=("--segment-size", "1MiB")) as cluster:
        cluster.start()
        one, two, three = cluster.nodes.values()
        for new in (7, 8):
            wipe(three)
            three.node_id, three.cluster, three.join = new, "", address(one)
            start(three)
            assert settled(one, two, three) == [1, 2, new]


@pytest.mark.parametrize("seat", [1, 2])
def test_a_recovered_node_starts_with_the_same_settings(tmp_path: Path, seat: int) -> None:
    """The steps in kubernetes.md: it is node 1 at any founder's address, and the rest join."""
    with pods(tmp_path, 3) as cluster:
        nodes = list(cluster.nodes.values())
        start(*nodes)
        settled(*nodes)
        with started(KazooClient(nodes[1].server)) as client:
            client.create("/kept", b"yes")
        cluster.kill_all()
        old = [node.data.rename(node.directory / "old") for node in nodes]
        first = cluster.nodes[seat]
        member = "--to", str(first.data), "--id", "1", "--cluster", f"1={address(first)}"
        done = run_quorate("cluster", "recover", str(old[1]), *member, "--force", "--yes")
        assert done.returncode == 0, done.stderr
        start(*nodes)
        ids = settled(*nodes)
        assert ids[seat - 1] == 1
        cluster.kill_all()
        start(*nodes)
        assert settled(*nodes) == ids
        with started(KazooClient(nodes[2].server)) as client:
            assert client.get("/kept")[0] == b"yes"
