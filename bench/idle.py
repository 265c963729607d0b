"""What a client pays for things that only wait: jobs, caches, merging values, and a lock's queue.

The idle things are open in one blocking client; the row "nothing" shows what the client and three
nodes take without them. The waiters are tasks of one asyncio client. All figures are CPU time.
"""

import asyncio
import statistics
import time
from collections import defaultdict
from dataclasses import dataclass

import machine
from command_line import Progress, cluster, parser, positive, turns
from systems import Quorate

import quorate
from quorate import merging

ROUND_SECONDS = 5  # of the periodic checks of jobs and caches
SHARE_MAX_PERCENT = 2
QUEUE_FACTOR_MAX = 1.3


@dataclass
class Usage:
    total: merging.Count


def filled_cache(client: quorate.SyncClient, path: str) -> object:
    client.create(path, b"value")
    cache = client.cache(path)
    cache.get()
    return cache


OPENERS = {
    "nothing": lambda _client, _path: None,
    "jobs": lambda client, path: client.job(path, lambda _run: None, cron="0 3 1 1 *").open(),
    "caches": filled_cache,
    "merging values": lambda client, path: client.merging(path, Usage).open(),
}


def idle_percent(nodes: Quorate, kind: str, top: str, count: int) -> list[float]:
    """The shares of a core that the client and the nodes take."""

    def used_seconds() -> tuple[float, float]:
        return time.process_time(), machine.cpu_seconds(nodes.pids)

    with quorate.connect_sync(nodes.cluster.servers) as client:
        _kept = [OPENERS[kind](client, f"{top}-{number}") for number in range(count)]
        time.sleep(ROUND_SECONDS + 1 if kind == "jobs" else 1)  # a job sets its watch late
        before = used_seconds()
        time.sleep(ROUND_SECONDS)
        return [(b - a) / ROUND_SECONDS * 100 for a, b in zip(before, used_seconds(), strict=True)]


async def hold_us(hosts: str, waiters: int, queues: int) -> float:
    """The client's time for a hold, if so many tasks ask for the lock at once."""

    async def hold() -> None:
        async with client.lock("/queue"):
            await asyncio.sleep(0)

    async with quorate.connect(hosts) as client:
        await hold()
        before = time.process_time()
        for _ in range(queues):
            await asyncio.gather(*(hold() for _ in range(waiters)))
        return (time.process_time() - before) / (waiters * queues) * 1e6


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--rotations", type=positive(int), default=5)
    made.add_argument("--count", type=positive(int), default=1_000, help="things, and waiters")
    args = made.parse_args()
    many, few, rows = args.count, max(args.count // 10, 1), defaultdict(list)
    kinds = [*OPENERS, "waiters"]
    progress = Progress(args.rotations * len(kinds), 50 * args.rotations)
    with cluster("quorate", args.dir) as nodes:
        assert isinstance(nodes, Quorate)
        nodes.start()
        for rotation, kind in turns(kinds, args.rotations):
            progress.step(kind)
            if kind in OPENERS:
                rows[kind].append(idle_percent(nodes, kind, f"/{kind}-{rotation}", many))
            else:
                few_us = asyncio.run(hold_us(nodes.cluster.servers, few, 10))
                many_us = asyncio.run(hold_us(nodes.cluster.servers, many, 1))
                rows[kind].append([few_us, many_us, many_us / few_us])
    progress.done()
    medians = {kind: map(statistics.median, zip(*rows[kind], strict=True)) for kind in kinds}
    print(f"{many:,} idle things, share of a core (goal for the client: {SHARE_MAX_PERCENT} %)")
    for kind in OPENERS:
        print("  {:15} client {:5.2f} %   nodes {:5.2f} %".format(kind, *medians[kind]))
    few_us, many_us, factor = medians["waiters"]
    print(
        f"a hold: {many_us:,.0f} µs with {many:,} waiters, {few_us:,.0f} µs with {few:,}: "
        f"{factor:.2f} times (goal: {QUEUE_FACTOR_MAX})"
    )
