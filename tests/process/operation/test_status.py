"""``quorate status`` and ``cluster wait`` on real nodes, in the cases that confuse people."""

import json
from pathlib import Path

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import PATIENCE, Cluster, run_quorate, wait_until
from support.ports import HOST

pytestmark = pytest.mark.process


def eventually_prints(expected: str, code: int, *arguments: str, **environ: str) -> str:
    """Run a command until it prints this and exits so; a busy node may miss one question."""

    def output() -> str:
        done = run_quorate(*arguments, **environ)
        print(done.returncode, text := done.stdout + done.stderr)
        return text if done.returncode == code and expected in text else ""

    return str(wait_until(output, PATIENCE, f"{arguments} says {expected!r} and exits with {code}"))


def admin_of(cluster: Cluster) -> tuple[str, str]:
    return "--admin", ",".join(f"{HOST}:{node.admin_port}" for node in cluster.nodes.values())


def test_pl_12_status_says_who_leads_and_what_can_still_fail(tmp_path: Path) -> None:
    """PL-12: three nodes tolerate one failure, two none, and one alone has no quorum."""
    with Cluster(tmp_path) as cluster:
        cluster.start()
        status = ("status", "--servers", cluster.servers)
        table = eventually_prints(
            "leads 3 voters; tolerates 1 more failure", 0, *status, "--strict"
        )
        assert table.count("follower") == 2
        dead = cluster.followers()[0]
        dead.kill()
        verdict = "leads 3 voters; tolerates no more failure"
        eventually_prints(verdict, 4, *status, "--strict")
        eventually_prints(verdict, 0, "cluster", "status", *admin_of(cluster))
        text = eventually_prints(
            '"failures_tolerated": 0', 0, "status", "--json", QUORATE_SERVERS=cluster.servers
        )
        page = json.loads(text)
        states = {server["server"]: server["state"] for server in page["servers"]}
        assert page["quorum"] is True
        assert (states[page["leader"]], states[dead.server]) == ("leader", "no answer")
        cluster.leader().kill()
        assert "tolerates" not in eventually_prints("no answer", 1, *status)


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
        status = ("status", "--servers", node.server)
        eventually_prints(f"{node.server}: it speaks TLS: give --tls-ca", 1, *status)
        eventually_prints("tolerates", 0, *status, *ca)
        assert node.terminate() == 0
        node.options = []
        cluster.start()
        eventually_prints("it does not speak TLS: leave --tls-ca out", 1, *status, *ca)


def test_a_restart_with_settings_that_differ_and_a_full_disk(tmp_path: Path) -> None:
    """The wait ends when the node is back; then a node without space costs the last tolerance."""
    with Cluster(tmp_path) as cluster:
        cluster.start()
        follower, admin = cluster.followers()[0], admin_of(cluster)
        assert follower.terminate() == 0
        absent = f"node {follower.node_id}: no answer"
        eventually_prints(absent, 1, "cluster", "wait", "--timeout", "1s", *admin)
        follower.options = ["--heartbeat", "50ms"]
        follower.start()
        done = cluster.quorate("wait", "--timeout", f"{PATIENCE:.0f}s", seconds=2 * PATIENCE)
        assert (done.returncode, done.stderr) == (0, "")
        assert "tolerates 1 more failure" in done.stdout
        eventually_prints(f"50ms on node {follower.node_id}", 0, "cluster", "status", *admin)
        assert follower.terminate() == 0
        follower.options = ["--disk-reserve", "1000000GiB"]  # more than there is
        follower.start()
        full, none = f"node {follower.node_id} has a full disk", "tolerates no more failure"
        eventually_prints(full, 4, "status", "--strict", "--servers", cluster.servers)
        eventually_prints(none, 4, "cluster", "status", "--strict", *admin)
        eventually_prints(none, 0, "cluster", "status", *admin)
        for node in cluster.nodes.values():
            eventually_prints(full, 4, "status", "--strict", "--servers", node.server)
