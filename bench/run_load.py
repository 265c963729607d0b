"""Runs one load against a system, and measures throughput, latency and server CPU.

The load generator is ``load/`` in C, compiled on first use. It prints "begin" and
"end" around what it measures, and the servers' CPU time is read at the same moments.
"""

import json
import math
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Self

import machine
from keys import VALUE_BYTES
from systems import ROOT, System

SOURCES = ROOT / "bench" / "load"
BUILD = ROOT / ".bench"


@dataclass(frozen=True)
class Load:
    """Number of connections, and of requests outstanding on each."""

    connections: int
    window: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read "64x16"."""
        connections, _, window = text.partition("x")
        return cls(int(connections), int(window or 1))

    def __str__(self) -> str:
        return f"{self.connections}x{self.window}"


BUSY = Load(64, 16)


@dataclass(frozen=True)
class Work:
    """What clients do."""

    name: str
    title: str
    operation: str = "set"
    value_bytes: int = VALUE_BYTES
    read_percent: int = 0
    keys: int = 1
    """Of each connection."""
    on_tree: bool = False
    """Whether it takes random keys of the tree that ``fill`` made, in place of new ones."""

    def flags(self) -> list[str]:
        """For the load generator."""
        numbers = {"-S": self.value_bytes, "-R": self.read_percent, "-k": self.keys}
        return ["-o", self.operation, *(str(x) for pair in numbers.items() for x in pair)]


@dataclass(frozen=True)
class Sample:
    """One measurement. Latencies are in milliseconds, CPU in seconds, of all nodes together."""

    ops_s: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    silence_ms: float
    """The longest time without any answer."""
    client_cpu: float
    """Of one core; near 1 the load generator measures itself."""
    fill_seconds: float
    cpu_s_per_1000: float
    noise: float
    """Share of the machine that went to neither the nodes nor the load generator."""


def loader() -> str:
    """The load generator."""
    return compiled("load", *sorted(SOURCES.glob("*.[ch]")))


def floor_ms(directory: Path, operation: str, seconds: float = 0.5) -> float:
    """The median latency of a lone "read" or "write" without any server: see ``floor.c``."""
    program = compiled("floor", ROOT / "bench" / "floor.c")
    return float(subprocess.check_output([program, directory, str(seconds), operation]))


@cache
def compiled(name: str, *sources: Path) -> str:
    """A C program, compiled if its sources are newer."""
    program = BUILD / name
    if program.exists() and program.stat().st_mtime > max(s.stat().st_mtime for s in sources):
        return str(program)
    compiler = os.environ.get("CC", "cc")
    if shutil.which(compiler) is None:
        raise SystemExit(f"the load generator is written in C: no {compiler} here (apt: gcc)")
    fresh = scratch() / f"{name}.{os.getpid()}"
    units = [str(source) for source in sources if source.suffix == ".c"]
    command = [compiler, "-std=gnu11", "-O2", "-Wall", "-Wextra", "-o", str(fresh), *units]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{done.stderr}{name} cannot be compiled")
    fresh.replace(program)
    return str(program)


@contextmanager
def running(system: System, work: Work, load: Load, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Put a load on a system while the block runs."""
    size = ["-n", str(load.connections), "-w", str(load.window)]
    target = ["-p", system.protocol, "-s", system.addresses(load.connections)]
    line = [loader(), *target, *size, *work.flags(), *flags]
    if work.on_tree:
        line += ["-f", str(system.directory / "versions")]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def read_line(process: subprocess.Popen[str]) -> str:
    """Read the load generator's next line; if it failed, it has already printed why."""
    assert process.stdout is not None
    line = process.stdout.readline()
    if not line:
        raise SystemExit("the load generator gave up")
    return line


def measurements(
    system: System,
    work: Work,
    load: Load,
    seconds: float,
    warmup: float = 0.3,
    *flags: str,
    times: int = 1,
    gaps: list[list[float]] | None = None,
) -> Iterator[Sample]:
    """Measure one load repeatedly on the same connections.

    ``flags`` are extra load generator flags, such as a fixed rate. ``gaps`` is set to each
    sample's times without an answer, from 10 ms on: begin and end by ``time.monotonic``.
    """
    pids = system.pids
    length = ["-t", f"{seconds:.3f}", "-u", f"{warmup:.3f}", "-m", str(times)]
    with running(system, work, load, *length, *flags) as process:
        for _ in range(times):
            yield sample_of(process, pids, gaps)
        if process.wait():  # 0 only if the requests still in flight succeeded too
            raise SystemExit("the load generator gave up")


def sample_of(
    process: subprocess.Popen[str], pids: list[int], gaps: list[list[float]] | None = None
) -> Sample:
    """Follow the load generator's next measurement."""
    read_line(process)  # "begin"
    servers, everybody = machine.cpu_seconds(pids), machine.busy_seconds()
    read_line(process)  # "end"
    servers = machine.cpu_seconds(pids) - servers
    everybody = machine.busy_seconds() - everybody
    report = json.loads(read_line(process))
    if gaps is not None:
        gaps[:] = report["gaps"]
    return sample(report, servers, everybody)


def measure(
    system: System, work: Work, load: Load, seconds: float, warmup: float = 0.3, *flags: str
) -> Sample:
    """Run a load to its end."""
    (found,) = measurements(system, work, load, seconds, warmup, *flags)
    return found


def visit_each(
    system: System, operation: str, load: Load, gaps: list[list[float]] | None = None
) -> Sample:
    """One operation on every key of the tree: creations in order, others in random order."""
    work = Work(operation, operation, operation, on_tree=True)
    (found,) = measurements(system, work, load, 0, 0, "-e", gaps=gaps)
    return found


def fill(
    system: System, keys: int, load: Load = BUSY, gaps: list[list[float]] | None = None
) -> Sample:
    """Create the tree, once for each cluster."""
    (system.directory / "versions").write_bytes(bytes(4 * keys))
    return visit_each(system, "create", load, gaps)


def warm_up(system: System, keys: int = 0, seconds_max: float = math.inf) -> None:
    """Run each operation briefly, so that no cold code is measured; first fill in ``keys``."""
    operations = ["set", "get", "linear-get", "create"]
    seconds = min(system.warmup_seconds, seconds_max) / len(operations)
    if keys:
        fill(system, keys)
        operations.remove("create")  # it would enlarge the tree
    for operation in operations:
        measure(system, Work("warm-up", "warm-up", operation, on_tree=keys > 0), BUSY, seconds, 0)


def sample(report: dict[str, float], servers: float, everybody: float) -> Sample:
    """Join the figures of the load generator and of /proc."""
    seconds, operations = report["seconds"], report["ops"]
    others = everybody - servers - report["client_cpu"] * seconds
    names = ("ops_s", "p50_ms", "p99_ms", "p999_ms", "max_ms", "silence_ms", "client_cpu")
    return Sample(
        **{name: report[name] for name in (*names, "fill_seconds")},
        cpu_s_per_1000=servers / operations * 1000 if operations else 0.0,
        noise=max(0.0, others / (seconds * (os.cpu_count() or 1))) if seconds else 0.0,
    )


def scratch() -> Path:
    """A directory on the repository's disk for what nodes write."""
    BUILD.mkdir(exist_ok=True)
    return BUILD
