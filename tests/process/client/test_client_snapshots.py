"""``client.snapshot()`` where only groups have something to show."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster, run_quorate, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def groups(clusters):
    return clusters["three_groups"].groups


def test_max_age_accepts_an_older_cut_also_of_another_client(groups):
    """Without it the same client gets a new one."""
    with (
        quorate.connect_sync(groups.servers) as one,
        quorate.connect_sync(groups[3].servers) as two,
    ):
        one.create("/aged", b"0")

        def is_shared():
            with one.snapshot() as first:
                old = first.get("/aged")
            one.set("/aged", b"")
            with quorate.connect_sync(groups.servers) as new, new.snapshot(max_age_ms=5_000) as it:
                return it.get("/aged") == old

        wait_until(is_shared, PATIENCE, "a new client shares the last cut")
        with two.snapshot() as fresh:
            assert fresh.get("/aged") == one.get("/aged")


def test_a_timeout_names_the_group_that_does_not_answer(groups):
    """Snapshots work again when it is back."""
    (node,) = groups[3].nodes.values()
    with quorate.connect_sync(groups.servers) as client:
        with client.snapshot():
            pass
        node.send(signal.SIGSTOP)
        try:
            with (
                pytest.raises(quorate.TimedOutBefore, match=r"snapshot: .*group 3"),
                client.snapshot(timeout_ms=3_000),
            ):
                pass
        finally:
            node.send(signal.SIGCONT)
        with client.snapshot() as then:
            assert then.exists("/")


def test_a_snapshot_needs_no_permission_to_write_and_passes_no_acl(tmp_path):
    """An anonymous client takes one of a tree that it may not change."""
    with Groups(tmp_path, 2) as groups:
        groups.start()
        with quorate.connect_sync(groups.servers) as owner:
            owner.authenticate("digest", "ann:secret")
            owner.create("/secret", acl=quorate.CREATOR_ACL)
            owner.set_acl("/", quorate.READ_ACL)
        with quorate.connect_sync(groups.servers) as client, client.snapshot() as then:
            assert "secret" in then.children("/")
            with pytest.raises(quorate.NoAuth):
                then.get("/secret")


def test_snapshots_cover_a_group_that_joins_and_go_on_when_it_has_left(tmp_path):
    """One that is older than the group still reads the paths where they were."""
    with Groups(tmp_path) as groups:
        groups.start()
        secret = ["--groups-secret-file", str(groups.secret_file)]
        flags = ["--group", "3", "--groups", f"{groups[1].servers};{groups[2].servers}", *secret]

        def operate(*words):
            done = run_quorate("groups", *words, *secret, "--servers", groups.servers)
            assert done.returncode == 0, done.stderr

        with (
            SteadyCluster(tmp_path / "third", 1, flags) as third,
            quorate.connect_sync(groups.servers) as client,
        ):
            third.start()
            client.create("/far", b"1")
            with client.snapshot() as before, ThreadPoolExecutor(1) as pool:
                adding = pool.submit(operate, "add", third.servers)
                wait_until(lambda: before.get("/far") and adding.done(), PATIENCE, "it is added")
                adding.result()
                client.place("/far", group=3)
                client.set("/far", b"2")
                with client.snapshot() as after:
                    assert (before.get("/far").data, after.get("/far").data) == (b"1", b"2")
                    operate("remove", "3")
                    third.kill_all()
                    with pytest.raises(quorate.SnapshotLost):
                        after.get("/far", timeout_ms=5_000)
            with client.snapshot() as last:
                assert last.get("/far").data == b"2"
