"""What users' classes pay for running in a runner, compared with another checkout.

Two clusters of three run at once, and short loads alternate between them. The table has the median
rates, and the median and quartiles of the paired ratios. Callers are tasks of one client.

Exit code 1 if a user's class keeps less than half its rate for one caller, or 0.8 of it for 64.
"""

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import quorate
from quorate.objects.shipped import Counter

SECONDS = 0.4
KEYS = 1_000
GOALS = {1: 0.5, 64: 0.8}

Send = Callable[[int], Awaitable[Any]]


@dataclass
class Tally:
    value: int = 0

    @quorate.command
    def add(self) -> int:
        self.value += 1
        return self.value


@dataclass
class Shelf:
    items: dict[str, bytes] = field(default_factory=dict)

    @quorate.command
    def put(self, key: str, value: bytes) -> None:
        self.items[key] = value

    @quorate.query
    def get(self, key: str) -> bytes:
        return self.items[key]


async def loads(client: quorate.Client) -> dict[str, Send]:
    """By title: sends call number n."""
    tally: Any = client.object("/tally", Tally)
    shelf: Any = client.object("/shelf", Shelf)
    counter: Any = client.object("/counter", Counter)
    await asyncio.gather(*(shelf.put(str(key), bytes(100)) for key in range(KEYS)))
    return {
        "own counter": lambda _: tally.add(),
        "own map of 100 kB, put": lambda n: shelf.put(str(n % KEYS), n.to_bytes(100)),
        "own map of 100 kB, query": lambda n: shelf.get(str(n % KEYS)),
        "shipped counter": lambda _: counter.add(),
    }


async def rate(send: Send, callers: int, numbers: count[int]) -> float:
    async def caller() -> int:
        calls = 0
        while time.monotonic() < began + SECONDS:
            await send(next(numbers))
            calls += 1
        return calls

    began = time.monotonic()
    calls = sum(await asyncio.gather(*(caller() for _ in range(callers))))
    return calls / (time.monotonic() - began)


async def compare(servers: list[str], rounds: int) -> bool:
    """Print a row for each load; return whether all keep their share."""
    is_met, numbers = True, count()
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(quorate.connect(each)) for each in servers]
        before, now = [await loads(client) for client in clients]
        print(f"{'calls/s':26} callers  in the node  in a runner  ratio  quartiles")
        for title, callers in [(title, callers) for title in now for callers in GOALS]:
            pairs = []
            for number in range(rounds + 1):
                order = (before, now) if number % 2 else (now, before)
                rates = {id(each): await rate(each[title], callers, numbers) for each in order}
                pairs.append((rates[id(before)], rates[id(now)]))
            old, new = (median(each) for each in zip(*pairs[1:], strict=True))
            low, ratio, high = quantiles([new / old for old, new in pairs[1:]])
            is_met &= not title.startswith("own") or ratio >= GOALS[callers]
            figures = f"{old:12,.0f} {new:12,.0f} {ratio:6.2f}  {low:.2f} to {high:.2f}"
            print(f"{title:26} {callers:7} {figures}", flush=True)
    return is_met


def main() -> int:
    from command_line import checkout, parser, wait_until_idle  # noqa: PLC0415 - not in the nodes

    from support.harness import Cluster  # noqa: PLC0415

    made = parser(__doc__)
    made.add_argument("against", type=checkout, metavar="CHECKOUT", help="compare with this one")
    made.add_argument("--rounds", type=int, default=12, help="pairs for each load (default: 12)")
    made.add_argument("--leader", action="store_true", help="connect to it, not to a follower")
    args = made.parse_args()
    wait_until_idle(must=False)
    options = ["--objects", f"{__file__}:Tally,Shelf,quorate.objects.shipped:Counter"]
    with tempfile.TemporaryDirectory(dir=args.dir) as name, ExitStack() as stack:
        before = stack.enter_context(Cluster(Path(name, "before"), 3, options))
        now = stack.enter_context(Cluster(Path(name, "now"), 3, options))
        for node in before.nodes.values():
            node.environ = {"PYTHONPATH": str(args.against / "src")}
        servers = []
        for cluster in (before, now):
            cluster.start()
            leader = cluster.leader()
            nodes = [node for node in cluster.nodes.values() if (node is leader) == args.leader]
            servers.append(nodes[0].server)
        return 0 if asyncio.run(compare(servers, args.rounds)) else 1
