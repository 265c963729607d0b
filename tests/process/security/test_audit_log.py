"""Real nodes say who changed members, ACLs and data, also across a crash."""

import json

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl, make_digest_acl_credential

import quorate
from quorate.objects.shipped import Counter
from support.harness import PATIENCE, SteadyCluster, started, wait_until

pytestmark = pytest.mark.process


def lines_of(node, *operations):
    text = (node.data.parent / "audit").read_text()
    lines = [json.loads(line) for line in text.split("\n")[:-1]]
    return [line for line in lines if line["operation"] in operations]


def test_every_node_names_who_changed_what_once(tmp_path):
    """A node that was down, and one that replays its log, have the same lines as the others."""
    root = make_digest_acl_credential("super", "pw")
    options = ["--audit-data", "on", "--super-digest", root]
    options += ["--objects", "quorate.objects.shipped:Counter"]
    with SteadyCluster(tmp_path, options=options) as cluster:
        for node in cluster.nodes.values():
            node.data.parent.mkdir(exist_ok=True)
            node.options += ["--audit-log", str(node.data.parent / "audit")]
        cluster.start()
        leader, (first, second) = cluster.leader(), cluster.followers()
        with quorate.connect_sync(first.server) as early:
            early.object("/count", Counter).get()  # waits for the class, which needs every node
        second.kill()
        with started(KazooClient(first.server, auth_data=[("digest", "bob:secret")])) as bob:
            bob.create("/pay", b"classified")
            bob.set_acls("/pay", [make_digest_acl("bob", "secret", all=True)])
        with quorate.connect_sync(first.server) as stranger:
            stranger.object("/count", Counter).add(41)
            with pytest.raises(quorate.NoAuth):
                stranger.set("/pay", b"more")
        first.kill()
        first.start()
        second.start()
        cluster.wait_serving()

        def changes(node):
            found = lines_of(node, "create", "set_acl", "set_data", "call")
            return [line for line in found if not line["path"].startswith("/zookeeper")]

        wait_until(lambda: len(changes(second)) == 3, PATIENCE, "the lines of the late node")
        _, acl, call = changes(second)
        assert (acl["by"], acl["acl"]) == (["ip:127.0.0.1", "digest:bob"], ["digest:bob:x:cdrwa"])
        assert (acl["node"], call["method"]) == (first.node_id, "Counter.add")

        if cluster.leader() is not leader:  # two nodes that start at once cause an election
            assert cluster.quorate("transfer", str(leader.node_id)).returncode == 0
        assert cluster.quorate("prefer", str(leader.node_id), "5").returncode == 0
        with started(KazooClient(first.server, auth_data=[("digest", "super:pw")])) as admin:
            admin.reconfig(joining=None, leaving=str(second.node_id), new_members=None)
        assert first.terminate() == leader.terminate() == 0
        assert changes(first) == changes(leader) == changes(second)
        change, reconfigure = lines_of(leader, "change", "reconfigure")
        assert "127.0.0.1" in change["by"][0]
        assert "digest:super" in reconfigure["by"][0]
        assert reconfigure["request"] == {"leaving": str(second.node_id)}
        assert "digest:super" in leader.log
        assert "classified" not in (leader.data.parent / "audit").read_text()
