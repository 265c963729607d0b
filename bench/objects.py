"""Commands of a replicated counter in an embedded member, beside PySyncObj.

Every system has three nodes. The callers are Python tasks in the leader's process; each waits for
its answer, and every answer is checked. PySyncObj writes nothing to disk; it runs with its default
timers and with 1 ms. Also measured: a local read. For commands from a client, see `programs`.

Exit code 1 if a local read takes 1 us.
"""

import importlib.util
import json
import statistics
import subprocess
import sys
import tempfile
import time
import timeit
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import object_peers
from command_line import Progress, parser, wait_until_idle
from systems import installed

import quorate
from quorate.objects.shipped import KeyValue
from support.harness import environment, wait_until
from support.ports import HOST, free_ports

Calling = Callable[[int, float], list[float]]
"""Runs this many callers for so many seconds, and returns their latencies."""

WARMUP_SECONDS = 0.3


@contextmanager
def embedded(system: str, directory: Path) -> Iterator[Calling]:
    def ask(callers: int, seconds: float) -> list[float]:
        for node in nodes:
            print([callers, seconds], file=node.stdin, flush=True)
            if latencies := json.loads(node.stdout.readline()):
                return latencies
        return []

    addresses, nodes = [f"{HOST}:{port}" for port in free_ports(3)], []
    with tempfile.TemporaryDirectory(dir=directory) as place, ExitStack() as stack:
        for number in "123":
            command = [sys.executable, object_peers.__file__, system, number, f"{place}/{number}"]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            nodes.append(subprocess.Popen([*command, *addresses], env=environment(), **pipes))
            stack.enter_context(nodes[-1])
            stack.callback(nodes[-1].kill)
        yield lambda *size: wait_until(partial(ask, *size), 30, f"{system} has a leader")


def local_reads_us(directory: Path) -> dict[str, float]:
    """CPU time of ``member.local`` and one look-up in a map of 100 kB."""
    with (
        tempfile.TemporaryDirectory(dir=directory) as place,
        quorate.member(1, place, objects=[KeyValue]) as member,
    ):
        values = member.client.object("/map", KeyValue)
        for number in range(100):
            values.set(str(number), bytes(1_000))
        read = "member.local('/map', KeyValue).items['7']"
        known = {"member": member, "KeyValue": KeyValue, "values": values}
        measure = partial(timeit.repeat, read, timer=time.thread_time, globals=known)
        unchanged = measure(number=100_000)
        changed = measure("values.set('7', bytes(1_000))", number=1, repeat=101)
    return {
        "local read": statistics.median(unchanged) * 10,
        "first local read after a change": statistics.median(changed) * 1e6,
    }


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--callers", type=int, default=64)
    add("--seconds", type=float, default=2.5, help="of each round (default: 2.5)")
    add("--rounds", type=int, default=3)
    add("--json", action="store_true", help="print one JSON object instead of a table")
    args = made.parse_args()
    if min(args.callers, args.seconds, args.rounds) <= 0:
        made.error("--callers, --seconds and --rounds must be above 0")
    versions = installed(["quorate"])
    systems = {"quorate": "quorate, embedded command"}
    if importlib.util.find_spec("pysyncobj"):
        systems["pysyncobj"] = "PySyncObj, no fsync"
        systems["pysyncobj-tuned"] = "PySyncObj, no fsync, 1 ms timers"
    else:
        print("PySyncObj is not installed: left out (pip install -e '.[bench]')", file=sys.stderr)
    busy = wait_until_idle(must=False)
    steps = len(systems) * args.rounds
    progress, rounds = Progress(steps, steps * args.seconds), defaultdict(list)
    for system, title in systems.items():
        with embedded(system, args.dir) as load:
            load(args.callers, WARMUP_SECONDS)
            for _ in range(args.rounds):
                progress.step(title)
                rounds[title].append(load(args.callers, args.seconds))
    progress.done()
    rows = {title: _figures(each, args.callers) for title, each in rounds.items()}
    reads = local_reads_us(args.dir)
    if args.json:
        print(json.dumps({"versions": versions, "busy": busy, "calls": rows, "reads_us": reads}))
    else:
        print(f"{f'{args.callers} callers':34} {'calls/s':>9} {'median ms':>10} {'99th ms':>9}")
        for title, row in rows.items():
            print("{:34} {:9,.0f} {:10.1f} {:9.1f}".format(title, *row.values()))
        print()
        print(*(f"{what}: {cost:,.2f} us" for what, cost in reads.items()), sep="\n")
        print(", ".join(f"{name} {version}" for name, version in versions.items()))
    return int(reads["local read"] >= 1)


def _figures(rounds: list[list[float]], callers: int) -> dict[str, float]:
    latencies = sorted(each for latencies in rounds for each in latencies)
    return {
        # Little's law: all callers wait all the time.
        "per_second": statistics.median(callers / statistics.fmean(each) for each in rounds),
        "median_ms": latencies[len(latencies) // 2] * 1000,
        "p99_ms": latencies[len(latencies) * 99 // 100] * 1000,
    }
