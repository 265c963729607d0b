"""A real cluster, asked as tools for ZooKeeper ask."""

import json
import re
from pathlib import Path

import pytest

from support.harness import PATIENCE, Node, SteadyCluster, wait_until
from support.kazoo_client import client

pytestmark = pytest.mark.process

TELEGRAF = re.compile(r"^zk_(\w+)\s+([\w\.\-]+)")
"""How Telegraf reads ``mntr``; it reports nothing for a node with a line that does not match."""


def test_agents_find_the_leader_its_followers_and_their_figures(tmp_path: Path) -> None:
    """Words, HTTP commands and metrics of three nodes agree on who leads and what there is."""
    with SteadyCluster(tmp_path, options=["--four-letter-words", "*"]) as cluster:
        cluster.start()
        leader = cluster.leader()
        with client(cluster.followers()[0].server) as kazoo:
            kazoo.create("/mine", b"", ephemeral=True)
            kazoo.get("/mine", watch=lambda _: None)
            session = kazoo.client_id[0]
            cluster.wait_quiet_log()
            for node in cluster.nodes.values():
                check_node(node, leader, session)
            assert f"0x{session:x}\n\t/mine\n" in cluster.followers()[0].word("wchc")
        wait_until(lambda: monitor(leader)["synced_followers"] == "2", PATIENCE, "both are in sync")
        assert monitor(leader)["quorum_size"] == "3"
        assert 0 < len(leader.word("mntr")) < 4096  # all that collectd reads


def monitor(node: Node) -> dict[str, str]:
    """``mntr`` as Telegraf takes it apart."""
    for line in node.word("mntr").splitlines()[2:]:
        float(line.split()[1])  # Datadog and exporters expect numbers after version and state
    found = [TELEGRAF.match(line) for line in node.word("mntr").splitlines()]
    assert all(found)
    return {match[1]: match[2] for match in found if match}


def check_node(node: Node, leader: Node, session: int) -> None:
    """What one node says about itself, in every way that it can be asked."""
    mode = "leader" if node is leader else "follower"
    assert monitor(node)["server_state"] == mode
    assert f"Mode: {mode}\n" in node.word("srvr")
    assert node.word("conf").count(":participant\n") == 3
    assert f"0x{session:x}:\n\t/mine\n" in node.word("dump")
    code, body = node.page("/commands/leader") or (0, "{}")
    assert code == 200
    answer = json.loads(body)
    assert (answer["leader_id"], answer["error"]) == (leader.node_id, None)
    assert answer["is_leader"] == (node is leader)
    page = node.page("/metrics/zookeeper") or (0, "")
    assert "\nephemerals_count 1.0\n" in page[1]
