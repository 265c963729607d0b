"""One process of `feeds`: readers that follow the load generator's tree, and check what they get.

For each line of JSON on standard input (a ``Job``) it connects and prints "ready". The next line
says how many changes there are. When every reader has them all, it answers with a line of JSON.
"""

# ruff: noqa: PLC0415
import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from time import monotonic
from typing import Any, NamedTuple

from keys import VALUE_BYTES, key_name

TOP = "/keys"
PATIENCE_SECONDS = 120
OPENING_SECONDS = 0.3
"""For feeds and watches to open before the first write."""
GRPC_OPTIONS = {
    "grpc.enable_http_proxy": 0,
    "grpc.max_receive_message_length": -1,
    "grpc.use_local_subchannel_pool": 1,  # otherwise the clients of a process share connections
}


class Job(NamedTuple):
    """A reader for each address. At the cursor or revision ``after``, keys had these versions."""

    system: str
    work: str
    addresses: list[str]
    after: str
    versions: list[int]


def sent_at(value: bytes) -> float:
    """When the load generator submitted this value, by ``time.monotonic``."""
    return int.from_bytes(value[8:16]) / 1e9


class Tally:
    """What one reader has got."""

    def __init__(self, versions: dict[Any, int], *, is_timed: bool) -> None:
        self._versions, self._is_timed = dict(versions), is_timed
        self.delivered = self.skipped = self.resets = 0
        self.first_sent = self.last_seen = 0.0
        self.delays: list[float] = []

    def change(self, key: str | bytes, value: bytes, version: int) -> None:
        assert version == self._versions[key] + 1, f"a change of {key!r} is missing or repeated"
        assert len(value) == VALUE_BYTES
        self._versions[key] = version
        self.last_seen = monotonic()
        if self._is_timed:
            self.delays.append(self.last_seen - sent_at(value))
        if not self.delivered:
            self.first_sent = sent_at(value)
        self.delivered += 1

    def reset(self, versions: dict[str, int]) -> None:
        """A reset takes time, and delivers none of the changes that it replaces."""
        self.skipped += sum(versions[key] - known for key, known in self._versions.items())
        self._versions = {key: versions[key] for key in self._versions}
        self.resets += 1
        self.last_seen = monotonic()


Follow = Callable[[str, Tally], Coroutine[Any, Any, None]]


@asynccontextmanager
async def quorate_reader(address: str) -> AsyncIterator[Follow]:
    import quorate

    async def follow(after: str, tally: Tally) -> None:
        async with client.feed(TOP, after=after) as feed:
            async for batch in feed:
                if batch.is_reset:
                    tally.reset({path: znode.stat.version for path, znode in batch.znodes.items()})
                    continue
                for path, znode in batch.znodes.items():
                    tally.change(path, znode.data, znode.stat.version)

    async with quorate.connect(address) as client:
        yield follow


@asynccontextmanager
async def etcd_reader(address: str) -> AsyncIterator[Follow]:
    import aetcd

    async def follow(after: str, tally: Tally) -> None:
        async for event in await client.watch_prefix(TOP.encode(), start_revision=int(after) + 1):
            pair = event.kv
            tally.change(pair.key, pair.value, pair.version - 1)  # etcd counts the creation

    host, port = address.split(":")
    async with aetcd.Client(host, int(port), options=GRPC_OPTIONS) as client:
        await client.get(TOP.encode())  # gRPC connects at the first call
        yield follow


READERS = {"quorate": (quorate_reader, str), "etcd": (etcd_reader, str.encode)}
"""How a reader connects, and the type of its keys."""


async def changes_to_come() -> int:
    print("ready", flush=True)
    return int(await asyncio.to_thread(sys.stdin.readline))


async def run(job: Job) -> dict[str, Any]:
    reader, as_key = READERS[job.system]
    versions = {as_key(key_name(number)): each for number, each in enumerate(job.versions)}
    tallies = [Tally(versions, is_timed=job.work == "paced") for _ in job.addresses]
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        follows = [await stack.enter_async_context(reader(each)) for each in job.addresses]
        if job.work == "catch-up":
            changes = await changes_to_come()
        began, cpu = monotonic(), time.process_time()
        pairs = zip(follows, tallies, strict=True)
        tasks = [group.create_task(follow(job.after, tally)) for follow, tally in pairs]
        if job.work != "catch-up":
            await asyncio.sleep(OPENING_SECONDS)
            began, cpu = monotonic(), time.process_time()
            changes = await changes_to_come()
        end = monotonic() + PATIENCE_SECONDS
        while any(tally.delivered + tally.skipped != changes for tally in tallies):
            assert monotonic() < end, f"a reader did not get exactly {changes} changes"
            await asyncio.sleep(0.02)
        cpu = time.process_time() - cpu
        for task in tasks:
            task.cancel()
    resets = sum(tally.resets for tally in tallies)
    return {
        # The start of the load generator does not count, unless a reset may hide its first write.
        "began": began if resets else max(began, tallies[0].first_sent),
        "ended": max(tally.last_seen for tally in tallies),
        "delivered": sum(tally.delivered for tally in tallies),
        "resets": resets,
        "cpu": cpu,
        "delays": [delay for tally in tallies for delay in tally.delays],
    }


async def main() -> None:
    while line := sys.stdin.readline():
        print(json.dumps(await run(Job(*json.loads(line)))), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
