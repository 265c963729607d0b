"""What a move costs the clients of its shard; a part of ``python bench groups``.

A subtree, flat or deep, moves to the other of two groups while 16 tasks of one Python client write
to random znodes of it. The pause is the longest that one write took, from before the move until the
source has swept.
"""

import argparse
import asyncio
import random
import time

import groups_stage
from command_line import Progress
from results import Results

import quorate
from support.groups import Groups

ZNODES = 100_000
WRITERS = 16
KINDS = {"time, s": "move time", "longest pause, ms": "move pause", "errors": "move errors"}
SHAPES = {"flat": ZNODES, "deep": 4}
"""Children of each znode."""


def paths_below(top: str, count: int, fan_out: int) -> list[str]:
    """Parents come first."""
    paths = [top]
    for number in range(count):
        paths.append(f"{paths[number // fan_out]}/{number % fan_out}")
    return paths


async def move_under_load(groups: Groups, paths: list[str]) -> dict[str, float]:
    longest, errors, is_over = 0.0, 0, False

    async def write(client: quorate.Client) -> None:
        nonlocal longest, errors
        while not is_over:
            began = time.perf_counter()
            try:
                await client.set(random.choice(paths), bytes(100))
            except quorate.QuorateError:
                errors += 1
            longest = max(longest, time.perf_counter() - began)

    async with quorate.connect(groups.servers) as client:
        for at in range(0, len(paths), 500):
            async with client.transaction() as change:
                for path in paths[at : at + 500]:
                    change.create(path, bytes(100))
        writers = [asyncio.create_task(write(client)) for _ in range(WRITERS)]
        began = time.perf_counter()
        try:
            await client.move(paths[0], group=2)
            seconds = time.perf_counter() - began
            while (await asyncio.to_thread(groups[1].nodes[1].status))["znodes"] > 20:
                await asyncio.sleep(0.2)
        finally:
            is_over = True
            await asyncio.gather(*writers)
    return {"time, s": seconds, "longest pause, ms": 1000 * longest, "errors": errors}


def measure_moves(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    count = max(100, round(ZNODES * min(args.seconds, 1)))
    for shape, fan_out in SHAPES.items():
        progress.step(f"a move of {count:,} znodes, {shape}")
        with groups_stage.started(args.dir, 2) as groups:
            figures = asyncio.run(move_under_load(groups, paths_below("/moving", count, fan_out)))
        for name, value in figures.items():
            title = f"a move of {count:,} znodes under load, {shape}: {name}"
            results.add(kind=KINDS[name], title=title, value=value)
