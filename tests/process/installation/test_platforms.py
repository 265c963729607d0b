"""macOS and Windows, imitated by removing what they lack (``support/systems/``)."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import support
from quorate.cli.main import cli
from quorate.testing import QuorateServer
from support.harness import PATIENCE, SOURCE, Cluster, environment, wait_until
from support.ports import HOST, free_base_port

pytestmark = [pytest.mark.process, pytest.mark.execs]
SYSTEMS = Path(support.__file__).parent / "systems"
NEEDS = "needs Linux or macOS; on Windows, run it in WSL or a container"

CLASSES = """
import quorate

class Jar:
    coins: int = 0

    @quorate.command
    def add(self) -> int:
        self.coins += 1
        return self.coins

def test_simulated(quorate_cluster):
    quorate_cluster.check(Jar, seeds=1, duration="1s")

def test_shrunk(quorate_cluster):
    quorate_cluster.check(
        Jar, invariant=lambda jar: jar.coins < 2 or "too many ☃", duration="1s", shrink_time="1s"
    )

def test_real(quorate_server):
    with quorate.connect_sync(quorate_server.hosts) as client:
        client.create("/a", b"kept")
        with quorate_server.pause():
            pass
        quorate_server.restart()
        assert client.get("/a").data == b"kept"
        quorate_server.expire(client)
"""

CLIENTS = """
import asyncio, sys
from quorate import *
from quorate.objects.shipped import Counter

with connect_sync(sys.argv[1]) as client, client.lock("/lock") as hold:
    client.create("/\\u2603", "\\u2603".encode())
    print(hold.fence > 0)

async def main():
    async with connect(sys.argv[1]) as client, client.lock("/lock"):
        print(len((await client.get("/\\u2603")).data))

asyncio.run(main())
"""

MEMBER = """
import quorate
from quorate.objects.shipped import Counter

with quorate.member(1, "data", objects=[Counter], reads="lease") as member:
    member.client.object("/visits", Counter).add()
    print(member.local("/visits", Counter).value)
"""


class System:
    """Runs Python in a directory, as on another system."""

    def __init__(self, name: str, directory: Path) -> None:
        self.directory = directory
        self.environ = {
            "PYTHONPATH": os.pathsep.join([str(SYSTEMS / name), str(SOURCE)]),
            "FULL_SYNCS": str(directory / "syncs"),
            "QUORATE_PURE": "1",
        }

    def python(self, *arguments: str) -> tuple[int, str]:
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=self.directory,
            env=environment() | self.environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=3 * PATIENCE,
            check=False,
        )
        return done.returncode, done.stdout.decode(errors="replace")

    def quorate(self, line: str, exit_code: int = 0) -> str:
        code, text = self.python("-m", "quorate", *line.split())
        assert (code, "Traceback" in text, "sitecustomize" in text) == (exit_code, False, False), (
            text
        )
        return text

    def fixtures(self) -> str:
        (self.directory / "test_jar.py").write_text(CLASSES, encoding="utf-8")
        unfooled = ("-p", "no:xdist", "-p", "no:timeout", "-p", "no:platformdirs")
        code, text = self.python("-m", "pytest", "-rA", *unfooled)
        assert code == 1, text
        assert "PASSED test_jar.py::test_simulated" in text, text
        assert "too many" in text, text
        assert list(self.directory.glob("quorate-failures/*.html")), text
        return text


@pytest.fixture
def macos(tmp_path: Path) -> System:
    return System("macos", tmp_path)


@pytest.fixture
def windows(tmp_path: Path) -> System:
    return System("windows", tmp_path)


def test_up_on_macos(macos: System) -> None:
    """Three nodes serve, and stop cleanly at Ctrl-C."""
    port, output = free_base_port(), macos.directory / "output"
    command = [sys.executable, "-m", "quorate", "up", "--dir", "up", "--base-port", str(port)]
    with output.open("wb") as file:
        up = subprocess.Popen(
            command,
            cwd=macos.directory,
            env=environment() | macos.environ,
            stdout=file,
            stderr=file,
        )
    try:
        wait_until(lambda: "ready:" in output.read_text() or up.poll(), PATIENCE, "it is up")
        assert macos.python("-c", CLIENTS, f"{HOST}:{port}") == (0, "True\n3\n"), output.read_text()
    finally:
        up.send_signal(signal.SIGINT)
        assert up.wait(PATIENCE) == 0
    for log in macos.directory.glob("up/*/*log"):
        assert "open-file limit of 256" not in log.read_text()


def test_a_node_on_macos_flushes_the_drive_for_each_write(macos: System) -> None:
    """Also its pages work without /proc, and so do recording and backups."""
    cluster = Cluster(macos.directory, size=1)
    node, syncs = cluster.nodes[1], macos.directory / "syncs"
    node.environ, node.options = macos.environ, ["--record", str(macos.directory / "recording")]
    with cluster:
        cluster.start()
        before = syncs.stat().st_size
        macos.quorate(f"shell --servers {node.server} create /a")
        assert syncs.stat().st_size >= before + 3  # the session's start and end, and the write
        assert node.page("/metrics")[0] == node.page("/commands/monitor")[0] == 200
        assert node.status()["data_max_bytes"] > 0
        assert node.terminate() == 0
    macos.quorate(f"log inspect {node.data}")


def test_a_member_on_macos(macos: System) -> None:
    """It keeps its objects across a restart."""
    assert [macos.python("-c", MEMBER) for _ in range(2)] == [(0, "1\n"), (0, "2\n")]


def test_both_fixtures_on_macos(macos: System) -> None:
    """With every check of a simulated run, and the faults of a real node."""
    text = macos.fixtures()
    assert "PASSED test_jar.py::test_real" in text, text
    assert "were not tested" not in text


def test_the_client_on_windows(windows: System) -> None:
    """Both clients, and the commands that ask a cluster; the code page lacks a character."""
    with QuorateServer() as server:
        assert windows.python("-c", CLIENTS, server.hosts) == (0, "True\n3\n")
        assert "\\u2603" in windows.quorate(f"shell --servers {server.hosts} ls /")
    with Cluster(windows.directory, size=1) as cluster:
        cluster.start()
        node = cluster.nodes[1]
        windows.quorate(f"status --servers {node.server}")
        windows.quorate(f"cluster status --admin {HOST}:{node.admin_port}")


def test_the_checker_on_windows(windows: System) -> None:
    """It explains a violation and writes its page."""
    (windows.directory / "history.edn").write_text(
        '{:process 0 :type :invoke :f :write :value "☃"}\n'
        '{:process 0 :type :ok :f :write :value "☃"}\n'
        "{:process 0 :type :invoke :f :read :value nil}\n"
        '{:process 0 :type :ok :f :read :value "x"}\n',
        encoding="utf-8",
    )
    assert "not linearizable" in windows.quorate("check history.edn --html page.html", 1)
    assert "☃" in (windows.directory / "page.html").read_text(encoding="utf-8")


def test_the_simulator_on_windows(windows: System) -> None:
    """Seeds run on several processes, with the digest that they have here; lessons run too."""
    line = "simulate run --seeds 3 --jobs 2 --duration 1s"
    here = System("none", windows.directory)
    assert windows.quorate(line).split()[-1] == here.quorate(line).split()[-1]
    windows.quorate("simulate run --workload objects --duration 1s --html run.html")
    windows.quorate("learn election")


def test_a_run_that_takes_too_long_is_ended_on_windows(windows: System) -> None:
    """Without an alarm signal."""
    program = (
        "from quorate.lab.campaigns.trial import *\n"
        "verdict = attempt_seed(1, ScenarioOptions(duration_us=10**9), seconds_max=1)\n"
        "print(type(verdict).__name__)"
    )
    assert windows.python("-c", program) == (0, "Failure\n")


def test_the_fixtures_on_windows(windows: System) -> None:
    """The simulated cluster says which check it leaves out, and the real node what it needs."""
    text = windows.fixtures()
    assert "other hash seeds and clocks were not tested: that needs Linux or macOS" in text
    assert f"quorate_server: a test server {NEEDS}" in text


def test_the_rest_says_in_one_line_that_it_needs_another_system(windows: System) -> None:
    """Every command either has its help or says so."""
    refused = set()
    for name in cli.list_commands(None):
        code, text = windows.python("-m", "quorate", name, "--help")
        if code:
            needs = NEEDS.replace(" or macOS", "") if name in ("lock", "lead") else NEEDS
            assert (code, text) == (2, f"quorate: `quorate {name}` {needs}\n")
            refused.add(name)
    assert refused.isdisjoint({"status", "cluster", "shell", "check", "simulate", "learn"})
    recover = "cluster recover . --to new --id 1 --cluster 1=127.0.0.1:1 --force --yes"
    assert windows.quorate(recover, 2) == f"quorate: a data directory {NEEDS}\n"
    assert windows.python("-c", MEMBER)[1].endswith(f"quorate.member {NEEDS}\n")
