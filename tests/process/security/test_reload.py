"""SIGHUP on real nodes: they read their files again and serve on, whatever is in the files."""

import re
import signal
import time
from pathlib import Path

import pytest

from faults.workloads.steady import steady_writes
from quorate.cli.certs.dev_authority import DevAuthority
from support.harness import PATIENCE, Cluster, Node, wait_until
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process
SIGNALS = 10


def send_and_see(node: Node, message: str) -> None:
    """SIGHUP, and one more line with this message."""
    before = node.log.count(message)
    node.send(signal.SIGHUP)
    wait_until(lambda: node.log.count(message) > before, PATIENCE, message)


@pytest.mark.parametrize("with_tls", [False, True])
def test_ten_signals_in_a_row_cost_no_write(with_tls: bool, tmp_path: Path) -> None:
    """One after the other and all at once; the node lives, and its client notices nothing."""
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        if with_tls:
            authority = DevAuthority(tmp_path / "certs")
            authority.node(1)
            own = authority.pair("node-1")
            node.options = ["--tls-ca", str(authority.own.cert), "--tls-cert", str(own.cert)]
            node.options += ["--tls-key", str(own.key)]
            node.options += ["--client-tls-listen", f"{HOST}:{free_ports(1)[0]}"]
        cluster.start()
        with steady_writes(node.server) as writer:
            send_and_see(node, "settings reloaded")
            for _ in range(SIGNALS):
                node.send(signal.SIGHUP)
                time.sleep(0.02)
            for _ in range(SIGNALS):
                node.send(signal.SIGHUP)
            writer.wait_answers(50)
        assert writer.errors == []
        node.send(signal.SIGHUP)
        assert node.terminate() == 0, "also while it stops"
        assert ("certificates loaded" in node.log) == with_tls


def test_a_signal_during_the_start_does_not_end_a_node(tmp_path: Path) -> None:
    """It has no handler yet, and the system would end it."""
    with Cluster(tmp_path, size=1) as cluster:
        node = cluster.nodes[1]
        node.start()
        assert node.process is not None
        status = Path(f"/proc/{node.process.pid}/status")

        def is_ignored() -> bool:
            """Or handled already, if this process was too slow to see it ignored."""
            masks = re.findall(r"Sig(?:Ign|Cgt):\s+(\w+)", status.read_text())
            return any(int(mask, 16) >> (signal.SIGHUP - 1) & 1 for mask in masks)

        wait_until(is_ignored, PATIENCE, "SIGHUP is ignored")
        while not node.is_serving():
            node.send(signal.SIGHUP)
            time.sleep(0.01)
        assert node.terminate() == 0


def test_level_and_users_come_from_the_files_as_they_are_now(tmp_path: Path) -> None:
    """A new level counts at once; a broken file is named and changes nothing."""
    file = tmp_path / "quorate.toml"
    file.write_text('log_level = "info"\n')
    with Cluster(tmp_path, size=1, options=["--config", str(file)]) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        file.write_text('log_level = "debug"\nsnapshot_every = "1MiB"\n')
        send_and_see(node, "log_level debug; a restart is needed for snapshot_every 1MiB")
        node.word("ruok")
        wait_until(lambda: " DEBUG " in node.log, PATIENCE, "lines of the new level")
        file.write_text("log_level = \n")
        send_and_see(node, f"settings file {file} is not TOML")
        assert node.is_serving()
