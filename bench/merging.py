"""What merging values cost: an update beside redis-py's INCR, and a crowd of processes.

Redis is one server without persistence, its fastest form. The crowd runs at the lowest priority,
so that it leaves the nodes their share of the cores.
"""

import argparse
import multiprocessing
import os
import statistics
import tempfile
import time
import timeit
from dataclasses import dataclass
from pathlib import Path

from command_line import Progress, begin, comparison, finish, positive
from results import Results
from systems import HOST, Quorate, Redis

import quorate
from quorate import merging

WAIT_MS = 120_000
CHANGES = 20


@dataclass
class Usage:
    total: merging.Count
    requests: merging.Map[str, merging.Count]
    ready: merging.Count
    changes: merging.Set[float]
    delays_ms: merging.Map[float, merging.Max[float]]


def measure_updates(client: quorate.SyncClient, server: Redis, results: Results) -> None:
    import redis  # noqa: PLC0415 - of the extra `bench`

    with client.merging("/one", Usage) as usage, redis.Redis(HOST, server.ports[1][0]) as peer:
        peer.config_set("appendonly", "no")
        names = {"usage": usage, "peer": peer}
        incr_us = timeit.timeit("peer.incr('acme')", globals=names, number=10_000) * 100
        results.add(kind="", title="redis-py's `INCR`, µs", value=incr_us)
        for text in ("usage.state.total.add(1)", 'usage.state.requests["acme"].add(1)'):
            update_us = timeit.timeit(text, globals=names, number=2_000_000) / 2
            results.add(kind="update", title=f"`{text}`, µs", value=update_us)
            results.add(kind="factor", title=f"`INCR` / `{text}`", value=incr_us / update_us)


def work(hosts: str, path: str, pause_seconds: float) -> int:
    """Update from the first change until the seal, and note how late each change is seen."""
    os.nice(19)
    made, seen = 0, set[float]()
    with quorate.connect_sync(hosts) as client, client.merging(path, Usage) as usage:
        state = usage.state
        state.ready.add()
        usage.when(lambda u: u.changes.size_at_least(1), timeout_ms=WAIT_MS)
        end = time.monotonic() + WAIT_MS / 1_000
        try:
            while time.monotonic() < end:
                state.requests["acme"].add(1)
                made += 1
                if len(state.changes) > len(seen):
                    for change in state.changes.so_far() - seen:
                        state.delays_ms[change].offer((time.monotonic() - change) * 1_000)
                        seen.add(change)
                if pause_seconds:
                    time.sleep(pause_seconds)
        except merging.Sealed:
            return made
    raise TimeoutError("no seal came")


def measure_crowd(
    client: quorate.SyncClient, nodes: Quorate, count: int, pause_ms: int, results: Results
) -> None:
    path, leader = f"/crowd-{time.monotonic_ns()}", nodes.cluster.leader()
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["merging"])
    with client.merging(path, Usage) as usage, context.Pool(count) as pool:
        made = pool.starmap_async(work, [(nodes.cluster.servers, path, pause_ms / 1e3)] * count, 1)
        usage.when(lambda u: u.ready.at_least(count), timeout_ms=WAIT_MS)
        began, before = time.monotonic(), leader.status()
        for _ in range(CHANGES):
            usage.state.changes.add(time.monotonic())
            time.sleep(0.437)  # out of step with the intervals
        after, seconds = leader.status(), time.monotonic() - began
        time.sleep(2)
        final = usage.seal(timeout_ms=WAIT_MS)
        error = sum(made.get(WAIT_MS / 1_000)) - final.requests["acme"].so_far()
    delays_ms = final.delays_ms.so_far().values()
    who = f"{count} processes, {f'an update every {pause_ms} ms' if pause_ms else 'no pause'}"
    for kind, title, value in (
        ("entries", "log entries/s", (after["commit_index"] - before["commit_index"]) / seconds),
        ("entries", "writes/s", (after["zxid"] - before["zxid"]) / seconds),
        ("delay", "until all see a change, median ms", statistics.median(delays_ms)),
        ("delay", "until all see a change, longest ms", max(delays_ms)),
        ("error", "updates made, less those sealed", abs(error)),
    ):
        results.add(kind=kind, title=f"{who}: {title}", value=value)


def measure(args: argparse.Namespace, place: Path, results: Results) -> None:
    progress = Progress(args.rotations, 35 * args.rotations)
    with Quorate(place / "quorate") as nodes, Redis(place / "redis", 1) as server:
        nodes.start()
        server.start()
        with quorate.connect_sync(nodes.cluster.servers) as client:
            for rotation in range(args.rotations):
                progress.step(f"round {rotation + 1}")
                measure_updates(client, server, results)
                for pause_ms in (0, 10):
                    measure_crowd(client, nodes, args.processes, pause_ms, results)
    progress.done()


def main() -> None:
    parser = comparison(__doc__, ("quorate", "redis"))
    parser.add_argument("--rotations", type=positive(int), default=3)
    parser.add_argument("--processes", type=positive(int), default=50)
    args = parser.parse_args()
    results = begin(args, "merging")
    if "redis" not in args.systems:
        raise SystemExit("this needs Redis: make bench-peers")
    with tempfile.TemporaryDirectory(dir=args.dir) as place:
        measure(args, Path(place), results)
    finish(args, results)
