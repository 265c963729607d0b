"""What a write costs that many caches must hear of, beside a plain write and as many reads.

Each reader is a client with a session of its own; all are tasks of this process. A round is one
write, and then one read by every reader. The cost is the CPU time of the clients and of the
nodes; the time that a round takes is shown too.
"""

import asyncio
import statistics
import time
from collections import defaultdict
from contextlib import AsyncExitStack
from functools import partial

import machine
from command_line import Progress, cluster, parser, positive, turns
from systems import Quorate

import quorate

FACTOR_MAX = 4
PLAIN = "set, get"
KINDS = [PLAIN, "set, cache.get", "cache.set, cache.get"]


async def round_ms(nodes: Quorate, kind: str, readers: int, rounds: int) -> list[float]:
    """The CPU time of a round, and how long it takes."""

    def used_seconds() -> tuple[float, float]:
        return time.process_time() + machine.cpu_seconds(nodes.pids), time.perf_counter()

    async with AsyncExitStack() as stack:
        writer, *clients = [
            await stack.enter_async_context(quorate.connect(nodes.cluster.servers))
            for _ in range(readers + 1)
        ]
        await writer.ensure(path := "/value")
        write = writer.cache(path).set if kind.startswith("cache") else partial(writer.set, path)
        reads = [partial(it.get, path) if kind == PLAIN else it.cache(path).get for it in clients]
        before = used_seconds()
        for number in range(-1, rounds):
            if not number:
                before = used_seconds()
            await write(b"%d" % number)
            await asyncio.gather(*(read() for read in reads))
        return [(b - a) / rounds * 1_000 for a, b in zip(before, used_seconds(), strict=True)]


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--rotations", type=positive(int), default=5)
    made.add_argument("--readers", type=positive(int), default=50)
    made.add_argument("--nodes", type=positive(int), default=1)
    made.add_argument("--rounds", type=positive(int), default=200)
    args, rows = made.parse_args(), defaultdict(list)
    progress = Progress(args.rotations * len(KINDS), 10 * args.rotations)
    with cluster("quorate", args.dir, args.nodes) as nodes:
        assert isinstance(nodes, Quorate)
        nodes.start()
        for _, kind in turns(KINDS, args.rotations):
            progress.step(kind)
            rows[kind].append(asyncio.run(round_ms(nodes, kind, args.readers, args.rounds)))
    progress.done()
    medians = {it: [*map(statistics.median, zip(*rows[it], strict=True))] for it in KINDS}
    print(f"a write and {args.readers} reads (goal on one node: {FACTOR_MAX} times the CPU)")
    for kind, (cpu_ms, took_ms) in medians.items():
        cpu, took = cpu_ms / medians[PLAIN][0], took_ms / medians[PLAIN][1]
        print(f"  {kind:21} CPU {cpu_ms:6.2f} ms ({cpu:.1f} times)", end="")
        print(f"   takes {took_ms:6.2f} ms ({took:.1f} times)")
