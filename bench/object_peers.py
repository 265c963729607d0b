"""The counter of objects.py as a member of quorate or of PySyncObj, one process per node.

    python object_peers.py quorate|pysyncobj|pysyncobj-tuned NUMBER DIRECTORY ADDRESS...

Reads a number of callers and of seconds from each line of standard input. The leader then runs the
callers in its own process and prints their latencies; the other nodes print an empty list.
"""

import asyncio
import json
import logging
import sys
import threading
import time
from collections.abc import Awaitable, Callable

from caller import check_counted

import quorate
from quorate.objects.shipped import Counter, SharedCounter

PYSYNCOBJ_TICK_SECONDS = 0.001


async def closed_loop(
    call: Callable[[], Awaitable[int]], callers: int, seconds: float
) -> list[float]:
    """Each caller waits for one answer before its next call; returns all latencies in seconds."""
    latencies, answers, end = [], [], time.perf_counter() + seconds

    async def caller() -> None:
        while (started := time.perf_counter()) < end:
            answers.append(await call())
            latencies.append(time.perf_counter() - started)

    await asyncio.gather(*(caller() for _ in range(callers)))
    check_counted(answers)
    return latencies


async def run_quorate(number: int, directory: str, addresses: list[str]) -> None:
    logging.basicConfig(level=logging.ERROR)  # peers that start later cause warnings
    peers = dict(enumerate(addresses, 1))
    async with quorate.member(number, directory, peers=peers, objects=[Counter]) as member:
        add = member.client.object("/counter", SharedCounter).add
        while line := await asyncio.to_thread(sys.stdin.readline):
            leads = member.leader == number
            print(await closed_loop(add, *json.loads(line)) if leads else [], flush=True)


def run_pysyncobj(number: int, addresses: list[str], *, is_tuned: bool) -> None:
    from pysyncobj import SyncObj, SyncObjConf  # noqa: PLC0415 - optional
    from pysyncobj.batteries import ReplCounter  # noqa: PLC0415

    tick = dict.fromkeys(("autoTickPeriod", "appendEntriesPeriod"), PYSYNCOBJ_TICK_SECONDS)
    counter, own = ReplCounter(), addresses.pop(number - 1)
    node = SyncObj(own, addresses, SyncObjConf(**tick if is_tuned else {}), consumers=[counter])
    node.waitReady()

    def measure(callers: int, seconds: float) -> list[float]:
        """Callers are chains of callbacks in PySyncObj's thread, which saves thread switches."""
        latencies, answers, end = [], [], time.perf_counter() + seconds
        ended = threading.Semaphore(0)

        def call() -> None:
            def answered(value: int, _error: int) -> None:
                answers.append(value)
                latencies.append(time.perf_counter() - started)
                call()

            if (started := time.perf_counter()) < end:
                counter.inc(callback=answered)
            else:
                ended.release()

        for _ in range(callers):
            call()
        assert all(ended.acquire(timeout=seconds + 30) for _ in range(callers))
        check_counted(answers)
        return latencies

    for line in sys.stdin:
        leads = node.getStatus()["leader"] == node.selfNode
        print(measure(*json.loads(line)) if leads else [], flush=True)


if __name__ == "__main__":
    system, node_number, data, *members = sys.argv[1:]
    if system == "quorate":
        asyncio.run(run_quorate(int(node_number), data, members))
    else:
        run_pysyncobj(int(node_number), members, is_tuned=system == "pysyncobj-tuned")
