"""Three servers of quorate or of ZooKeeper: the same test can run on both, with kills.

They are started by the launcher contract of tests/conformance/README.md.
"""

import socket
import subprocess
import sys
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

from support import ROOT
from support.harness import environment, wait_until
from support.ports import HOST, free_ports

LAUNCHERS = {
    "quorate": ROOT / "tests" / "conformance" / "launch",
    "zookeeper": ROOT / "bench" / "launch_zookeeper",
}
SIZE = 3
SECONDS_MAX = 120
QUICK_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
"""Short-lived Java programs spend much of their CPU time in the optimising compiler."""

STABLE_LEADER = ("--election-timeout", "4s", "--session-timeout-min", "16s")
"""With these options a busy machine causes no election; a killed leader is replaced at once."""
STABLE_LEADER_VARIABLES = {
    "QUORATE_ELECTION_TIMEOUT": STABLE_LEADER[1],
    "QUORATE_SESSION_TIMEOUT_MIN": STABLE_LEADER[3],
}

needs_zookeeper = pytest.mark.skipif(
    not Path("/usr/share/java/zookeeper.jar").exists(), reason="no ZooKeeper here: make bench-peers"
)
SYSTEMS = ["quorate", pytest.param("zookeeper", marks=[needs_zookeeper, pytest.mark.long])]
"""For tests that run on both."""


class Ensemble:
    """Servers 1 to ``size``. A context manager: everything is dead at the end."""

    def __init__(self, system: str, directory: Path, size: int = SIZE, **environ: str) -> None:
        self.system, self.directory, self.environ = system, directory, environ
        ports = free_ports(4 * size)
        self.ports = {number: ports[4 * number - 4 : 4 * number] for number in range(1, size + 1)}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def hosts(self) -> str:
        return ",".join(f"{HOST}:{ports[0]}" for ports in self.ports.values())

    def __enter__(self) -> Self:
        try:
            for number in self.ports:
                self.start(number)
            self.wait_serving()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for number in self.ports:
            self.kill(number)
        if error is not None:
            for log in sorted(self.directory.glob("*/log")):
                print(f"---- {log.parent.name}\n{log.read_text(errors='replace')[-2000:]}")

    def start(self, number: int) -> None:
        home = self.directory / f"{self.system}-{number}"
        home.mkdir(parents=True, exist_ok=True)
        client, peer, election, admin = self.ports[number]
        members = " ".join(
            f"{other}={HOST}:{ports[1]}:{ports[2]}:participant:{ports[0]}"
            for other, ports in self.ports.items()
        )
        variables = {
            "QUORATE_PYTHON": sys.executable,
            "ZKC_ID": str(number),
            "ZKC_DIR": str(home),
            "ZKC_CLIENT_PORT": str(client),
            "ZKC_PEER_PORT": str(peer),
            "ZKC_ELECTION_PORT": str(election),
            "ZKC_ADMIN_PORT": str(admin),
            "ZKC_SERVERS": members if len(self.ports) > 1 else "",
            "ZKC_ROLE": "participant",
            "ZKC_TICK_MS": "1000",
        }
        java = {
            "JAVA_TOOL_OPTIONS": " ".join([*QUICK_JVM, self.environ.get("JAVA_TOOL_OPTIONS", "")])
        }
        with (home / "log").open("ab") as log:
            self.processes[number] = subprocess.Popen(
                [str(LAUNCHERS[self.system])],
                env=environment() | variables | self.environ | java,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def kill(self, number: int) -> None:
        """kill -9, and wait for the end."""
        process = self.processes.pop(number, None)
        if process is not None:
            process.kill()
            process.wait(SECONDS_MAX)

    def wait_serving(self) -> None:
        for number in self.processes:
            wait_until(
                lambda number=number: self.mode(number), SECONDS_MAX, f"server {number} serves"
            )

    def mode(self, number: int) -> str:
        """What ``srvr`` says it is: leader, follower, or nothing."""
        assert self.processes[number].poll() is None, f"server {number} ended by itself"
        try:
            with socket.create_connection((HOST, self.ports[number][0]), 2) as sock:
                sock.sendall(b"srvr")
                answer = sock.makefile("rb").read().decode()
        except OSError:
            return ""
        return answer.partition("Mode: ")[2].partition("\n")[0]

    def leader(self) -> int:
        """The number of the server that leads."""

        def find() -> int:
            return next((n for n in self.processes if self.mode(n) == "leader"), 0)

        return int(wait_until(find, SECONDS_MAX, "somebody leads"))

    def number_of(self, server: str) -> int:
        """Whose client port this is."""
        port = int(server.rpartition(":")[2])
        return next(number for number, ports in self.ports.items() if ports[0] == port)
