"""Real nodes say, at any one address, why they tolerate less or have no quorum."""

import signal
from pathlib import Path

import pytest

from process.operation.test_status import eventually_prints
from process.security.test_tls import tls_options
from quorate.cli.certs.dev_authority import DevAuthority
from support.certificates import stranger
from support.harness import PATIENCE, Cluster, Node, SteadyCluster, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


def both_commands_print(node: Node, message: str, code: int) -> None:
    eventually_prints(message, code, "status", "--strict", "--servers", node.server)
    admin = f"{HOST}:{node.admin_port}"
    eventually_prints(message, code, "cluster", "status", "--strict", "--admin", admin)


def exports(node: Node, line: str) -> None:
    wait_until(lambda: f"\n{line}\n" in (node.page("/metrics") or (0, ""))[1], PATIENCE, line)


def test_without_a_quorum_the_survivor_names_the_others(tmp_path: Path) -> None:
    """With their peer addresses."""
    with Cluster(tmp_path) as cluster:
        cluster.start()
        cluster.nodes[2].kill()
        cluster.nodes[3].kill()
        message = f"node 1 has no link to node 3 at {HOST}:{cluster.nodes[3].peer_port}"
        both_commands_print(cluster.nodes[1], message, 1)


def test_a_change_of_authority_that_one_node_missed(tmp_path: Path) -> None:
    """While the old link lives it is a warning; once it is gone, no failure is tolerated."""
    old, new = DevAuthority(tmp_path / "certs"), stranger(tmp_path)
    both = old.own.cert.read_bytes() + new.own.cert.read_bytes()
    with SteadyCluster(tmp_path, election_seconds=2) as cluster:
        for node in cluster.nodes.values():
            trusted = tmp_path / f"ca-{node.node_id}.pem"
            trusted.write_bytes(both)
            node.options = [*tls_options(old, node.node_id), "--tls-ca", str(trusted)]
        cluster.start()
        leader, (renewed, forgotten) = cluster.leader(), cluster.followers()
        trusted = tmp_path / f"ca-{forgotten.node_id}.pem"
        trusted.write_bytes(old.own.cert.read_bytes())
        forgotten.send(signal.SIGHUP)
        forgotten.wait_logged("certificates loaded")
        pair, fresh = old.pair(f"node-{renewed.node_id}"), new.node(renewed.node_id)
        fresh.cert.replace(pair.cert)
        fresh.key.replace(pair.key)
        renewed.send(signal.SIGHUP)
        whose = f"the certificate of node {renewed.node_id}"
        both_commands_print(leader, "will not come back after a restart", 0)
        both_commands_print(forgotten, whose, 0)

        assert renewed.terminate() == 0
        renewed.start()
        reason = f"the authority that signed {whose} is not trusted by node {forgotten.node_id}"
        for node in cluster.nodes.values():
            exports(node, 'quorate_weaknesses{kind="link"} 1')
            exports(node, "quorate_failures_tolerated 0")
        both_commands_print(renewed, reason, 4)
        admin = ("--admin", f"{HOST}:{forgotten.admin_port}")
        eventually_prints(reason, 1, "cluster", "wait", "--timeout", "1s", *admin)

        trusted.write_bytes(both)
        forgotten.send(signal.SIGHUP)
        both_commands_print(forgotten, "tolerates 1 more failure", 0)
        exports(leader, "quorate_links_outliving_certificates 0")


def test_a_certificate_that_expires_under_its_links(tmp_path: Path) -> None:
    """Until it is renewed, a follower says whose it is, though it can forward no request."""
    authority = DevAuthority(tmp_path / "certs")
    with SteadyCluster(tmp_path) as cluster:
        for node in cluster.nodes.values():
            node.options = tls_options(authority, node.node_id)
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        authority.node(leader.node_id, days=12 / 86_400)
        leader.send(signal.SIGHUP)
        both_commands_print(follower, f"the certificate of node {leader.node_id} has expired", 0)
        authority.node(leader.node_id)
        leader.send(signal.SIGHUP)
        exports(follower, "quorate_links_outliving_certificates 0")
