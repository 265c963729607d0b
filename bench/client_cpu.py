"""Client CPU per read, for quorate's clients and kazoo.

Runs one local node and measures only the client process, so results are usable on a busy machine,
though they rise with its load. Prints medians of ``--rounds`` rounds.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from command_line import cluster, parser
from kazoo.client import KazooClient

import quorate

LONE, TOGETHER = 2_000, 10_000
PATH = "/measured"
found_us: dict[str, list[float]] = defaultdict(list)


@contextmanager
def metered(name: str, count: int) -> Iterator[None]:
    """Note the CPU time of this process for each of ``count`` requests."""
    before = time.process_time()
    yield
    found_us[name].append((time.process_time() - before) / count * 1e6)


async def own_asyncio(hosts: str) -> None:
    """The asyncio client: one request after another, then many at once."""
    async with quorate.connect(hosts) as client:
        await client.get(PATH)
        with metered("quorate, one by one", LONE):
            for _ in range(LONE):
                await client.get(PATH)
        with metered("quorate, together", TOGETHER):
            await asyncio.gather(*[client.get(PATH) for _ in range(TOGETHER)])


def own_blocking(hosts: str) -> None:
    """The blocking client."""
    with quorate.connect_sync(hosts) as client:
        client.get(PATH)
        with metered("quorate, blocking", LONE):
            for _ in range(LONE):
                client.get(PATH)


def kazoo(hosts: str) -> None:
    """The same with kazoo."""
    client = KazooClient(hosts)
    client.start()
    client.get(PATH)
    with metered("kazoo, one by one", LONE):
        for _ in range(LONE):
            client.get(PATH)
    with metered("kazoo, together", TOGETHER):
        for answer in [client.get_async(PATH) for _ in range(TOGETHER)]:
            answer.get()
    client.stop()
    client.close()


def main() -> None:
    made = parser(__doc__)
    made.add_argument("--rounds", type=int, default=5)
    args = made.parse_args()
    with cluster("quorate", args.dir, 1) as node:
        node.start()
        hosts = node.address(1)
        with quorate.connect_sync(hosts) as client:
            client.create(PATH, bytes(128))
        for _ in range(args.rounds):
            asyncio.run(own_asyncio(hosts))
            own_blocking(hosts)
            kazoo(hosts)
    for name, figures in found_us.items():
        print(f"{name:22} {statistics.median(figures):7.0f} us of CPU per read")
