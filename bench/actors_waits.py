"""The longest call while a worker fails, leaves or joins; a part of ``python bench actors``.

One of two workers is struck, and then replaced. Each partition has a caller that sends a command
twenty times a second.
"""

import argparse
import asyncio
import random
import signal
import time
from collections.abc import Callable
from functools import partial

from actors_class import Tally
from actors_stage import Stage, staged
from command_line import Progress
from results import Results

import quorate
from quorate.protocol.actor_layout import PARTITIONS, partition_of

SESSION_SECONDS = 3
PAUSE_SECONDS = 0.05
KEYS = list({partition_of(str(n), PARTITIONS): str(n) for n in range(2_000)}.values())
FAULTS = {
    "kill": ("kill -9 of a worker", signal.SIGKILL),
    "stop": (f"SIGSTOP, with sessions of {SESSION_SECONDS} s", signal.SIGSTOP),
    "term": ("SIGTERM", signal.SIGTERM),
}


async def longest(client: quorate.Client, change: Callable[[], None]) -> tuple[float, int]:
    """The seconds of the longest call around a change, and how many calls have failed."""
    seconds, errors, is_over = 0.0, 0, False

    async def call(key: str) -> None:
        nonlocal seconds, errors
        while not is_over:
            await asyncio.sleep(random.uniform(0, 2 * PAUSE_SECONDS))
            began = time.perf_counter()
            try:
                await client.actor(key, Tally).add()
            except quorate.QuorateError:
                errors += 1
            seconds = max(seconds, time.perf_counter() - began)

    callers = [asyncio.create_task(call(key)) for key in KEYS]
    try:
        await asyncio.sleep(random.uniform(0.2, 0.4))
        await asyncio.to_thread(change)
    finally:
        is_over = True
        await asyncio.gather(*callers)
    return seconds, errors


def strike(stage: Stage, number: signal.Signals) -> None:
    """Send a signal to the older worker, and wait until the other has all partitions."""
    victim = stage.workers.running.pop(0)
    try:
        victim.process.send_signal(number)
        stage.settle(1)
        if number is signal.SIGTERM:
            assert victim.process.wait(30) == 0, victim.log
    finally:
        victim.process.kill()
        victim.process.wait()


def measure_waits(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    async def run() -> None:
        async with quorate.connect(stage.server) as client:
            await asyncio.gather(*(client.actor(key, Tally).add() for key in KEYS))
            found, errors = [], 0
            for kind, (name, number) in list(FAULTS.items()) * args.rotations:
                progress.step(name)
                struck = await longest(client, partial(strike, stage, number))
                joined = await longest(client, partial(stage.settle, 2))
                found += [(kind, f"after {name}", struck[0]), ("join", "as one joins", joined[0])]
                errors += struck[1] + joined[1]
        for kind, when, seconds in sorted(found, key=lambda row: row[0] == "join"):
            results.add(kind=kind, title=f"the longest call {when}, s", value=seconds)
        results.add(kind="errors", title="calls that failed in all of these", value=errors)

    with staged(args, 2, "--session-timeout", f"{SESSION_SECONDS}s") as stage:
        asyncio.run(run())
