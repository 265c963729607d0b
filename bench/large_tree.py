"""What a large tree costs: CPU of a write, memory of a znode, pauses, and memory after deleting.

One cluster grows to 1,000,000 znodes with paths of 20 bytes and values of 128. Then each znode is
overwritten ten times, in random order. After each pass, a second cluster with 1,000 znodes takes
random writes. CPU is that of all nodes, over all passes and until their last snapshot has ended.
At last nine tenths of the znodes are deleted at random, then the rest.

Memory is the resident set of a node, above that of the empty node, after a rest. A pause is a time
without any answer while the tree grows, less the part in which the disk stood still too.
"""

import argparse
import random
import time
from contextlib import closing

import machine
from clients import Client
from command_line import Progress, begin, cluster, comparison, finish, positive
from keys import KEYS_PER_PARENT, key_name
from results import Results
from run_load import BUSY, Load, Work, fill, measure, visit_each
from snapshot_pause import own_ms
from systems import System

from quorate.protocol import zookeeper_client as wire

GROWING = Load(16, 16)
"""Batches small enough that their own time does not count as a pause."""
RANDOM = Work("set", "setData", on_tree=True)
DELETES_AT_ONCE = 1_000
CALM_SECONDS_MAX = 30.0


def delete(system: System, paths: list[str]) -> None:
    with closing(Client(system.ports[system.leader()][0])) as client:
        for first in range(0, len(paths), DELETES_AT_ONCE):
            some = paths[first : first + DELETES_AT_ONCE]
            client.pipeline([wire.delete(path.encode()) for path in some])


def overwrite(system: System, znodes: int, seconds: float) -> dict[str, float]:
    """One pass over the tree, or with ``seconds``, random writes for so long."""
    pids = system.pids
    before = machine.cpu_seconds(pids)
    found = (
        measure(system, RANDOM, BUSY, seconds, 0) if seconds else visit_each(system, "set", BUSY)
    )
    machine.wait_calm(pids, CALM_SECONDS_MAX)
    writes = found.ops_s * seconds if seconds else znodes
    cpu = machine.cpu_seconds(pids) - before
    return {"znodes": znodes, "writes": round(writes), "cpu_s": cpu, "noise": found.noise}


def run(args: argparse.Namespace, large: System, small: System, results: Results) -> None:
    def note_memory(stage: str, znodes: int) -> None:
        machine.wait_calm(large.pids, CALM_SECONDS_MAX)
        time.sleep(args.rest)
        results.add(stage=stage, left=znodes, mib=large.resident_mib() / args.nodes - empty)

    progress = Progress(args.passes + 2, (args.passes + 3) * (args.znodes / 1e5 + args.seconds))
    empty = results.head["empty_mib"] = round(large.resident_mib() / args.nodes, 2)
    progress.step(f"creating {args.znodes:,} znodes")
    gaps: list[list[float]] = []
    with machine.disk_pauses(args.dir) as disk:
        silence = fill(large, args.znodes, GROWING, gaps).silence_ms
    results.add(silence_ms=silence, own_ms=own_ms(gaps, disk) if gaps else silence)
    note_memory("created", args.znodes)
    fill(small, args.small)
    for number in range(1, args.passes + 1):
        progress.step(f"pass {number}")
        results.add(rotation=number, tree="large", **overwrite(large, args.znodes, 0))
        results.add(rotation=number, tree="small", **overwrite(small, args.small, args.seconds))
    note_memory("overwritten", args.znodes)
    progress.step("deleting")
    paths = [key_name(number) for number in range(args.znodes)]
    parents = [path.rpartition("/")[0] for path in paths[::KEYS_PER_PARENT]]
    random.Random(0).shuffle(paths)
    kept = args.znodes // 10
    delete(large, paths[kept:])
    note_memory("nine tenths deleted", kept)
    delete(large, paths[:kept] + parents)
    note_memory("all deleted", 0)
    progress.done()


def main() -> None:
    parser = comparison(__doc__, ("quorate",))
    add, default = parser.add_argument, " (default: %(default)s)"
    add("--znodes", type=positive(int), default=1_000_000, help=f"in the large tree{default}")
    add("--small", type=positive(int), default=1_000, help=f"znodes in the small tree{default}")
    add("--passes", type=positive(int), default=10, help=f"writes to each znode{default}")
    add("--seconds", type=positive(float), default=1.5, help=f"of the small tree's turns{default}")
    add("--rest", type=positive(float), default=3.0, help=f"seconds before memory is read{default}")
    add("--nodes", type=positive(int), default=3, help=f"of each cluster{default}")
    args = parser.parse_args()
    args.systems = ["quorate"]
    results = begin(args, "tree", znodes=args.znodes, passes=args.passes, nodes=args.nodes)
    with (
        cluster("quorate", args.dir, args.nodes) as large,
        cluster("quorate", args.dir, args.nodes) as small,
    ):
        large.start()
        small.start()
        run(args, large, small, results)
    finish(args, results)
