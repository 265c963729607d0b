"""Process pool that runs many seeds, one worker per core.

Workers (``farm_worker.py``) are fresh interpreters that get lines of JSON on their standard input
and answer with lines of JSON. Nothing is shared and nothing unpickled, so a farm is the same
wherever it is started from: a terminal, a notebook, a test, a program with threads.

Functions cannot be sent, so jobs use import paths: ``module:NAME`` for a user's state machine,
``module:function`` for a context manager around each run.

Invariants:
    * each seed that was handed out gives one verdict, or the farm ends with an error
    * a worker has at most ``AHEAD`` seeds waiting; verdicts not yet asked for are bounded by that
    * no worker outlives the farm: each ends when its standard input does, also when this process
      is killed
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from itertools import islice
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any, Self

from quorate.errors import QuorateError, UsageError
from quorate.fuzzing.trial import Verdict, WorkloadOf, failure_of, workload_of_machine
from quorate.simulation.faults.plan import ScenarioOptions, draw_scenario
from quorate.simulation.run import Outcome
from quorate.simulation.scenario import Scenario
from quorate.simulation.workloads.catalogue import workload_named
from quorate.testing.machines.workload import load_machine_test

AHEAD = 2
SECONDS_MAX = 300
_POLL_SECONDS = 0.5
"""On Windows, Ctrl-C does not end a wait."""


class FarmFailed(QuorateError):
    """A worker died: the machine is out of memory, or the interpreter crashed.

    The message names the seeds that it had; they gave no verdict.
    """


@dataclass(frozen=True, slots=True)
class Job:
    """Parameters common to all runs of a farm; sent as JSON.

    Attributes:
        options: constraints on the generated scenarios.
        machine: ``module:NAME`` or ``file.py:NAME`` of a MachineTest; "": a workload of ours.
        around: ``module:function`` that gives a context manager for each run to happen in. Its
            value is the run's ``wrap_engine``, or None. "": nothing. How mutants are run.
        seconds_max: a run that takes longer in real time counts as one that never ends.
    """

    options: ScenarioOptions = field(default_factory=ScenarioOptions)
    machine: str = ""
    around: str = ""
    seconds_max: int = SECONDS_MAX

    def workload_of(self) -> WorkloadOf:
        """Makes the workloads of the runs.

        Raises:
            UsageError: there is no such machine.
        """
        if not self.machine:
            return workload_named
        test = load_machine_test(self.machine)
        return workload_of_machine(test, test.processes())

    def scenario(self, seed: int, workload_of: WorkloadOf) -> Scenario:
        """Generate the scenario of a seed."""
        return draw_scenario(seed, self.options, workload_of)

    def outline(self, seed: int) -> Scenario:
        """A placeholder scenario, reported if generation times out."""
        options = self.options
        return Scenario(
            seed,
            options.workload or "cells",
            clients=options.clients,
            duration_us=options.duration_us,
        )

    def to_json(self) -> str:
        """Encode as one line of JSON."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, line: str) -> Job:
        """Decode the output of ``to_json``."""
        fields: dict[str, Any] = json.loads(line)
        options = fields.pop("options")
        if options["faults"] is not None:
            options["faults"] = tuple(options["faults"])
        return cls(options=ScenarioOptions(**options), **fields)


def cores() -> int:
    """How many cores this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def verdict_of(answer: dict[str, Any]) -> Verdict:
    """Read a worker's answer.

    Raises:
        UsageError: the worker says that the job cannot be run.
    """
    if "usage" in answer:
        raise UsageError(answer["usage"])
    if "property" in answer:
        return failure_of(answer)
    return Outcome(**answer)


class _Worker:
    """One worker process and its pending seeds.

    A thread puts its output into ``lines``, because Windows cannot select on pipes.
    """

    def __init__(self, job: Job, lines: SimpleQueue[tuple[_Worker, bytes]]) -> None:
        path = [entry or str(Path.cwd()) for entry in sys.path]
        self._process = subprocess.Popen(
            [sys.executable, "-m", "quorate.fuzzing.farm_worker"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(path)},
            start_new_session=True,  # Ctrl-C is for the farm, which ends its workers
        )
        self.seeds: deque[int] = deque()
        self._reader = threading.Thread(target=self._read, args=(lines,), daemon=True)
        self._reader.start()
        self._send(job.to_json())

    def _read(self, lines: SimpleQueue[tuple[_Worker, bytes]]) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as output:
            for line in output:
                lines.put((self, line))
        lines.put((self, b""))

    def hand_out(self, seed: int) -> None:
        """Send the worker one more seed."""
        self.seeds.append(seed)
        self._send(str(seed))

    def _send(self, line: str) -> None:
        assert self._process.stdin is not None
        with suppress(OSError):  # it died; the next read reports that
            self._process.stdin.write(line.encode() + b"\n")
            self._process.stdin.flush()

    def verdict(self, line: bytes) -> Verdict:
        """Read a line of its output.

        Raises:
            FarmFailed: the process is gone.
        """
        if not line.endswith(b"\n"):
            code = self._process.wait()
            how = f"was killed by signal {-code}" if code < 0 else f"ended with code {code}"
            raise FarmFailed(f"a worker {how} with seeds {', '.join(map(str, self.seeds))}")
        self.seeds.popleft()
        return verdict_of(json.loads(line))

    def end(self) -> None:
        """Kill the process and wait for it."""
        self._process.kill()
        assert self._process.stdin is not None
        with suppress(OSError):
            self._process.stdin.close()
        self._process.wait()
        self._reader.join()


class Farm:
    """A pool of workers for one job; leaving the context kills them.

    Args:
        job: what the runs have in common.
        jobs: how many processes; 0: one for each core.
    """

    def __init__(self, job: Job, jobs: int = 0) -> None:
        self._job = job
        self._jobs = jobs or cores()
        self._workers: list[_Worker] = []
        self._stopping = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self._workers:
            worker.end()
        self._workers = []

    def stop(self) -> None:
        """Hand out no more seeds; pending ones still give their verdicts."""
        self._stopping = True

    def run(self, seeds: Iterable[int]) -> Iterator[Verdict]:
        """Try seeds; verdicts come as they are ready, in no order.

        Raises:
            UsageError: the job cannot be run.
            FarmFailed: a worker died.
        """
        rest = iter(seeds)
        lines: SimpleQueue[tuple[_Worker, bytes]] = SimpleQueue()
        workers = []
        for seed in islice(rest, self._jobs):
            workers.append(_Worker(self._job, lines))
            self._workers.append(workers[-1])
            workers[-1].hand_out(seed)
        for worker in workers:
            self._feed(worker, rest)
        while any(worker.seeds for worker in workers):
            try:
                ready, line = lines.get(timeout=_POLL_SECONDS)
            except Empty:
                continue
            yield ready.verdict(line)
            self._feed(ready, rest)

    def _feed(self, worker: _Worker, rest: Iterator[int]) -> None:
        while not self._stopping and len(worker.seeds) < AHEAD:
            seed = next(rest, None)
            if seed is None:
                return
            worker.hand_out(seed)
