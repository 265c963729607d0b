"""Three nodes, machines that run the guide's programs, and faults for both.

One thread does everything: while it waits, it restarts what has ended, continues what was paused
long enough, and plays cron.
"""

import contextlib
import random
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Self

from faults.guide.checks import Journal, Pause, Run
from support import ROOT
from support.harness import PATIENCE, SOURCE, Cluster, wait_until
from support.signals import send_to_all

EXAMPLES = ROOT / "examples" / "applications"
SESSION_SECONDS = 3
PAUSE_SECONDS = SESSION_SECONDS + 1

WORKER_FAULTS = {"kill worker": 3, "kill machine": 2, "pause worker": 2, "pause machine": 1}
WORKER_FAULTS |= {"restart machine": 3, "reload machine": 2}
NODE_FAULTS = {"kill node": 3, "pause node": 2, "restart node": 1, "kill all nodes": 1}

QUICKER = {
    "every_ms=60_000": "every_ms=1000",
    ".get(timeout=300)": ".get(timeout=3)",
    'second="0"': 'second="*"',
    "replace(second=0, ": "replace(",
    "timedelta(minutes=1)": "timedelta(seconds=1)",
    "--once-per 1h": "--once-per 1s",
}
"""All that tests change in the programs, beside addresses and paths: their period is a second."""


@dataclass(eq=False)
class Program:
    """A command in a session of its own, as a service manager or cron starts it."""

    command: Sequence[str]
    environ: dict[str, str] = field(default_factory=dict)
    reloads: bool = False  # at SIGHUP
    is_unit: bool = False  # systemd sends SIGTERM to its main process, then to all others
    process: subprocess.Popen[bytes] | None = None

    def pids(self) -> list[int]:
        """Its living processes, also those that have lost their parent."""
        found = []
        for stat in Path("/proc").glob("[0-9]*/stat") if self.process else ():
            with contextlib.suppress(OSError):
                state, _, _, session = stat.read_text().rpartition(")")[2].split()[:4]
                if int(session) == self.process.pid and state not in "ZX":
                    found.append(int(stat.parent.name))
        return found

    def kill(self) -> None:
        def is_gone() -> bool:
            send_to_all(pids := self.pids(), signal.SIGKILL)
            return not pids

        if self.process:
            wait_until(is_gone, PATIENCE, "its processes have ended")
            self.process.wait()
            self.process = None


@dataclass(eq=False)
class Machine:
    """Its services are started again when they end; ``each_second`` is started as by cron."""

    services: list[Program] = field(default_factory=list)
    each_second: Program | None = None
    started: list[Program] = field(default_factory=list)

    def pids(self) -> list[int]:
        return [pid for program in self.started for pid in program.pids()]


class Stage(contextlib.ExitStack):
    """A context manager: everything is dead at the end."""

    def __init__(self, directory: Path, session_seconds: int = SESSION_SECONDS) -> None:
        super().__init__()
        limits = [f"--session-timeout-{end}={session_seconds}s" for end in ("min", "max")]
        self.cluster = Cluster(directory, options=limits)
        self.home = directory / "home"
        self.journal = Journal(directory / "journal.log")
        self.machines: list[Machine] = []
        self.pauses: list[Pause] = []
        self.faults: list[str] = []
        self._log = directory / "programs.log"
        self._later: list[tuple[float, Callable[[], object]]] = []
        self._second = int(time.time())

    def __enter__(self) -> Self:
        self._install()
        self.enter_context(self.cluster)
        self.callback(lambda: [self.remove(machine) for machine in list(self.machines)])
        try:
            self.cluster.start()
        except BaseException:
            self.close()
            raise
        return self

    def _install(self) -> None:
        self.home.mkdir()
        places = {
            "10.0.0.1:2181,10.0.0.2:2181,10.0.0.3:2181": self.cluster.servers,
            "/opt/quorate/bin/": f"{self.home}/",
            "/opt/shop/": f"{self.home}/",
        }
        for source in filter(Path.is_file, EXAMPLES.iterdir()):
            text = source.read_text()
            for old, new in (QUICKER | places).items():
                text = text.replace(old, new)
            (self.home / source.name).write_text(text)
        billing = shutil.copy(Path(__file__).with_name("billing.py"), self.home)
        commands = {
            "quorate": "-m quorate",
            "mailer": f"{billing} mailer",
            "send-invoices": f"{billing} invoices",
        }
        for name, arguments in commands.items():
            (self.home / name).write_text(f'#!/bin/sh\nexec {sys.executable} {arguments} "$@"\n')
            (self.home / name).chmod(0o755)

    @property
    def log(self) -> str:
        """What all programs have written."""
        return self._log.read_text(errors="replace")

    def start(self, program: Program) -> Program:
        """Start a program with little more than cron's environment."""
        environ = {"PATH": "/usr/bin:/bin", "HOME": str(self.home)}
        environ |= {"PYTHONPATH": f"{SOURCE}:{ROOT / 'tests'}", "JOURNAL": str(self.journal.path)}
        with self._log.open("ab") as log:
            program.process = subprocess.Popen(
                # It ends with a test run that is killed.
                ["setpriv", "--pdeathsig", "TERM", *program.command],
                env=environ | program.environ,
                cwd=self.home,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        return program

    def remove(self, machine: Machine) -> None:
        self.machines.remove(machine)
        for program in machine.started:
            program.kill()

    def wait(self, condition: Callable[[], Any], what: str) -> Any:
        """``wait_until``, while the machines go on."""
        return wait_until(lambda: self._turn() or condition(), PATIENCE, what)

    def current_run(self, work: str) -> Run:
        """Wait for a run that makes a step from now on; of a job, for one that has just begun."""
        now = time.monotonic()

        def runs() -> list[Run]:
            going = (r for r in self.journal.runs(work) if r.last_step > now and not r.has_ended)
            return [run for run in going if not run.due or time.monotonic() - run.started < 0.3]

        return self.wait(runs, f"{work} is running; faults: {self.faults}")[-1]

    def worker(self, work: str) -> tuple[Machine, int]:
        """Wait until the work runs; returns where, and in which process."""
        while True:  # a run may have ended with its process
            pid = self.current_run(work).pid
            for machine in self.machines:
                if pid in machine.pids():
                    return machine, pid

    def _turn(self) -> None:
        time.sleep(0.02)
        now = time.monotonic()
        for entry in [entry for entry in self._later if entry[0] <= now]:
            self._later.remove(entry)
            entry[1]()
        is_new_second, self._second = int(time.time()) > self._second, int(time.time())
        for machine in self.machines:
            for program in list(machine.started):
                if program.process is None or program.process.poll() is not None:
                    program.kill()  # what it has left behind, as systemd does
                    machine.started.remove(program)
            idle = [program for program in machine.services if program not in machine.started]
            # Starts that pile up would make a busy machine ever busier.
            if is_new_second and (line := machine.each_second) and len(machine.started) < 2:
                idle.append(replace(line))
            machine.started += map(self.start, idle)

    def play(self, seed: int, work: str) -> None:
        """Inflict every fault in the seed's order, each while the work runs."""
        draw = random.Random(seed)
        faults = [
            name for name, count in (WORKER_FAULTS | NODE_FAULTS).items() for _ in range(count)
        ]
        draw.shuffle(faults)
        for fault in faults:
            if fault in NODE_FAULTS:
                self._strike_nodes(fault, work, draw.random(), draw.choice([1, 2, 3]))
            else:
                self._strike_workers(fault, work)
            self.faults.append(fault)
        self.wait(lambda: not self._later, "all faults have ended")

    def _strike_workers(self, fault: str, work: str) -> None:
        machine, pid = self.worker(work)
        pids = [pid] if fault.endswith("worker") else machine.pids()
        if fault.startswith("kill"):
            send_to_all(pids, signal.SIGKILL)
        elif fault.startswith("pause"):
            self._pause(pids)
        else:
            for program in machine.started:
                if fault.startswith("reload") and program.reloads:
                    program.process.send_signal(signal.SIGHUP)
                else:
                    program.process.terminate()
                    if program.is_unit:
                        send_to_all(set(program.pids()) - {program.process.pid}, signal.SIGTERM)

    def _strike_nodes(self, fault: str, work: str, chance: float, node_id: int) -> None:
        nodes = list(self.cluster.nodes.values())
        self.wait(lambda: all(node.is_serving() for node in nodes), "all nodes serve")
        node = self.cluster.leader() if chance < 0.6 else self.cluster.nodes[node_id]
        self.current_run(work)
        if fault == "pause node":
            self._pause([node.process.pid])
        elif fault == "kill all nodes":
            self.cluster.kill_all()
            self._after(PAUSE_SECONDS, lambda: [each.start() for each in nodes])
        else:
            node.send(signal.SIGKILL if fault == "kill node" else signal.SIGTERM)
            self.wait(lambda: not node.is_running, "the node has ended")
            node.start()

    def _pause(self, pids: list[int]) -> None:
        started = time.monotonic()
        send_to_all(pids, signal.SIGSTOP)

        def resume() -> None:
            # A pid that was freed meanwhile may be somebody else's by now.
            ours = {pid for machine in self.machines for pid in machine.pids()}
            ours |= {node.process.pid for node in self.cluster.nodes.values() if node.is_running}
            send_to_all(ours.intersection(pids), signal.SIGCONT)
            self.pauses.append(Pause(pids, started, time.monotonic()))

        self._after(PAUSE_SECONDS, resume)

    def _after(self, seconds: float, action: Callable[[], object]) -> None:
        self._later.append((time.monotonic() + seconds, action))
