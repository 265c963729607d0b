"""Campaigns as real processes, and a Dask cluster on loopback for them."""

import json
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from support.harness import PATIENCE, environment, is_alive, quorate_command, wait_until
from support.ports import HOST, free_ports

CELLS = ("--workload", "cells", "--duration", "1s")


class Program:
    """A process whose output goes to files, so that a test can read it meanwhile."""

    def __init__(self, command: list[str], directory: Path, name: str, **environ: str) -> None:
        self._out, self._err = directory / f"{name}.out", directory / f"{name}.err"
        with self._out.open("w") as out, self._err.open("w") as err:
            self.process = subprocess.Popen(
                ["env", "--default-signal=INT,HUP", *command],  # a shell's jobs may ignore them
                cwd=directory,
                env=environment() | environ,
                stdout=out,
                stderr=err,
            )

    @property
    def out(self) -> str:
        """Standard output so far."""
        return self._out.read_text()

    @property
    def err(self) -> str:
        """Standard error so far."""
        return self._err.read_text()

    def wait_for(self, text: str) -> None:
        """Wait until it has printed this."""
        wait_until(
            lambda: text in self.out + self.err or self.process.poll() is not None, PATIENCE, text
        )
        assert text in self.out + self.err, self.out + self.err

    def ends_with(self, code: int) -> None:
        """It exits with this code, and has printed no traceback."""
        assert self.process.wait(PATIENCE) == code, self.out + self.err
        assert "Traceback" not in self.out + self.err, self.out + self.err

    def descendants(self) -> list[int]:
        """The processes below it, parents first."""
        found = [self.process.pid]
        for pid in found:
            for file in Path(f"/proc/{pid}/task").glob("*/children"):
                with suppress(OSError):
                    found += map(int, file.read_text().split())
        return found[1:]

    def kill(self) -> None:
        """SIGKILL."""
        self.process.kill()
        self.process.wait()


class Programs(ExitStack):
    """Starts programs in a directory, and kills them at the end."""

    def __init__(self, directory: Path, **environ: str) -> None:
        super().__init__()
        self.directory, self._environ, self._count = directory, environ, 0

    def start(self, command: list[str], **environ: str) -> Program:
        """Start any command."""
        self._count += 1
        program = Program(command, self.directory, str(self._count), **self._environ | environ)
        self.callback(program.kill)
        return program

    def campaign(self, *arguments: object, **environ: str) -> Program:
        """Start ``quorate simulate run``."""
        return self.start(quorate_command("simulate", "run", *map(str, arguments)), **environ)

    def report(self, *arguments: object, code: int = 0) -> dict:
        """Run a campaign to its end; return its JSON."""
        campaign = self.campaign(*arguments, "--json")
        campaign.ends_with(code)
        return json.loads(campaign.out)


class Dask(Programs):
    """A scheduler, and workers on request. Every port is bound to loopback, the HTTP ones too."""

    def __init__(self, directory: Path, protocol: str = "tcp", **environ: str) -> None:
        directory.mkdir(exist_ok=True)
        super().__init__(directory, DASK_TEMPORARY_DIRECTORY=str(directory), **environ)
        port, http = free_ports(2)
        self.url, self._address = f"dask://{HOST}:{port}", f"{protocol}://{HOST}:{port}"
        self._protocol = protocol
        self.scheduler = self._dask("scheduler", http, "--port", str(port))

    def worker(self, **environ: str) -> Program:
        """Start a worker of one thread, which nobody restarts."""
        port, http = free_ports(2)
        options = ("--worker-port", str(port), "--nthreads", "1", "--no-nanny")
        return self._dask("worker", http, self._address, *options, **environ)

    def _dask(self, role: str, http: int, *options: str, **environ: str) -> Program:
        command = [sys.executable, "-m", f"distributed.cli.dask_{role}", *options]
        command += ["--host", HOST, "--protocol", self._protocol]
        command += ["--no-dashboard", "--dashboard-address", f"{HOST}:{http}"]
        return self.start(command, **environ)


def verdicts_in(journal: Path) -> int:
    """How many whole lines follow the head."""
    return max(0, journal.read_bytes().count(b"\n") - 1) if journal.exists() else 0


def all_end(pids: list[int]) -> None:
    """Wait until none of these processes, of which there are some, is left."""
    assert pids
    wait_until(lambda: not any(map(is_alive, pids)), PATIENCE, "no process is left")
