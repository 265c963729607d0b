"""``data_max`` on real nodes."""

import shutil
import signal
from itertools import count
from pathlib import Path

import pytest

import quorate
from support.harness import PATIENCE, SteadyCluster, wait_until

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


def test_the_cap_is_reloaded(tmp_path: Path) -> None:
    """After SIGHUP at one member, all follow its new value."""
    file = tmp_path / "limits.toml"
    file.write_text('data_max = "2MiB"\n')
    with SteadyCluster(tmp_path) as cluster:
        capped = cluster.nodes[2]
        capped.options = ["--config", str(file)]
        cluster.start()
        wait_status(cluster, "data_max_bytes", 2 * MIB)
        file.write_text('data_max = "3MiB"\n')
        capped.send(signal.SIGHUP)
        wait_status(cluster, "data_max_bytes", 3 * MIB)
