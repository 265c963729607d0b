"""Compare quorate with ZooKeeper, etcd and Redis under the same loads on this machine.

Three nodes of one system run at a time, on loopback, with default settings and real syncs to one
disk. A rotation measures every system once; the next rotation takes them in the opposite order, so
that drift affects all alike. The output has medians of the rotations, and the ratios of
quorate's throughput to the others' within each. The fsync rate is measured before each system.
A lone request is also shown as a multiple of the floor (floor.c), measured right before it.

What an operation is:
  setData, create   durable on a majority. Redis: on the primary and one replica (WAIT 1)
  getData           from the node that was asked. Redis: from the primary
  linearizable      quorate and ZooKeeper: sync + getData; etcd: its default get; Redis has none
  90/10             nine local reads for each write of 128 bytes
  half of peak      setData at half the rate that this system reached at 256x1, evenly spaced;
                    latency counts from when a request was due
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import asdict

import machine
from command_line import Progress, begin, cluster, comparison, finish, names, rotations
from results import Results
from run_load import Load, Work, floor_ms, measure, warm_up
from systems import SYSTEMS, System

WORKS = {
    work.name: work
    for work in (
        Work("set", "setData 128 B"),
        Work("half", "setData 128 B at half of peak"),
        Work("set-1k", "setData 1 KiB", value_bytes=1024),
        Work("get", "getData, local", "get"),
        Work("get-linear", "getData, linearizable", "linear-get"),
        Work("mix", "90/10 reads and writes", read_percent=90),
        Work("create", "create 128 B", "create"),
    )
}
FLOORS = {"set": "write", "create": "write", "get": "read"}
LOADS = ("1x1", "16x1", "256x1", "64x16")
PEAK = Load(256, 1)
"""Requests that come one by one, as evenly spaced ones do; 64x16 brings them in packets."""
PACED = Load(256, 4)
"""At a fixed rate a connection needs capacity for requests queued behind a late reply."""
QUICK_LOADS = ("1x1", "64x16")
QUICK_WORKS = ("set", "get", "mix")
MINUTES, QUICK_MINUTES = 10.0, 3.0
SECONDS_MIN, SECONDS_MAX = 0.3, 5.0
OVERHEAD_SECONDS = 0.5  # of a measurement: connecting, filling in, leaving
START_SECONDS = 6.0


def cases(args: argparse.Namespace, system: str) -> list[tuple[Work, Load]]:
    """What is measured on a system, in this order."""
    return [
        (WORKS[name], Load.parse(load))
        for name in args.works
        if (system, name) != ("redis", "get-linear")
        for load in ([str(PEAK)] if name == "half" else args.loads)
    ]


def seconds_each(args: argparse.Namespace) -> float:
    """How long a measurement may take, so that all of them fit into the time that was given."""
    starting = args.rotations * sum(START_SECONDS + SYSTEMS[n].warmup_seconds for n in args.systems)
    count = args.rotations * sum(len(cases(args, name)) for name in args.systems)
    left = (args.minutes * 60 - starting) / count - OVERHEAD_SECONDS
    if left < SECONDS_MIN:
        least = (starting + count * (SECONDS_MIN + OVERHEAD_SECONDS)) / 60
        warning = f"{args.minutes:g} minutes are too few for this; it will take {least:.1f}"
        print(warning, file=sys.stderr)
    return min(max(left, SECONDS_MIN), SECONDS_MAX)


def measure_system(
    system: System,
    plan: list[tuple[Work, Load]],
    rotation: int,
    args: argparse.Namespace,
    results: Results,
    progress: Progress,
) -> None:
    """All cases on one running system."""
    peak = 0.0
    for work, load in plan:
        progress.step(f"rotation {rotation}: {system.title}, {work.title}, {load}")
        places, pace = load, []
        if work.name == "half":
            peak = peak or measure(system, WORKS["set"], PEAK, args.seconds).ops_s
            places, pace = PACED, ["-r", f"{max(1, peak / 2):.0f}"]
        has_floor = load == Load(1, 1) and work.name in FLOORS
        floor = floor_ms(args.dir, FLOORS[work.name]) if has_floor else 0.0
        found = measure(system, work, places, args.seconds * 0.8, args.seconds * 0.2, *pace)
        if work.name == "set" and load == PEAK:
            peak = found.ops_s
        facts = {"rotation": rotation, "system": system.name, "work": work.name}
        memory = round(system.resident_mib())
        what = {"title": work.title, "load": str(load), "memory_mib": memory}
        if floor:
            what |= {"floor_ms": floor, "floors": found.p50_ms / floor}
        results.add(**facts, **what, **asdict(found))


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = comparison(__doc__)
    add = parser.add_argument
    add("--quick", action="store_true", help=f"{QUICK_MINUTES:g} minutes: {', '.join(QUICK_WORKS)}")
    add("--minutes", type=float, help=f"approximate total time (default: {MINUTES:g})")
    add("--work", type=names(WORKS), dest="works", metavar="A,B", help=f"of {','.join(WORKS)}")
    add("--loads", type=lambda text: text.split(","), help="connections x outstanding: 1x1,64x16")
    add("--rotations", type=int, default=3)
    args = parser.parse_args()
    args.minutes = args.minutes or (QUICK_MINUTES if args.quick else MINUTES)
    args.works = args.works or list(QUICK_WORKS if args.quick else WORKS)
    args.loads = args.loads or list(QUICK_LOADS if args.quick else LOADS)
    return args


def main() -> None:
    args = parse_arguments()
    results = begin(args, "compare")
    args.seconds = seconds_each(args)
    plans = {name: cases(args, name) for name in args.systems}
    results.head["seconds_each"] = round(args.seconds, 2)
    steps = args.rotations * sum(map(len, plans.values()))
    progress = Progress(steps, args.minutes * 60)
    for rotation, name in rotations(args):
        results.add(rotation=rotation, syncs_s=machine.syncs_per_second(args.dir))
        with cluster(name, args.dir) as system:
            system.start()
            warm_up(system)
            measure_system(system, plans[name], rotation, args, results, progress)
    progress.done()
    finish(args, results)
