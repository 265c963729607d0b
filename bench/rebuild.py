"""Five machines lose one, and then the coordinator's during the rebuild.

Each is killed with its nodes. A client writes to every group in turn; the downtime lasts until all
groups have taken a write. The coordinator's machine is started again at once, as systemd would: a
group on both dead machines has no majority without it, and is timed apart. The first stays dead.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import Collection
from pathlib import Path

from command_line import Progress, begin, comparison, finish, positive
from results import Results
from systems import Quorate

import quorate
from support.harness import PATIENCE
from support.machines import Machines

REBUILD_AFTER = "3s"


async def measure(machines: Machines, args: argparse.Namespace, results: Results) -> None:
    async def write_everywhere(*, but: Collection[int] = ()) -> None:
        paths = [path for group, path in one_per_group.items() if group not in but]
        await asyncio.gather(*(client.set(path, b"") for path in paths))

    def note(title: str, since: float) -> None:
        results.add(kind="", title=title, value=time.monotonic() - since)

    async with quorate.connect(machines.servers, request_timeout_ms=1000 * PATIENCE) as client:
        await client.spread("/accounts")
        paths = [f"/accounts/{number}" for number in range(args.keys)]
        for first in range(0, args.keys, 1_000):
            await asyncio.gather(*(client.create(at, b"x" * 128) for at in paths[first:][:1_000]))
        one_per_group = {await client.group_of(path): path for path in paths[:200]}
        seen = await asyncio.to_thread(machines.wait_whole)
        leaders = [
            each["machine"]
            for group in seen["groups"]
            for each in group["replicas"]
            if each["state"] == "leads"
        ]
        held = {each["name"]: set(each["groups"]) for each in seen["machines"]}
        others = [name for name in held if name != seen["coordinator"]]  # it may lead all groups
        victim = max(others, key=lambda name: (leaders.count(name), len(held[name])))
        killed = time.monotonic()
        machines.kill(victim)
        await write_everywhere()
        note("from a machine's death until all groups write, s", killed)
        while "rebuilding" not in str(
            (seen := await asyncio.to_thread(machines.status)).get("doing")
        ):
            if time.monotonic() - killed > PATIENCE:
                raise SystemExit("no rebuild was seen")
            await asyncio.sleep(0.05)
        rebuilding = time.monotonic()
        machines.kill(seen["coordinator"])
        machines.start(seen["coordinator"])
        await write_everywhere(but=held[victim] & held[seen["coordinator"]])
        note("from the coordinator's death until the groups with a majority write, s", rebuilding)
        await write_everywhere()
        note("until those write that were on both machines, and need its restart, s", rebuilding)
        await asyncio.to_thread(machines.wait_whole)
        note("from the start of the rebuild until every group is whole, s", rebuilding)
        assert len(await client.children("/accounts")) == args.keys


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--rotations", type=positive(int), default=5, help=f"runs{default}")
    add("--machines", type=positive(int), default=5, help=f"at least 4{default}")
    add("--groups", type=positive(int), default=6, help=f"at least 2{default}")
    add("--keys", type=positive(int), default=30_000, help=f"in all groups together{default}")
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "rebuild")
    progress = Progress(args.rotations, 60 * args.rotations)
    for _ in range(args.rotations):
        progress.step(f"{args.machines} machines, {args.groups} groups")
        flags = (args.machines, args.groups, "--rebuild-after", REBUILD_AFTER)
        with (
            tempfile.TemporaryDirectory(dir=args.dir) as place,
            Machines(Path(place), *flags, timing=()) as machines,
        ):
            machines.environ |= Quorate.search_path()
            machines.start()
            machines.wait_whole()
            asyncio.run(measure(machines, args, results))
    progress.done()
    finish(args, results)
