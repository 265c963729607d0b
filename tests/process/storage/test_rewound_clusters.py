"""A running cluster is rewound, and the result is restored."""

import pytest

from quorate import connect_sync
from support.harness import HOST, PATIENCE, Cluster, SteadyCluster, run_quorate, wait_until
from support.rewinds import answer, invoke

pytestmark = pytest.mark.process


def test_a_restored_rewind_repeats_no_fence_and_no_session(tmp_path):
    """That also holds for a cluster that was itself restored, whose log no older backup joins."""
    used = 0
    for turn in range(3):
        earlier, backup = tmp_path / f"{turn - 1}.q", tmp_path / f"{turn}.q"
        with Cluster(tmp_path / str(turn), 1) as cluster:
            node = cluster.nodes[1]
            if turn:
                member = ("--data", node.data, "--id", 1, "--cluster", f"1={HOST}:{node.peer_port}")
                invoke("snapshot", "restore", earlier, *member, "--skip-wait")
            cluster.start()
            with connect_sync(cluster.servers) as client:
                assert client.session.id > used
                if turn:
                    assert client.get("/config").data == b"good"
                else:
                    client.create("/config", b"good")
                client.delete("/config")
                with client.lock("/lock") as hold:
                    assert hold.fence > used
                used = node.status()["zxid"]
            until = answer("log", "find", node.data, "/config")["changes"][-1]["until"]
            point = ("--log", str(node.data), "--until", str(until), "--to", str(backup))
            if turn:
                done = run_quorate("snapshot", "rewind", str(earlier), *point)
                assert (done.returncode, "begins a new cluster" in done.stderr) == (2, True)
            made = answer("snapshot", "rewind", *point)
            assert (made["zxid"] < used, made["freshness"]) == (True, "fresh")


def test_a_witness_has_nothing_to_rewind(tmp_path):
    """The error advises another node."""
    with SteadyCluster(tmp_path, 2) as cluster:
        cluster.start()
        witness = cluster.newcomer(3, ["--join-as", "witness"])
        witness.start()
        witness.wait_logged("is a witness now")
        wait_until(
            lambda: "holds no data" in run_quorate("log", "find", str(witness.data), "/").stderr,
            PATIENCE,
            "the witness has entries",
        )
