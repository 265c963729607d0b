"""Commands of a replicated counter beside setData, PySyncObj and a Redis script with WAIT 1.

Every system has three nodes. The callers are Python tasks in one process, at the leader; each waits
for its answer, and every answer is checked. quorate's callers share one client. Redis's have a
connection each, because WAIT blocks one. PySyncObj writes nothing to disk; it runs with its default
timers and with 1 ms. Also measured: a local read in an embedded member.

Exit code 1 if commands reach less than half of setData's rate, or a local read takes 1 us.
"""

from __future__ import annotations

import asyncio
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
from contextlib import AsyncExitStack, ExitStack, contextmanager
from functools import partial
from pathlib import Path

import object_peers
from command_line import Progress, cluster, parser, wait_until_idle
from object_peers import closed_loop
from systems import installed

import quorate
from quorate.objects.shipped import KeyValue, SharedCounter
from support.harness import environment, wait_until
from support.ports import HOST, free_ports

Loads = dict[str, Callable[[int, float], list[float]]]
"""By title: runs this many callers for so many seconds, and returns their latencies."""

SET_DATA, HOSTED = "quorate, setData", "quorate, hosted command"
WARMUP_SECONDS = 0.3


@contextmanager
def hosted(directory: Path) -> Iterator[Loads]:
    async def load(title: str, callers: int, seconds: float) -> list[float]:
        async def set_data() -> int:
            return (await client.set("/plain", bytes(8))).version

        async with quorate.connect(nodes.addresses(1)) as client:
            await client.update("/plain", lambda _: b"")
            call = set_data if title == SET_DATA else client.object("/counter", SharedCounter).add
            return await closed_loop(call, callers, seconds)

    with cluster(
        "quorate", directory, 3, ["--objects", "quorate.objects.shipped:Counter"]
    ) as nodes:
        nodes.start()
        yield {
            SET_DATA: lambda *size: asyncio.run(load(SET_DATA, *size)),
            HOSTED: lambda *size: asyncio.run(load(HOSTED, *size)),
        }


@contextmanager
def embedded(system: str, title: str, directory: Path) -> Iterator[Loads]:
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
        yield {title: lambda *size: wait_until(partial(ask, *size), 30, f"{title} has a leader")}


@contextmanager
def redis(directory: Path) -> Iterator[Loads]:
    async def load(callers: int, seconds: float) -> list[float]:
        async def call() -> int:
            reader, writer = connection = idle.pop()
            writer.write(request)
            value, replicas = await reader.readline(), await reader.readline()
            assert int(replicas[1:]) >= 1
            idle.append(connection)
            return int(value[1:])

        async with AsyncExitStack() as stack:
            idle = [await asyncio.open_connection(HOST, nodes.ports[1][0]) for _ in range(callers)]
            for _, writer in idle:
                stack.callback(writer.close)
            reader, writer = idle[0]
            writer.write(b"SCRIPT LOAD \"return redis.call('INCR', KEYS[1])\"\r\n")
            await reader.readline()
            script = (await reader.readline()).strip()
            request = b"EVALSHA %s 1 counter\r\nWAIT 1 10000\r\n" % script
            return await closed_loop(call, callers, seconds)

    with cluster("redis", directory) as nodes:
        nodes.start()
        yield {"Redis script, WAIT 1": lambda *size: asyncio.run(load(*size))}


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
    versions = installed(["quorate", "redis"])
    systems = [hosted, partial(embedded, "quorate", "quorate, embedded command")]
    if importlib.util.find_spec("pysyncobj"):
        systems.append(partial(embedded, "pysyncobj", "PySyncObj, no fsync"))
        systems.append(partial(embedded, "pysyncobj-tuned", "PySyncObj, no fsync, 1 ms timers"))
    else:
        print("PySyncObj is not installed: left out (pip install -e '.[bench]')", file=sys.stderr)
    systems += [redis] * ("redis" in versions)
    busy = wait_until_idle(must=False)
    steps = (len(systems) + 1) * args.rounds
    progress, rounds = Progress(steps, steps * args.seconds), defaultdict(list)
    for system in systems:
        with system(args.dir) as loads:
            for load in loads.values():
                load(args.callers, WARMUP_SECONDS)
            for title, load in [*loads.items()] * args.rounds:
                progress.step(title)
                rounds[title].append(load(args.callers, args.seconds))
    progress.done()
    rows = {title: _figures(each, args.callers) for title, each in rounds.items()}
    share, reads = (
        rows[HOSTED]["per_second"] / rows[SET_DATA]["per_second"],
        local_reads_us(args.dir),
    )
    if args.json:
        print(json.dumps({"versions": versions, "busy": busy, "calls": rows, "reads_us": reads}))
    else:
        print(f"{f'{args.callers} callers':34} {'calls/s':>9} {'median ms':>10} {'99th ms':>9}")
        for title, row in rows.items():
            print("{:34} {:9,.0f} {:10.1f} {:9.1f}".format(title, *row.values()))
        print(f"\ncommands reach {share:.0%} of setData's rate")
        print(*(f"{what}: {cost:,.2f} us" for what, cost in reads.items()), sep="\n")
        print(", ".join(f"{name} {version}" for name, version in versions.items()))
    return int(share < 0.5 or reads["local read"] >= 1)


def _figures(rounds: list[list[float]], callers: int) -> dict[str, float]:
    latencies = sorted(each for latencies in rounds for each in latencies)
    return {
        # Little's law: all callers wait all the time.
        "per_second": statistics.median(callers / statistics.fmean(each) for each in rounds),
        "median_ms": latencies[len(latencies) // 2] * 1000,
        "p99_ms": latencies[len(latencies) * 99 // 100] * 1000,
    }
