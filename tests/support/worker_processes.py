"""Starts ``quorate worker`` on free loopback ports, for ``bench/`` and ``tests/faults``."""

import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Self

from quorate.protocol.actor_layout import PARTITIONS, folder_of, owners_of
from support.harness import PATIENCE, environment, quorate_command, wait_until
from support.ports import HOST, free_ports


class WorkerProcess:
    """One run of a worker."""

    def __init__(self, arguments: list[str], directory: Path, environ: Mapping[str, str]) -> None:
        (port,) = free_ports(1)
        self.address, self._log = f"{HOST}:{port}", directory / f"worker-{port}.log"
        command = quorate_command("worker", *arguments, "--listen", self.address)
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(
                command, env=environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    @property
    def log(self) -> str:
        return self._log.read_text()

    def wait_ready(self) -> None:
        """Wait until it has joined; fails at once if it has ended."""
        has_news = lambda: "ready:" in self.log or self.process.poll() is not None
        wait_until(has_news, PATIENCE, f"the worker {self.address} is ready")
        assert "ready:" in self.log, self.log


class WorkerProcesses:
    """Workers of the classes in one file. A context manager: all are dead at the end.

    Attributes:
        running: those that were started and not yet ended.
    """

    def __init__(
        self,
        directory: Path,
        classes: str,
        servers: str,
        options: Iterable[str] = (),
        environ: Mapping[str, str] = {},
    ) -> None:
        self.running: list[WorkerProcess] = []
        self._directory, self._environ = directory, environment() | dict(environ)
        self._arguments = [classes, "--servers", servers, *options]
        self._kinds = classes.rpartition(":")[2].split(",")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for worker in list(self.running):
            self.kill(worker)

    def start(self) -> WorkerProcess:
        """Start one more; does not wait."""
        self.running.append(WorkerProcess(self._arguments, self._directory, self._environ))
        return self.running[-1]

    def kill(self, worker: WorkerProcess) -> None:
        """kill -9, and wait for the end."""
        worker.process.kill()
        self.wait(worker)

    def wait(self, worker: WorkerProcess) -> int:
        """Wait for its end; return its exit code."""
        code = worker.process.wait(PATIENCE)
        self.running.remove(worker)
        return code

    def wait_settled(self, client: Any) -> None:
        """Wait until the running workers hold their shares, as a blocking client sees it."""
        for worker in self.running:
            worker.wait_ready()
        notes = [(worker.address, 1) for worker in self.running]
        for kind in self._kinds:
            for number, owner in enumerate(owners_of(kind, notes, PARTITIONS)):
                path = folder_of(kind, number, "lock")

                def is_held(path: str = path, owner: str = owner) -> bool:
                    queue = client.children_data(path).values()
                    return [owner.encode() in each.data for each in queue] == [True]

                wait_until(is_held, PATIENCE, f"only {owner} contends for {path}")
