"""``quorate status`` and ``cluster wait`` on real nodes, in the cases that confuse people."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.cli.dev_authority import DevAuthority
from support.harness import Cluster, run_quorate, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


def test_why_nobody_answers(tmp_path: Path) -> None:
    """TLS on one side only is named, whichever side it is."""
    authority = DevAuthority(tmp_path / "certs")
    authority.node(1)
    own = authority.pair("node-1")
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        ca = ["--tls-ca", str(authority.own.cert)]
        door = ["--listen", "none", "--client-tls", "on", "--client-tls-listen", node.server]
        pair = ["--tls-cert", str(own.cert), "--tls-key", str(own.key)]
        node.options = [*ca, *pair, *door, "--peer-tls", "off"]
        cluster.start()
        plain = run_quorate("status", "--servers", node.server)
        assert plain.returncode == 1
        assert f"{node.server}: it speaks TLS: give --tls-ca" in plain.stdout
        assert run_quorate("status", "--servers", node.server, *ca).returncode == 0
        assert node.terminate() == 0
        node.options = []
        cluster.start()
        secured = run_quorate("status", "--servers", node.server, *ca)
        assert "it does not speak TLS: leave --tls-ca out" in secured.stdout


def test_a_restart_with_settings_that_differ_and_a_full_disk(tmp_path: Path) -> None:
    """The wait ends when the node is back; then a node without space costs the last tolerance."""
    with Cluster(tmp_path) as cluster:
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        assert follower.terminate() == 0
        early = cluster.quorate("wait", "--timeout", "1s")
        assert early.returncode == 1
        assert f"node {follower.node_id}: no answer" in early.stderr
        follower.options = ["--heartbeat", "50ms"]
        follower.start()
        done = cluster.quorate("wait", "--timeout", "30s")
        assert (done.returncode, done.stderr) == (0, "")
        assert "tolerates 1 more failure" in done.stdout
        shown = cluster.quorate("status").stdout
        assert f"50ms on node {follower.node_id}" in shown
        assert follower.terminate() == 0
        follower.options = ["--disk-reserve", "1000000GiB"]  # more than there is
        follower.start()

        def is_noticed() -> bool:
            found = run_quorate("status", "--strict", "--servers", cluster.servers)
            return (
                found.returncode == 4 and f"the disk of {follower.server} is full" in found.stdout
            )

        wait_until(is_noticed, 30, "the full disk is a failure")
        assert cluster.quorate("status", "--strict").returncode == 4
        assert cluster.quorate("status").returncode == 0
        other = f"{HOST}:{leader.client_port}"
        assert run_quorate("status", "--servers", other).returncode == 0
