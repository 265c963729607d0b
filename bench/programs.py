"""What Python programs get: quorate's clients beside kazoo on ZooKeeper, aetcd and redis-py.

Each system has three durable nodes, with TLS on every link, a login and ACLs. All are up together
and take each row in turn. Every client talks to the leader (Redis: the primary), from a process of
its own. The blocking client also runs on two groups, of which the second owns the paths.

Rows:
  get, set      128 bytes, in one of --keys keys; get is answered from the node's own state
  lock          lock and unlock. Among 8 processes, no two may hold it at the same time
  command       add one to a replicated counter; Redis: a script
Loads:
  blocking      one caller; aetcd has only asyncio, and uses that
  asyncio       one task, on asyncio's default loop; kazoo has only threads, and is left out
  8-processes   one blocking caller each
  64-tasks      in one process; kazoo keeps 64 of its asynchronous calls outstanding
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import ExitStack
from importlib import metadata
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import caller
import headline
import machine
from command_line import (
    Progress,
    begin,
    finish,
    names,
    positive,
    side_by_side,
    turns,
    wait_calm,
)
from libraries import LIBRARIES
from results import Row, quantile
from secured import SECURED, Secured
from systems import Quorate, System

from support.harness import environment


class Callers(NamedTuple):
    """How many call at once."""

    processes: int = 1
    tasks: int = 1
    prefers_asyncio: bool = False


LOADS = {
    "blocking": Callers(),
    "asyncio": Callers(prefers_asyncio=True),
    "8-processes": Callers(processes=8),
    "64-tasks": Callers(tasks=64, prefers_asyncio=True),
}
WORKS = {
    "get": ("get", ("blocking", "asyncio")),
    "set": ("set", ("blocking", "asyncio", "64-tasks")),
    "lock": ("lock and unlock", ("blocking", "asyncio", "8-processes")),
    "command": ("object command", ("blocking", "asyncio", "64-tasks")),
}
"""The title and the loads of each."""
WARMUP_SHARE = 0.1
FIRST_TURN_SHARE = 1 / 3
"""Of a system's warm-up, for each row: a JVM compiles only what it has run often."""


class Processes:
    """The calling processes of each library, started when they are first needed."""

    def __init__(self, stack: ExitStack, program: str = caller.__file__) -> None:
        self._stack, self._program = stack, program
        self._started: dict[str, list[subprocess.Popen[str]]] = defaultdict(list)

    def of(self, library: str, count: int) -> list[subprocess.Popen[str]]:
        started = self._started[library]
        while len(started) < count:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            # For each connection, redis-py would parse all authorities that the system trusts.
            variables = environment() | Quorate.search_path() | {"SSL_CERT_FILE": os.devnull}
            process = subprocess.Popen([sys.executable, self._program], env=variables, **pipes)
            started.append(self._stack.enter_context(process))
            self._stack.callback(process.kill)
        return started[:count]


def ask_all(processes: list[subprocess.Popen[str]], question: object) -> list[str]:
    """Send each a line, then read a line from each."""
    for process in processes:
        print(json.dumps(question), file=process.stdin, flush=True)
    lines = [process.stdout.readline() for process in processes]
    if not all(lines):
        raise SystemExit("a calling process gave up")
    return lines


def check_exclusive(holds: Iterable[list[float]]) -> None:
    """No hold may begin before the one before it has ended."""
    for (_, left), (entered, _) in pairwise(sorted(holds)):
        if entered < left:
            raise SystemExit("two processes held the lock at the same time")


def measure(
    system: System, processes: list[subprocess.Popen[str]], job: caller.Job, seconds: float
) -> Row:
    """Let these processes call for so long, after a warm-up."""
    ask_all(processes, job)
    pids = system.pids + [process.pid for process in processes]
    first, others = time.monotonic(), machine.busy_seconds() - machine.cpu_seconds(pids)
    start = first + seconds * WARMUP_SHARE
    lines = ask_all(processes, [start, start + seconds])
    others = machine.busy_seconds() - machine.cpu_seconds(pids) - others
    noise = max(0.0, others) / (time.monotonic() - first) / (os.cpu_count() or 1)
    reports = [json.loads(line) for line in lines]
    check_exclusive(hold for report in reports for hold in report["holds"])
    latencies = sorted(each * 1000 for report in reports for each in report["latencies"])
    return {
        "ops_s": sum(report["calls"] for report in reports) / seconds,
        "p50_ms": quantile(latencies, 0.5),
        "p99_ms": quantile(latencies, 0.99),
        "max_ms": latencies[-1],
        "client_us": sum(report["cpu"] for report in reports) / len(latencies) * 1e6,
        "noise": noise,
    }


def takes_part(name: str, work: str, load: str) -> bool:
    """Whether a library has this call, and an interface for this load."""
    library = LIBRARIES[name]
    if name == "Redis, no library":
        return work == "command" and LOADS[load].prefers_asyncio
    if name == "quorate, 2 groups":
        return work != "command" and not LOADS[load].prefers_asyncio
    if work == "command" and library.system not in ("quorate", "redis"):
        return False
    return load != "asyncio" or library.asyncio is not None


def version(distribution: str) -> str | None:
    try:
        return metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return None


def installed_libraries(args: argparse.Namespace) -> dict[str, str]:
    """Their versions; leaves out the systems whose library is missing."""
    found = {}
    for name, library in LIBRARIES.items():
        if not library.distribution or library.system not in args.systems:
            continue
        if number := version(library.distribution):
            found[name] = number
        else:
            print(f"{name} is not installed: left out (pip install -e '.[bench]')", file=sys.stderr)
            args.systems.remove(library.system)
    if "redis-py" in found:
        parser = version("hiredis")
        found["redis-py"] += f" with hiredis {parser}" if parser else " without hiredis"
    return found


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = side_by_side(__doc__)
    add = parser.add_argument
    add("--work", type=names(WORKS), default=list(WORKS), metavar="A,B", help=",".join(WORKS))
    add("--loads", type=names(LOADS), default=list(LOADS), metavar="A,B", help=",".join(LOADS))
    add("--seconds", type=positive(float), default=1.0, help="of each turn (default: 1)")
    add("--keys", type=positive(int), default=1, help="chosen at random (default: 1)")
    add("--quick", action="store_true", help="only the rows of the README")
    add("--no-groups", action="store_true", help="without the two groups, whose idle nodes disturb")
    add("--without-tls", action="store_true", help="also measure a quorate that has no TLS")
    parser.set_defaults(rotations=5)
    args = parser.parse_args()
    args.rows = [(w, load) for w in args.work for load in WORKS[w][1] if load in args.loads]
    if args.quick:
        args.rows = [row for row in args.rows if row in headline.PROGRAM_ROWS]
    if not args.rows:
        parser.error("no row has this work and this load")
    return args


def start_clusters(
    stack: ExitStack, libraries: Iterable[str], args: argparse.Namespace
) -> dict[type[Secured], Secured]:
    """The clusters of these libraries, with their keys."""
    systems = {}
    for kind in dict.fromkeys(SECURED[name] for name in libraries):
        print(f"starting {kind.title}", file=sys.stderr)
        place = stack.enter_context(tempfile.TemporaryDirectory(dir=args.dir))
        system = systems[kind] = stack.enter_context(kind(Path(place)))
        system.start()
        system.fill(args.keys)
    return systems


def main() -> None:
    args = parse_arguments()
    versions = installed_libraries(args)
    results = begin(args, "programs", keys=args.keys, seconds_each=args.seconds)
    results.head["versions"] |= versions
    libraries = [name for name, library in LIBRARIES.items() if library.system in args.systems]
    if args.no_groups:
        libraries = [name for name in libraries if name != "quorate, 2 groups"]
    if not args.without_tls:
        libraries = [name for name in libraries if name != headline.WITHOUT_TLS]
    plan = [
        (work, load, *turn)
        for work, load in args.rows
        for turn in turns([n for n in libraries if takes_part(n, work, load)], args.rotations)
    ]
    results.add(syncs_s=machine.syncs_per_second(args.dir))
    with ExitStack() as stack:
        systems = start_clusters(stack, (name for *_, name in plan), args)
        progress = Progress(len(plan), len(plan) * (args.seconds * (1 + WARMUP_SHARE) + 0.2))
        started = Processes(stack)
        for work, load, rotation, name in plan:
            title, system = WORKS[work][0], systems[SECURED[name]]
            progress.step(f"{title}, {load}: {name}")
            count, tasks, prefers_asyncio = LOADS[load]
            processes = started.of(name, count)
            job = caller.Job(name, *system.target(), work, tasks, prefers_asyncio, args.keys)
            if rotation == 1:
                warmup = min(system.warmup_seconds, args.warmup)
                measure(system, processes, job, warmup * FIRST_TURN_SHARE)
                wait_calm([system])
            found = measure(system, processes, job, args.seconds)
            wait_calm([system])
            results.add(rotation=rotation, work=work, title=title, load=load, client=name, **found)
    progress.done()
    finish(args, results)
