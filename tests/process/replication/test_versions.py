"""Nodes of different releases in one cluster, as far as one release can play several.

What a node says that it speaks is set by ``QUORATE_TEST_PEER_VERSIONS``, and the feature level that
it can apply by ``QUORATE_TEST_LEVEL``; see docs/operations/compatibility.md.
"""

from pathlib import Path

import pytest

from quorate.node.exit_codes import EXIT_DIRECTORY, EXIT_SETTINGS
from quorate.node.versions import LEVEL_VARIABLE, VARIABLE
from quorate.protocol.peer import PEER_PROTOCOL_VERSION, PEER_PROTOCOL_VERSION_MIN
from quorate.replication.log_state import LEVEL_MAX, LEVEL_MIN
from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process
NEWEST = PEER_PROTOCOL_VERSION
TOO_OLD = "the cluster feature level is 4, and the release of this node can apply 3 at most"


@pytest.mark.parametrize("oldest", range(PEER_PROTOCOL_VERSION_MIN, NEWEST + 1))
def test_a_node_of_the_oldest_version_serves_among_newer_ones(tmp_path: Path, oldest: int) -> None:
    """Links use what both speak; the older node leads, follows, dies and comes back like others."""
    with SteadyCluster(tmp_path) as cluster:
        older = cluster.nodes[3]
        older.environ = {VARIABLE: str(oldest)}
        for number in (1, 2):
            cluster.nodes[number].environ = {VARIABLE: f"{PEER_PROTOCOL_VERSION_MIN}-{NEWEST + 1}"}
        cluster.start()
        wait_until(
            lambda: (
                (cluster.nodes[1].status() or {}).get("peer_versions")
                == {"2": NEWEST + 1, "3": oldest}
            ),
            PATIENCE,
            "node 1 has agreed with both",
        )
        with client(cluster.servers) as kazoo:
            kazoo.create("/mixed", b"0")
            for round_ in range(3):
                cluster.leader().kill()
                kazoo.retry(kazoo.set, "/mixed", b"%d" % round_)
                cluster.start()
                kazoo.retry(kazoo.sync, "/mixed")
                assert kazoo.retry(kazoo.get, "/mixed")[0] == b"%d" % round_
        for node in cluster.nodes.values():
            with client(node.server) as own:
                own.sync("/mixed")
                assert own.get("/mixed")[0] == b"2"


def test_a_cluster_is_upgraded_node_by_node_and_back(tmp_path: Path) -> None:
    """Old, both, new; then back: at every moment a majority serves, and nothing is lost."""
    both = f"{NEWEST}-{NEWEST + 1}"
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        with client(cluster.servers) as kazoo:
            kazoo.create("/step", b"0")
            step = 0
            for versions in (both, str(NEWEST + 1), both, str(NEWEST)):
                for node in cluster.nodes.values():
                    assert node.terminate() == 0
                    node.environ = {VARIABLE: versions}
                    node.start()
                    wait_until(node.is_serving, PATIENCE, f"node {node.node_id} serves {versions}")
                    wait_until(
                        lambda n=node: len((n.status() or {}).get("linked", ())) == 2,
                        PATIENCE,
                        "links",
                    )
                    step += 1
                    kazoo.retry(kazoo.set, "/step", b"%d" % step)
            assert kazoo.retry(kazoo.get, "/step")[0] == b"12"


def test_a_node_without_a_common_version_is_refused_and_the_others_serve(tmp_path: Path) -> None:
    """Both versions and the way out are in the log; when it speaks a common one, it is taken."""
    with SteadyCluster(tmp_path) as cluster:
        strange = cluster.nodes[3]
        strange.environ = {VARIABLE: str(NEWEST + 1)}
        for node in cluster.nodes.values():
            node.start()
        for number in (1, 2):
            wait_until(cluster.nodes[number].is_serving, PATIENCE, f"node {number} serves")
        message = f"node 3 speaks version {NEWEST + 1} of the protocol between nodes, node "
        wait_until(lambda: message in strange.log, PATIENCE, "the reason in the log of the refused")
        assert f"to a release that speaks version {NEWEST + 1}" in strange.log
        wait_until(lambda: message in cluster.nodes[1].log, PATIENCE, "and of the one that refuses")
        assert not strange.is_serving()
        with client(cluster.nodes[1].server) as kazoo:
            kazoo.create("/served", b"")
        assert strange.terminate() == 0
        strange.environ = {}
        strange.start()
        wait_until(strange.is_serving, PATIENCE, "node 3 serves with a common version")


# ---- the feature level ---------------------------------------------------------------------------


def change_release(node: Node, level: int) -> None:
    """Stop a node, and start it as one that can apply this feature level at most."""
    if node.is_running:
        assert node.terminate() == 0
    node.environ = {LEVEL_VARIABLE: str(level)}
    node.start()


def level_of(node: Node) -> int:
    return int((node.status() or {"feature_level": -1})["feature_level"])


def test_a_node_of_an_older_release_refuses_its_directory(tmp_path: Path) -> None:
    """It names the release that it needs, and the others go on."""
    with SteadyCluster(tmp_path) as cluster:
        cluster.start()
        assert [level_of(node) for node in cluster.nodes.values()] == [LEVEL_MAX] * 3
        change_release(cluster.nodes[2], LEVEL_MAX - 1)
        assert cluster.nodes[2].wait() == EXIT_DIRECTORY
        assert TOO_OLD in cluster.nodes[2].log
        with client(cluster.servers) as kazoo:
            kazoo.retry(kazoo.ensure_path, "/without-it")
        change_release(cluster.nodes[2], LEVEL_MAX)
        cluster.wait_serving()


def test_a_node_of_an_older_release_cannot_join(tmp_path: Path) -> None:
    """It is told which release it needs, and its directory stays empty."""
    with SteadyCluster(tmp_path, 1) as cluster:
        cluster.start()
        old = cluster.newcomer(2)
        change_release(old, LEVEL_MIN - 1)
        assert old.wait() == EXIT_SETTINGS
        assert "node 1 refuses: the release of node 2 is older than 0.3.0" in old.log
        change_release(old, LEVEL_MAX)
        cluster.wait_member(old)
