"""``data_max`` and ``feature_level_max`` on real nodes."""

import asyncio
import shutil
import signal
from itertools import count
from pathlib import Path

import pytest

import quorate
from quorate.replication.log_state import LEVEL_MAX
from support.harness import PATIENCE, SteadyCluster, wait_until
from support.local_cluster import logged_server

pytestmark = pytest.mark.process
MIB = 1 << 20


def wait_status(cluster: SteadyCluster, key: str, value: object) -> None:
    def agree() -> bool:
        return all((node.status() or {}).get(key) == value for node in cluster.nodes.values())

    wait_until(agree, PATIENCE, f"{key} is {value} on every node")


@pytest.mark.skipif(not shutil.which("prlimit"), reason="needs prlimit (util-linux)")
def test_a_node_with_little_memory_is_not_filled_by_a_client_of_another(tmp_path: Path) -> None:
    """With default settings it survives the filling, rewrites with snapshots, and a restart."""
    with SteadyCluster(tmp_path) as cluster:
        small = cluster.nodes[3]
        small.program = ["prlimit", f"--data={512 * MIB}", *small.program]
        cluster.start()
        wait_status(cluster, "data_max_bytes", 85 * MIB)
        with quorate.connect_sync(cluster.nodes[1].server) as client:
            with pytest.raises(quorate.QuotaExceeded, match="data_max"):
                for number in count():
                    client.create(f"/{number}", bytes(500_000))
                    assert number < 200
            for each in range(number):
                client.set(f"/{each}", b"x" * 500_000)
            with client.lock("/locks/at-the-cap"):
                cluster.nodes[1].wait_logged("data_max of node 3")
            assert small.status()["snapshots_saved"] + small.status()["snapshots_installed"]
            assert small.terminate() == 0
            with pytest.raises(quorate.QuotaExceeded):
                client.create("/more", bytes(500_000))
            cluster.start()
            assert f"\nquorate_data_max_bytes {85 * MIB}\n" in small.page("/metrics")[1]
            client.delete("/0")
            client.create("/more", bytes(500_000))


def test_both_limits_are_reloaded(tmp_path: Path) -> None:
    """The level stays low until SIGHUP lifts the hold; holding it again refuses nothing."""
    file = tmp_path / "limits.toml"
    file.write_text('feature_level_max = 1\ndata_max = "2MiB"\n')
    with SteadyCluster(tmp_path) as cluster:
        held = cluster.nodes[2]
        held.options = ["--config", str(file)]
        cluster.start()
        wait_status(cluster, "data_max_bytes", 2 * MIB)
        wait_status(cluster, "feature_level", 1)
        assert cluster.leader().status()["feature_level_held_by_setting"] == [2]
        assert held.status()["feature_level_max"] == 1
        file.write_text('data_max = "3MiB"\n')
        held.send(signal.SIGHUP)
        wait_status(cluster, "data_max_bytes", 3 * MIB)
        wait_status(cluster, "feature_level", LEVEL_MAX)
        file.write_text("feature_level_max = 0\n")
        assert held.terminate() == 0
        cluster.start()
        wait_status(cluster, "feature_level", LEVEL_MAX)


def test_a_pipeline_of_refusals_gets_through_below_level_2(tmp_path: Path) -> None:
    """Each refusal costs the connection there, so the client must come back without backing off."""

    async def write(hosts: str) -> None:
        async with quorate.connect(hosts) as client:
            await client.create("/x", b"")
            await client.create("/junk", bytes(MIB - 20_000))
            values = [b"%d" % n if n % 2 else bytes(30_000) for n in range(80)]
            writes = [client.set("/x", value) for value in values]
            outcomes = await asyncio.gather(*writes, return_exceptions=True)
            assert [type(each) for each in outcomes] == [quorate.QuotaExceeded, quorate.Stat] * 40
            assert (await client.get("/x")).data == b"79"

    with logged_server(tmp_path, data_max="1MiB", feature_level_max=1) as server:
        asyncio.run(write(server.hosts))
