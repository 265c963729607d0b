"""Membership and TLS together: a node joins with its certificate, and an operator uses his."""

from pathlib import Path

import pytest

from process.security.test_tls import tls_options
from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import PATIENCE, SteadyCluster, run_quorate, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


def test_a_node_joins_over_tls_and_the_operator_sees_it(tmp_path: Path) -> None:
    """Nodes ask each other over mutual TLS; the operator's commands speak it to the admin address.

    So the cluster can be backed up, too.
    """
    authority = DevAuthority(tmp_path / "certs")
    pair = authority.client()
    with SteadyCluster(tmp_path) as cluster:
        for node in cluster.nodes.values():
            node.options = [*tls_options(authority, node.node_id), "--admin-tls", "mutual"]
            node.start()
        admins = ",".join(f"{HOST}:{node.admin_port}" for node in cluster.nodes.values())
        how = ["--admin", admins, "--tls-ca", str(authority.own.cert)]
        how += ["--tls-cert", str(pair.cert), "--tls-key", str(pair.key)]
        wait_until(
            lambda: run_quorate("cluster", "members", *how).returncode == 0, PATIENCE, "the cluster"
        )
        refused = run_quorate("cluster", "members", "--admin", admins)
        assert refused.returncode != 0
        saved = run_quorate("snapshot", "save", str(tmp_path / "backup"), *how)
        assert saved.returncode == 0, saved.stderr
        new = cluster.newcomer(4, tls_options(authority, 4))
        new.start()

        def is_member() -> bool:
            shown = run_quorate("cluster", "members", "--json", *how)
            return shown.returncode == 0 and f"{HOST}:{new.peer_port}" in shown.stdout

        wait_until(is_member, PATIENCE, "node 4 is a member")
        wait_until(new.is_serving, PATIENCE, "node 4 serves")
