"""Compare quorate with ZooKeeper, etcd and Redis under the same loads on this machine.

Each system has three nodes on loopback, with default settings and real syncs to one disk, and a
tree of 100,000 znodes (keys, for etcd and Redis). All are up together and take each load in turn. A
rotation measures every system once; the next takes them in the opposite order, so that drift
affects all alike. The output has medians of the rotations, and the ratios of quorate's throughput
to the others' within each. A lone request is also shown as a multiple of the floor (floor.c).

Requests go to random znodes of the tree. In the hot rows, each connection uses a single znode.

What an operation is:
  setData, create   durable on a majority. Redis: on the primary and one replica (WAIT 1)
  getData           from the node that was asked; only quorate's is never stale. Redis: from the
                    primary
  linearizable      quorate and ZooKeeper: sync + getData; etcd: its default get; Redis has none
  90/10             nine reads for each write of 128 bytes
  half of peak      setData at half the rate that this system reached at 256x1, evenly spaced;
                    latency counts from when a request was due
"""

import argparse
import sys
from dataclasses import asdict

import machine
from command_line import (
    Progress,
    begin,
    finish,
    names,
    positive,
    side_by_side,
    turns,
    wait_calm,
    warm_clusters,
)
from keys import KEYS
from results import Results
from run_load import Load, Work, floor_ms, measure
from systems import SYSTEMS, System

# Measured in this order: the last two change the size of the tree.
WORKS = {
    work.name: work
    for work in (
        Work("set", "setData 128 B", on_tree=True),
        Work("set-hot", "setData 128 B, hot"),
        Work("half", "setData 128 B at half of peak", on_tree=True),
        Work("get", "getData", "get", on_tree=True),
        Work("get-hot", "getData, hot", "get"),
        Work("get-linear", "getData, linearizable", "linear-get", on_tree=True),
        Work("mix", "90/10 reads and writes", read_percent=90, on_tree=True),
        Work("mix-hot", "90/10 reads and writes, hot", read_percent=90),
        Work("set-1k", "setData 1 KiB", value_bytes=1024, on_tree=True),
        Work("create", "create 128 B", "create"),
    )
}
FLOORS = {"set": "write", "set-hot": "write", "create": "write", "get": "read", "get-hot": "read"}
LOADS = ("1x1", "16x1", "256x1", "64x16")
PEAK = Load(256, 1)
"""Requests that come one by one, as evenly spaced ones do; 64x16 brings them in packets."""
PACED = Load(256, 4)
"""At a fixed rate a connection needs capacity for requests queued behind a late reply."""
QUICK_LOADS = ("1x1", "64x16")
QUICK_WORKS = ("set", "set-hot", "get", "mix")
MINUTES, QUICK_MINUTES = 10.0, 3.0
SECONDS_MIN, SECONDS_MAX = 0.3, 5.0
OVERHEAD_SECONDS = 0.25  # of a measurement: waiting for calm, connecting, leaving
START_SECONDS = 7.0  # of a system, with its tree
LONG_TURN = 4

Case = tuple[Work, Load]


def in_order(wanted: list[str]) -> list[Work]:
    """These kinds of work, in the order in which a cluster can take them."""
    return [work for name, work in WORKS.items() if name in wanted]


def length(work: Work, load: Load) -> int:
    """Turns of many writers are longer, so that each includes snapshots of the tree."""
    is_busy = load.connections * load.window >= PEAK.connections
    return LONG_TURN if work.name in ("set", "set-hot") and is_busy else 1


def takers(work: Work, systems: list[str]) -> list[str]:
    """The systems that can do this work."""
    return [name for name in systems if (name, work.name) != ("redis", "get-linear")]


def seconds_each(args: argparse.Namespace, cases: list[Case]) -> float:
    """How long a measurement may take, so that all of them fit into the time that was given."""
    lengths = [length(*case) for case in cases for _ in takers(case[0], args.systems)]
    lengths *= args.rotations
    fixed = sum(START_SECONDS + min(SYSTEMS[n].warmup_seconds, args.warmup) for n in args.systems)
    fixed += len(lengths) * OVERHEAD_SECONDS
    left = (args.minutes * 60 - fixed) / max(1, sum(lengths))
    if left < SECONDS_MIN:
        least = (fixed + sum(lengths) * SECONDS_MIN) / 60
        warning = f"{args.minutes:g} minutes are too few for this; it will take {least:.1f}"
        print(warning, file=sys.stderr)
    return min(max(left, SECONDS_MIN), SECONDS_MAX)


def take_turn(
    system: System, case: Case, rotation: int, args: argparse.Namespace, results: Results
) -> None:
    """Measure one case on one system."""
    work, load = case
    facts = {"rotation": rotation, "system": system.name}
    places, pace, seconds = load, [], args.seconds * length(work, load)
    if work.name == "half":
        peaks = [row["ops_s"] for row in results.where(**facts, work="set", load=str(PEAK))]
        peak = peaks[0] if peaks else measure(system, WORKS["set"], PEAK, seconds).ops_s
        places, pace = PACED, ["-r", f"{max(1, peak / 2):.0f}"]
    has_floor = load == Load(1, 1) and work.name in FLOORS
    floor = floor_ms(args.dir, FLOORS[work.name], seconds / 4) if has_floor else 0.0
    found = measure(system, work, places, seconds * 0.8, seconds * 0.2, *pace)
    what = {"title": work.title, "load": str(load), "memory_mib": round(system.resident_mib())}
    if floor:
        what |= {"floor_ms": floor, "floors": found.p50_ms / floor}
    results.add(**facts, work=work.name, **what, **asdict(found))


def run(args: argparse.Namespace, results: Results, cases: list[Case]) -> None:
    """Measure all cases on all systems, and print or save the results."""
    results.head |= {"keys": args.keys, "seconds_each": round(args.seconds, 2)}
    plan = [
        (case, *turn)
        for case in cases
        for turn in turns(takers(case[0], args.systems), args.rotations)
    ]
    seconds = sum(args.seconds * length(*case) + OVERHEAD_SECONDS for case, _, _ in plan)
    results.add(syncs_s=machine.syncs_per_second(args.dir))
    with warm_clusters(args, args.keys) as systems:
        progress = Progress(len(plan), seconds)
        for case, rotation, name in plan:
            progress.step(f"{case[0].title}, {case[1]}: {SYSTEMS[name].title}")
            wait_calm(systems.values())
            take_turn(systems[name], case, rotation, args, results)
    progress.done()
    results.add(syncs_s=machine.syncs_per_second(args.dir))
    finish(args, results)


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = side_by_side(__doc__)
    add = parser.add_argument
    add("--quick", action="store_true", help=f"{QUICK_MINUTES:g} minutes: {', '.join(QUICK_WORKS)}")
    add("--minutes", type=float, help=f"approximate total time (default: {MINUTES:g})")
    add("--work", type=names(WORKS), dest="works", metavar="A,B", help=f"of {','.join(WORKS)}")
    add("--loads", type=lambda text: text.split(","), help="connections x outstanding: 1x1,64x16")
    add("--keys", type=positive(int), default=KEYS, help="in the tree (default: %(default)s)")
    args = parser.parse_args()
    args.minutes = args.minutes or (QUICK_MINUTES if args.quick else MINUTES)
    args.works = args.works or list(QUICK_WORKS if args.quick else WORKS.keys() - {"mix-hot"})
    args.loads = args.loads or list(QUICK_LOADS if args.quick else LOADS)
    return args


def main() -> None:
    args = parse_arguments()
    results = begin(args, "compare")
    cases = [
        (work, Load.parse(load))
        for work in in_order(args.works)
        for load in ([str(PEAK)] if work.name == "half" else args.loads)
    ]
    args.seconds = seconds_each(args, cases)
    run(args, results, cases)
