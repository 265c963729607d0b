"""``client.snapshot()`` while ``quorate groups`` adds and removes a group."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from support.groups import Groups
from support.harness import PATIENCE, SteadyCluster, run_quorate, wait_until

pytestmark = pytest.mark.process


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
