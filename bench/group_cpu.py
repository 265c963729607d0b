"""CPU of a write and of a group, on 1, 2 and 4 groups of three real nodes that all run at once.

Every group gets the same rate of writes, in the same bursts, so that few cores are enough.
"""

import argparse
import asyncio
import time
from contextlib import AsyncExitStack

import groups_stage
import machine
from command_line import Progress, begin, comparison, finish, positive, turns
from keys import VALUE_BYTES

import quorate
from support.groups import Groups
from support.harness import SteadyCluster

COUNTS = (1, 2, 4)
CLIENTS = 4
BURST = 16
PERIOD_SECONDS = 0.064


async def write(client: quorate.Client, path: str, delay: float, seconds: float) -> int:
    """Write in bursts for so long; return how often."""
    bursts, began = 0, time.monotonic()
    while time.monotonic() < began + seconds:
        await asyncio.sleep(began + delay + bursts * PERIOD_SECONDS - time.monotonic())
        await asyncio.gather(*(client.set(path, bytes(VALUE_BYTES)) for _ in range(BURST)))
        bursts += 1
    return bursts * BURST


async def measure(groups: Groups, seconds: float) -> dict[str, float]:
    pids, count = [node.process.pid for node in groups.nodes if node.process], len(groups.clusters)
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(quorate.connect(groups.servers)) for _ in range(CLIENTS)
        ]
        paths = [f"/of-group-{group}" for group in groups.clusters]
        for group, path in enumerate(paths, 1):
            await clients[0].create(path)
            if group > 1:
                await clients[0].place(path, group=group)

        async def load(length: float) -> int:
            for client in clients:
                await client.sync("/")
            pairs = [(client, path) for client in clients for path in paths]
            step = PERIOD_SECONDS / len(pairs)
            writers = (write(*pair, at * step, length) for at, pair in enumerate(pairs))
            return sum(await asyncio.gather(*writers))

        await load(seconds / 2)
        before, began = machine.cpu_seconds(pids), time.monotonic()
        writes = await load(seconds)
        loaded, taken = machine.cpu_seconds(pids), time.monotonic() - began
        await asyncio.sleep(seconds)
        idle = machine.cpu_seconds(pids) - loaded
    return {
        "rate": writes / taken / count,
        "write_us": (loaded - before) / writes * 1e6,
        "loaded": (loaded - before) / taken / count,
        "idle": idle / seconds / count,
        "memory_mib": machine.resident_mib(pids) / count,
    }


def run(args: argparse.Namespace, count: int) -> dict[str, float]:
    with groups_stage.started(args.dir, count, SteadyCluster) as groups:
        return asyncio.run(measure(groups, args.seconds))


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--rotations", type=positive(int), default=3, help=f"starts of the groups{default}")
    add("--seconds", type=positive(float), default=4.0, help=f"of writing, and of idling{default}")
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "group_cpu", burst=BURST, value_bytes=VALUE_BYTES)
    steps = args.rotations * len(COUNTS)
    progress = Progress(steps, steps * (4 + 2.5 * args.seconds))
    for rotation, count in turns(COUNTS, args.rotations):
        progress.step(f"{count} groups")
        results.add(rotation=rotation, groups=count, **run(args, count))
    progress.done()
    finish(args, results)
