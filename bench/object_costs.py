"""What replicated objects cost the nodes: CPU per command, and the pauses of an upgrade.

CPU is that of three nodes, divided by three, under 64 callers. For the upgrade, the nodes get a
class with one more field in a rolling restart. From the last node's return until every object is
converted, a client writes one znode again and again, and notes its longest wait.

Exit code 1 if the upgrade causes an election, or a wait of more than 100 ms.
"""

import asyncio
import json
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from typing import Any

from command_line import Progress, parser, wait_until_idle
from machine import cpu_seconds

import quorate
from quorate.objects.shipped import SharedCounter, SharedKeyValue, SharedQueue
from support.harness import Cluster

CALLERS = 64
SHIPPED = ["--objects", "quorate.objects.shipped:Counter,KeyValue,Queue"]
STOCK = """
from dataclasses import dataclass, field

@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)

    def put(self, item: str) -> None:
        self.left[item] = self.left.get(item, 0) + 1
"""


def loads(client: quorate.Client) -> dict[str, Callable[[int], Awaitable[Any]]]:
    """By title: sends command number n."""
    counter, pairs = client.object("/n", SharedCounter), client.object("/map", SharedKeyValue)
    queue, receipts = client.object("/queue", SharedQueue), []
    many = [client.object(f"/many/{number}", SharedCounter) for number in range(5_000)]

    async def work(number: int) -> None:
        if number % 3 == 0 or number < 1_000:
            await queue.put(bytes(100))
        elif number % 3 == 1 or not receipts:
            receipts.append((await queue.take()).receipt)
        else:
            await queue.ack(receipts.pop())

    return {
        "Counter.add": lambda _: counter.add(),
        "Counter.add, 5,000 objects in turn": lambda number: many[number % len(many)].add(),
        "KeyValue.set, 1,000 keys": lambda number: pairs.set(str(number % 1_000), bytes(100)),
        "Queue.put, take and ack, 1,000 jobs": work,
    }


async def cpu_us(cluster: Cluster, commands: int, progress: Progress) -> dict[str, float]:
    async def run(send: Callable[[int], Awaitable[Any]], numbers: range) -> float:
        async def caller() -> None:
            for number in todo:
                await send(number)

        todo, before = iter(numbers), cpu_seconds(pids)
        await asyncio.gather(*(caller() for _ in range(CALLERS)))
        return (cpu_seconds(pids) - before) / len(pids) / len(numbers) * 1e6

    pids, figures = [node.process.pid for node in cluster.nodes.values()], {}
    async with quorate.connect(cluster.leader().server) as client:
        for title, send in loads(client).items():
            progress.step(title)
            rounds = [await run(send, range(n * commands, (n + 1) * commands)) for n in range(4)]
            figures[title] = statistics.median(rounds[1:])
    return figures


async def upgrade(cluster: Cluster, source: Path, objects: int) -> dict[str, float]:
    namespace: dict[str, Any] = {}
    exec(STOCK, namespace)
    stock = namespace["Stock"]
    async with quorate.connect(cluster.servers, session_timeout_ms=30_000) as client:
        await client.ensure("/stock")
        for first in range(0, objects, 500):
            paths = [f"/stock/{number}" for number in range(first, min(objects, first + 500))]
            await asyncio.gather(*(client.object(path, stock).put("apple") for path in paths))
    source.write_text(STOCK + '    note: str = ""\n')
    waiting = list(cluster.nodes.values())
    while waiting:  # the leader goes first, so that the last restart causes no election
        node = cluster.leader() if cluster.leader() in waiting else waiting[0]
        waiting.remove(node)
        node.terminate()
        if waiting:
            node.start()
            cluster.wait_serving(120)
    leader = cluster.leader()
    async with quorate.connect(leader.server, session_timeout_ms=30_000) as client:
        await client.ensure("/probe")
        epoch, waits, began = leader.status()["epoch"], [], time.monotonic()
        node.start()
        for number in count():
            sent = time.monotonic()
            await client.set("/probe", b"")
            waits.append(time.monotonic() - sent)
            if number % 20 == 0 and (await client.exists(paths[-1])).version > 1:
                break
            await asyncio.sleep(0.002)
        seconds = time.monotonic() - began
    return {
        "objects": objects,
        "seconds": round(seconds, 1),
        "elections": cluster.leader().status()["epoch"] - epoch,
        "longest_wait_ms": round(max(waits) * 1000, 1),
    }


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--commands", type=int, default=20_000, help="in each of four rounds; 0: none")
    add("--objects", type=int, default=100_000, help="to upgrade; 0: none")
    add("--json", action="store_true", help="print one JSON object instead of a table")
    args = made.parse_args()
    busy, progress = wait_until_idle(must=False), Progress(5, 120)
    cpu, upgraded = {}, {}
    with tempfile.TemporaryDirectory(dir=args.dir) as name:
        place, source = Path(name), Path(name, "stock.py")
        if args.commands > 0:
            with Cluster(place / "cpu", 3, SHIPPED) as cluster:
                cluster.start()
                cpu = asyncio.run(cpu_us(cluster, args.commands, progress))
        if args.objects > 0:
            progress.step("upgrade")
            source.write_text(STOCK)
            with Cluster(place / "upgrade", 3, ["--objects", f"{source}:Stock"]) as cluster:
                cluster.start()
                upgraded = asyncio.run(upgrade(cluster, source, args.objects))
    progress.done()
    if args.json:
        print(json.dumps({"busy": busy, "cpu_us": cpu, "upgrade": upgraded}))
    else:
        for title, us in cpu.items():
            print(f"{title:40} {us:6.1f} us of CPU per node")
        for title, figure in upgraded.items():
            print(f"{'upgrade: ' + title.replace('_', ' '):40} {figure:,}")
    return int(bool(upgraded) and (upgraded["elections"] > 0 or upgraded["longest_wait_ms"] > 100))
