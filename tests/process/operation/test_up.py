"""``quorate up``: what a newcomer runs first."""

import contextlib
import os
import re
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate import connect_sync
from support.harness import environment, is_alive, quorate_command, run_quorate, wait_until
from support.kazoo_client import client
from support.ports import HOST, free_base_port, free_ports

pytestmark = pytest.mark.process
SECONDS = 45.0


class Up:
    """A running ``quorate up`` and what it has printed."""

    def __init__(
        self,
        directory: Path,
        base_port: int,
        *flags: str,
        prefix: list[str] | None = None,
        **environ: str,
    ) -> None:
        arguments = ("up", "--dir", str(directory), "--base-port", str(base_port), *flags)
        self.process = subprocess.Popen(
            [*(prefix or []), *quorate_command(*arguments)],
            env=environment() | environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.append(line.rstrip())

    def wait_for(self, text: str) -> str:
        """The first line with this text."""
        try:
            return wait_until(lambda: next((x for x in self.lines if text in x), ""), SECONDS, text)
        except TimeoutError as error:
            error.add_note("\n".join(["it has printed:", *self.lines]))
            raise

    def node_pids(self) -> list[int]:
        return [int(found) for found in re.findall(r"\(pid (\d+)\)", "\n".join(self.lines))]

    def end(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait(SECONDS)
        self._reader.join(SECONDS)
        assert self.process.stdout is not None
        self.process.stdout.close()


@contextlib.contextmanager
def running(directory: Path, base_port: int, *flags: str, **environ: str) -> Iterator[Up]:
    up = Up(directory, base_port, *flags, **environ)
    try:
        yield up
    finally:
        up.end()


@pytest.mark.short
def test_up_serves_starts_again_and_leaves_nothing(tmp_path: Path) -> None:
    """Ready is printed once all serve; data survives; SIGTERM exits 0 and no process is left.

    Nobody waits for an election timeout at a start: here that would take a minute.
    """
    patient = {"QUORATE_ELECTION_TIMEOUT": "60s", "QUORATE_TICK": "120s"}
    base = free_base_port()
    servers = f"{HOST}:{base},{HOST}:{base + 1},{HOST}:{base + 2}"
    with running(tmp_path, base, **patient) as up:
        assert up.wait_for("ready:") == f"ready: {servers}"
        assert re.search(r"node \d leads \(epoch \d+\)", "\n".join(up.lines))
        with client(servers) as kazoo:
            kazoo.create("/kept", b"data")
        up.process.terminate()
        assert up.process.wait(SECONDS) == 0
        wait_until(lambda: up.lines[-1] == "stopped", SECONDS, "the last line")
        pids = up.node_pids()
        assert len(pids) == 3
        assert not any(is_alive(pid) for pid in pids)
    with running(tmp_path, base, **patient) as up:
        up.wait_for("ready:")
        with client(servers) as kazoo:
            assert kazoo.get("/kept")[0] == b"data"
        up.process.send_signal(signal.SIGINT)
        assert up.process.wait(SECONDS) == 0


def test_closing_the_terminal_ends_up_unless_nohup_started_it(tmp_path: Path) -> None:
    """Both get SIGHUP then; a node that gets it reads its files again."""
    base = free_base_port()
    up = Up(tmp_path, base, prefix=["nohup"])
    try:
        up.wait_for("ready:")
        os.kill(up.node_pids()[0], signal.SIGHUP)
        logs = [tmp_path / f"node-{number}" / "log" for number in (1, 2, 3)]
        wait_until(
            lambda: any("settings reloaded" in log.read_text() for log in logs), SECONDS, "it reads"
        )
        up.process.send_signal(signal.SIGHUP)
        os.kill(up.node_pids()[1], signal.SIGKILL)
        up.wait_for("died")  # it still looks after its nodes
        assert "stopping" not in up.lines
        up.process.send_signal(signal.SIGINT)
        assert up.process.wait(SECONDS) == 0
    finally:
        up.end()
    with running(tmp_path, base) as again:
        again.wait_for("ready:")
        again.process.send_signal(signal.SIGHUP)
        assert again.process.wait(SECONDS) == 0
        wait_until(lambda: again.lines[-1] == "stopped", SECONDS, "the last line")


def test_nodes_do_not_outlive_up(tmp_path: Path) -> None:
    """Even after kill -9 of ``up`` its nodes stop by themselves."""
    with running(tmp_path, free_base_port()) as up:
        up.wait_for("ready:")
        pids = up.node_pids()
        assert all(is_alive(pid) for pid in pids)
        up.process.kill()
        wait_until(lambda: not any(is_alive(pid) for pid in pids), SECONDS, "all nodes stopped")


def test_up_says_when_a_node_dies_and_shows_the_end_of_its_log(tmp_path: Path) -> None:
    """A dead node is reported with the cause and the end of its log, and not restarted."""
    with running(tmp_path, free_base_port()) as up:
        up.wait_for("ready:")
        victim = up.node_pids()[0]
        os.kill(victim, signal.SIGKILL)  # started by the command that this test started
        assert "killed by SIGKILL" in up.wait_for("died")
        up.wait_for("linked to node")
        up.process.terminate()
        assert up.process.wait(SECONDS) == 0


def test_up_refuses_a_port_that_is_taken(tmp_path: Path) -> None:
    """The port, the node and the way out are named, and nothing is started."""
    base = free_base_port()
    with running(tmp_path / "first", base) as up:
        up.wait_for("ready:")
        second = run_quorate("up", "--dir", str(tmp_path / "second"), "--base-port", str(base))
        assert second.returncode == 2
        assert f"port {base} (node 1, clients) cannot be used" in second.stderr
        assert "--base-port" in second.stderr
        assert not (tmp_path / "second").exists()
        up.process.terminate()
        assert up.process.wait(SECONDS) == 0


def test_up_starts_groups_and_continues_with_their_data(tmp_path: Path) -> None:
    """The secret is made once and kept private; any group's port serves the whole namespace."""
    base, secrets = free_base_port(2), set()
    for is_new in (True, False):
        with running(tmp_path, base, QUORATE_GROUPS="2", QUORATE_NODES="1") as up:
            assert up.wait_for("ready:") == f"ready: {HOST}:{base}"
            assert (tmp_path / "groups-secret").stat().st_mode & 0o777 == 0o600
            secrets.add((tmp_path / "groups-secret").read_text())
            words = ("create", "/kept", "yes") if is_new else ("get", "/kept")
            done = run_quorate("shell", *words, QUORATE_SERVERS=f"{HOST}:{base + 10}")
            assert done.stdout.strip() == ("/kept" if is_new else "yes")
            up.process.terminate()
            assert up.process.wait(SECONDS) == 0
    assert len(secrets) == 1


def test_machines_start_again_on_their_directory(tmp_path: Path) -> None:
    """The data is kept; a start without machines is refused."""
    port = free_ports(300)[0]
    for count in (1, 2):
        with running(tmp_path, port, "--nodes", "1", "--machines", "1") as up:
            with connect_sync(up.wait_for("ready: ").rpartition(" ")[2]) as connected:
                connected.create(f"/run-{count}")
                assert connected.exists("/run-1")
            up.process.terminate()
            assert up.process.wait(SECONDS) == 0
    again = ("up", "--dir", str(tmp_path), "--base-port", str(port), "--nodes", "1")
    assert "holds machines" in run_quorate(*again).stderr
