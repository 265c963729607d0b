"""What several groups cost: start, idling, CPU of a write, a commit, and a client's death.

Start, idling, commits and deaths are those of ``quorate up --groups 4``. The CPU of a write is that
of group 1's nodes, in turn with a single cluster's; the other groups are stopped once the shard map
has been changed. A client is killed while it commits without a pause, until one leaves a lock.
"""

import argparse
import asyncio
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle
from pathlib import Path

import against
import groups_moves
import groups_regions
import groups_snapshots
import groups_stage
import machine
from command_line import Progress, begin, comparison, finish, positive
from compare import WORKS
from keys import KEYS
from results import Results
from run_load import Load
from systems import Quorate, ask

import quorate
from support.harness import environment, quorate_command
from support.ports import HOST, free_base_port

GROUPS = 4
LOADS = (("set-hot", "1x1"), ("set-hot", "64x16"), ("set", "64x16"), ("create", "64x16"))
KILLS_MAX = 50
WAITED_SECONDS_MIN = 0.3
COMMITTER = """
import sys, quorate
with quorate.connect_sync(sys.argv[1]) as client:
    for number in range(100_000):
        with client.transaction() as change:
            for path in sys.argv[2:]:
                change.set(path, b"")
        if number == 20:
            print(flush=True)
"""


@contextmanager
def up(directory: Path) -> Iterator[tuple[str, list[int], float]]:
    """New groups: an address, all processes, and the seconds until they were ready."""
    port = free_base_port(GROUPS)
    with tempfile.TemporaryDirectory(dir=directory) as place:
        flags = ["--groups", str(GROUPS), "--dir", place, "--base-port", str(port)]
        variables, began = environment() | Quorate.search_path(), time.monotonic()
        with subprocess.Popen(
            quorate_command("up", *flags), env=variables, stdout=subprocess.PIPE, text=True
        ) as process:
            try:
                said = ""
                while "ready:" not in said:
                    said += (line := process.stdout.readline())
                    if not line:
                        raise SystemExit(f"the groups did not start:\n{said}")
                pids = [process.pid, *map(int, re.findall(r"pid (\d+)", said))]
                assert len(pids) == 1 + 3 * GROUPS, said
                yield f"{HOST}:{port}", pids, time.monotonic() - began
            finally:
                process.terminate()
                process.communicate()


async def fill(server: str, keys: int) -> tuple[list[str], float]:
    """Spread a path and fill it; return a child in each group, and the largest group's share."""
    async with quorate.connect(server) as client:
        await client.spread("/accounts")
        paths = [f"/accounts/{number}" for number in range(keys)]
        for first in range(0, keys, 1_000):
            await asyncio.gather(*map(client.create, paths[first : first + 1_000]))
        assert len(await client.children("/accounts")) == keys
        owners = {await client.group_of(path): path for path in paths[:100]}
        servers = (await client.groups()).servers.values()
    return list(owners.values()), 100 * max(map(znodes_of, servers)) / keys


def znodes_of(servers: str) -> int:
    """All that one node of a group holds."""
    answer = ask(int(servers.rpartition(":")[2]), b"srvr")
    return int(re.findall(r"Node count: (\d+)", answer)[0])


def median_ms(calls: dict[str, Callable[[], object]], seconds: float) -> dict[str, float]:
    """The median latency of each call; they take turns."""
    taken: dict[str, list[float]] = {name: [] for name in calls}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for name, call in calls.items():
            for _ in range(10):
                began = time.perf_counter()
                call()
                taken[name].append(time.perf_counter() - began)
    return {name: 1000 * statistics.median(each) for name, each in taken.items()}


def measure_commits(server: str, paths: list[str], seconds: float, results: Results) -> None:
    def commit() -> None:
        with client.transaction() as change:
            for path in paths:
                change.set(path, b"")

    with quorate.connect_sync(server) as client:
        calls, turns = {path: partial(client.set, path, b"") for path in paths}, cycle(paths)
        calls |= {"commit": commit, "in turn": lambda: client.set(next(turns), b"")}
        found = median_ms(calls, seconds)
    lone_ms = statistics.mean(found[path] for path in paths)
    results.add(kind="", title="a lone write, ms", value=lone_ms)
    title = "a commit across two groups, in lone writes"
    results.add(kind="commit", title=title, value=found["commit"] / lone_ms)
    title = "the same, if the lone writes go to both in turn"
    results.add(kind="", title=title, value=found["commit"] / found["in turn"])


def seconds_until_free(server: str, paths: list[str]) -> float:
    command = [sys.executable, "-c", COMMITTER, server, *paths]
    variables = environment() | Quorate.search_path()
    with quorate.connect_sync(server) as client:
        for _ in range(KILLS_MAX):
            with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE) as victim:
                victim.stdout.readline()
                time.sleep(0.05)
                began = time.monotonic()
                victim.kill()
            for path in paths:
                client.set(path, b"")
            if (seconds := time.monotonic() - began) > WAITED_SECONDS_MIN:
                return seconds
    raise SystemExit("no killed client has left a lock")


def measure_up(args: argparse.Namespace, results: Results) -> None:
    with up(args.dir) as (server, pids, seconds):
        results.add(kind="ready", title=f"`up --groups {GROUPS}` is ready, s", value=seconds)
        time.sleep(3 * args.seconds)
        before, idle_seconds = machine.cpu_seconds(pids), 8 * args.seconds
        time.sleep(idle_seconds)
        percent = 100 * (machine.cpu_seconds(pids) - before) / idle_seconds
        results.add(kind="idle", title="its 13 processes idle, % of a core", value=percent)
        results.add(kind="", title="their memory, MiB", value=machine.resident_mib(pids))
        paths, share = asyncio.run(fill(server, args.keys // 5))
        results.add(kind="share", title="the largest share of a spread path, %", value=share)
        for pair in (paths[:2], paths[2:]):
            measure_commits(server, pair, 2 * args.seconds, results)
        title = "from kill -9 of a client until its paths are free, s"
        results.add(kind="freed", title=title, value=seconds_until_free(server, paths))


def first_group(stack: ExitStack, directory: Path, count: int, keys: int) -> Quorate:
    """Group 1 of so many, alone, with a shard in each of the others."""
    groups = stack.enter_context(groups_stage.started(directory, count))
    with quorate.connect_sync(groups.servers) as client:
        client.spread("/accounts")
        for group in range(2, count + 1):
            client.place(f"/placed-{group}", group=group)
    time.sleep(1)  # the supervisor forgets its transactions
    for group in range(2, count + 1):
        groups[group].kill_all()
    return groups_stage.warm_first(groups, keys)


def measure_cpu(args: argparse.Namespace, count: int, results: Results, progress: Progress) -> None:
    with ExitStack() as stack:
        single = against.start(stack, args.dir, None, args.keys)
        group = first_group(stack, args.dir, count, args.keys)
        for name, load in LOADS:
            work, rounds = WORKS[name], 3 * args.rotations
            title = f"CPU with {count} groups / with none: {work.title}, {load}"
            for alone, among in against.alternate(
                single, group, work, Load.parse(load), rounds, progress, 0.6 * args.seconds
            ):
                if alone.cpu_s_per_1000 and among.cpu_s_per_1000:  # a short turn may see no reply
                    ratio = among.cpu_s_per_1000 / alone.cpu_s_per_1000
                    results.add(kind="cpu", title=title, value=ratio)


def measure_near(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    for _ in range(args.rotations):
        progress.step(f"up --groups {GROUPS}")
        measure_up(args, results)
    for count in (2, 8):
        measure_cpu(args, count, results, progress)
    for count in groups_snapshots.COUNTS:
        groups_snapshots.measure_snapshots(args, count, results, progress)
    for _ in range(args.rotations):
        groups_moves.measure_moves(args, results, progress)


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--rotations", type=positive(int), default=4, help=f"starts of the groups{default}")
    add("--seconds", type=positive(float), default=1.0, help=f"scales every duration{default}")
    add("--keys", type=positive(int), default=KEYS, help=f"in the tree{default}")
    add("--apart-ms", type=positive(int), default=150, help=f"round trip between regions{default}")
    add("--regions-only", action="store_true", help="measure only the groups in two regions")
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "groups")
    steps, seconds = (1, 30) if args.regions_only else (10 + 6 * len(LOADS), 140)
    progress = Progress(args.rotations * steps, seconds * args.rotations * args.seconds)
    if not args.regions_only:
        measure_near(args, results, progress)
    for _ in range(args.rotations):
        groups_regions.measure_regions(args, results, progress)
    progress.done()
    finish(args, results)
