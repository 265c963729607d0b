"""Real nodes after a restore or a recovery: the wait for old leases, and what commands say."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kazoo.client import KazooClient

import quorate
from support.harness import HOST, Cluster, SteadyCluster, run_quorate, wait_until

pytestmark = pytest.mark.process


def test_a_restored_node_grants_no_lock_while_an_old_holder_is_sure(tmp_path: Path) -> None:
    """The status says so, kazoo's lock is only late, and ``--once-per`` does not repeat a run."""
    backup, options = str(tmp_path / "backup"), ("--session-timeout-max", "15s")
    with Cluster(tmp_path / "old", size=1, options=options) as old:
        old.start()
        client = quorate.connect_sync(old.servers, session_timeout_ms=15_000, hangup_timeout_ms=0)
        client.open()
        admin = f"{HOST}:{old.nodes[1].admin_port}"
        assert run_quorate("snapshot", "save", backup, "--admin", admin).returncode == 0
        once = "lock", "--once-per", "1h", "--servers"
        assert run_quorate(*once, old.servers, "/job", "--", "echo", "ran").stdout == "ran\n"
        hold = client.lock("/lock").acquire()
        old.kill_all()
    with Cluster(tmp_path / "new", size=1, options=options) as new:
        member = "--data", str(new.nodes[1].data), "--id", "1", "--cluster", new.members
        assert "grants no lock" in run_quorate("snapshot", "restore", backup, *member).stdout
        began = time.monotonic()
        (node := new.nodes[1]).start()
        wait_until(
            lambda: "old caches" in (node.status() or {}).get("why_not_serving", ""), 8, "it waits"
        )
        admin = f"{HOST}:{node.admin_port}"
        for asked in (
            ("status", "--servers", new.servers),
            ("cluster", "status", "--admin", admin),
        ):
            done = run_quorate(*asked)
            assert (done.returncode, "waits up to 8 s" in done.stdout) == (1, True), done.stdout
        new.wait_serving()
        assert time.monotonic() - began >= 8
        kazoo = KazooClient(new.servers, timeout=4)
        kazoo.start()
        session = kazoo.client_id
        kazoo.create("/plain")
        assert "grants no lock" in run_quorate("status", "--servers", new.servers).stdout
        with quorate.connect_sync(new.servers) as own, ThreadPoolExecutor(1) as pool:
            own.create("/free")
            assert own.lock("/free").try_acquire() is None
            granted = pool.submit(lambda: own.lock("/free").acquire() and time.monotonic())
            assert kazoo.Lock("/lock").acquire()
            assert granted.result() - began >= 15
        assert (hold.is_sure, kazoo.client_id) == (False, session)
        assert time.monotonic() - began >= 15
        kazoo.stop()
        kazoo.close()
        assert "grants no lock" not in run_quorate("status", "--servers", new.servers).stdout
        again = run_quorate(*once, new.servers, "/job", "--", "echo", "ran")
        assert (again.returncode, again.stdout) == (0, "")
        assert "was restored in this period" in again.stderr
    client.close()


def test_recover_refuses_while_the_old_cluster_has_a_leader(tmp_path: Path) -> None:
    """Then no majority is lost, and a second cluster would grant the same locks."""
    with SteadyCluster(tmp_path / "old") as old:
        old.start()
        with quorate.connect_sync(old.servers) as client:
            client.create("/kept")
        old.wait_quiet_log()
        survivor = old.followers()[0]
        survivor.kill()
        target = tmp_path / "new"
        recover = "cluster", "recover", str(survivor.data), "--to", str(target), "--force", "--yes"
        member = "--id", "1", "--cluster", f"1={HOST}:1"
        refused = run_quorate(*recover, *member)
        assert (refused.returncode, target.exists()) == (2, False)
        assert "still has a leader" in refused.stderr
        old.kill_all()
        assert run_quorate(*recover, *member).returncode == 0
