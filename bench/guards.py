"""What a ``set`` costs in the block of a lock, against one outside, on a running cluster.

    python bench/guards.py 127.0.0.1:2181

Rounds of both kinds alternate, and each line ends with the median ratio of a pair. With several
groups (``quorate up --groups 2``) it also measures a lock that is in another group than its data.
"""

import asyncio
import sys
import time
from contextlib import nullcontext
from statistics import median

import quorate

ROUNDS, CALLS = 101, 64
"""A round has so many calls of each task, so that taking the lock is no part of their time."""
NEAR, FAR, LOCK = "/bench-guards/near", "/bench-guards/far", "/bench-guards/lock"
VALUE = bytes(128)


def report(name: str, plain: list[float], guarded: list[float], tasks: int = 1) -> None:
    """Print the time of one call of either kind."""
    outside, inside = (median(each) / CALLS / tasks * 1e6 for each in (plain, guarded))
    ratio = median(one / other for one, other in zip(guarded, plain, strict=True))
    print(f"{name:44} {outside:7.1f} µs outside {inside:7.1f} µs inside {ratio:6.3f}")


def measure_blocking(client: quorate.SyncClient, name: str, path: str) -> None:
    """One thread."""
    seconds: tuple[list[float], list[float]] = ([], [])
    for turn in range(2 * ROUNDS):
        with client.lock(LOCK) if turn % 2 else nullcontext():
            began = time.perf_counter()
            for _ in range(CALLS):
                client.set(path, VALUE)
            seconds[turn % 2].append(time.perf_counter() - began)
    report(f"{name}, blocking", *seconds)


async def measure_asyncio(hosts: str, name: str, path: str, tasks: int) -> None:
    """So many tasks, each with one call at a time."""
    seconds: tuple[list[float], list[float]] = ([], [])

    async def write() -> None:
        for _ in range(CALLS):
            await client.set(path, VALUE)

    async with quorate.connect(hosts) as client:
        for turn in range(2 * ROUNDS):
            async with client.lock(LOCK) if turn % 2 else nullcontext():
                began = time.perf_counter()
                await asyncio.gather(*(write() for _ in range(tasks)))
                seconds[turn % 2].append(time.perf_counter() - began)
    report(f"{name}, asyncio with {tasks} at once", *seconds, tasks)


def main(hosts: str) -> None:
    """Measure both clients, and remove the znodes."""
    with quorate.connect_sync(hosts) as client:
        client.ensure(NEAR)
        client.place(FAR, group=2)
        cases = {"one group": NEAR}
        if client.group_of(FAR) != client.group_of(LOCK):
            cases["across groups"] = FAR
        for name, path in cases.items():
            measure_blocking(client, name, path)
            for tasks in (1, 64):
                asyncio.run(measure_asyncio(hosts, name, path, tasks))
        client.delete("/bench-guards", recursive=True)


if __name__ == "__main__":
    main(sys.argv[1])
