"""Feeds beside etcd's watch, both read from Python, and what feeds cost writers.

burst      the load generator sets keys as fast as it can, while the readers follow
catch-up   new readers get the same changes afterwards, from a cursor or revision before them
paced      it writes at a fixed rate; the delay lasts from a write's submission to its delivery

Each reader has a connection of its own, and checks that it gets every version of every key.
"""

import argparse
import base64
import json
import math
import subprocess
from array import array
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial

import feeds_reader
import machine
from command_line import (
    Progress,
    begin,
    cluster,
    finish,
    positive,
    rotations,
    side_by_side,
    wait_calm,
    warm_clusters,
)
from feeds_reader import READERS, TOP, Job
from programs import Processes, ask_all, installed_libraries
from results import Results, Row, quantile
from run_load import BUSY, Load, Work, fill, measure
from systems import Etcd, System

import quorate

LOADS = {"1 on the leader": [0], "1 on a follower": [1], "50": [n % 3 for n in range(50)]}
"""The node of each reader, where 0 is the leader."""
PROCESSES = 2
CROWD_DIVISOR = 5
"""Many readers get a shorter burst, or the run would take ten minutes."""
SET = Work("set", "setData", on_tree=True)
Readers = list[subprocess.Popen[str]]


def position(system: System) -> str:
    """The present cursor or revision."""
    if isinstance(system, Etcd):
        key = base64.b64encode(TOP.encode()).decode()
        return system.post(system.leader(), "/v3/kv/range", {"key": key}, 20)["header"]["revision"]
    with quorate.connect_sync(system.addresses(1)) as client, client.feed(TOP) as feed:
        return next(feed).cursor


def versions(system: System) -> list[int]:
    """How often the load generator has set each key."""
    return array("I", (system.directory / "versions").read_bytes()).tolist()


def deliver(system: System, processes: Readers, job: Job, write: Callable[[], object]) -> Row:
    """Divide the readers among the processes, write, and wait until all have every change."""
    for number, process in enumerate(processes):
        ask_all([process], job._replace(addresses=job.addresses[number :: len(processes)]))
    before = machine.cpu_seconds(system.pids)
    write()
    changes = sum(versions(system)) - sum(job.versions)
    reports = [json.loads(line) for line in ask_all(processes, changes)]
    nodes = machine.cpu_seconds(system.pids) - before
    wait_calm([system])
    delivered, resets, cpu = (sum(r[n] for r in reports) for n in ("delivered", "resets", "cpu"))
    seconds = max(each["ended"] for each in reports) - min(each["began"] for each in reports)
    row = {"work": job.work, "ops_s": delivered / seconds, "resets": resets}
    if delivered:
        row |= {"client_us": cpu / delivered * 1e6, "nodes_us": nodes / delivered * 1e6}
    if delays := sorted(delay * 1000 for each in reports for delay in each["delays"]):
        row |= {"p50_ms": quantile(delays, 0.5), "p99_ms": quantile(delays, 0.99)}
    return row


def turn(
    args: argparse.Namespace, system: System, processes: Processes, places: list[int]
) -> Iterator[Row]:
    """A row for each kind of work."""
    leader = system.leader()
    nodes = sorted(system.numbers, key=lambda number: number != leader)
    addresses = [system.address(nodes[place]) for place in places]
    run = partial(deliver, system, processes.of(system.name, min(len(places), PROCESSES)))

    job = Job(system.name, "burst", addresses, position(system), versions(system))
    each = math.ceil(args.keys / BUSY.connections / (CROWD_DIVISOR if len(places) > 1 else 1))
    burst = partial(measure, system, SET, BUSY, 0, 0, "-d", "-e", "-l", str(each))
    yield run(job, burst) | {"title": "a burst"}
    yield run(job._replace(work="catch-up"), lambda: None) | {"title": "catching up with it"}

    job = Job(system.name, "paced", addresses, position(system), versions(system))
    pace = partial(measure, system, SET, Load(1, 64), args.seconds, 0, "-d", "-r", str(args.rate))
    yield run(job, pace) | {"title": f"{args.rate:,} writes/s"}


def cost_for_writers(args: argparse.Namespace) -> Row:
    """The write rate of a new cluster, before and after its first feed."""
    with cluster("quorate", args.dir) as system:
        system.start()
        fill(system, args.keys)
        write = partial(measure, system, SET, BUSY, args.seconds, args.seconds / 2)
        before = write()
        position(system)
        return {"before_s": before.ops_s, "after_s": write().ops_s, "noise": before.noise}


def compare(args: argparse.Namespace, results: Results) -> None:
    plan = [(load, *each) for load in LOADS for each in rotations(args)]
    clusters = args.rotations if "quorate" in args.systems else 0
    progress = Progress(len(plan) + clusters, (len(plan) + clusters) * (args.seconds + 5))
    with warm_clusters(args, args.keys) as systems, ExitStack() as stack:
        processes = Processes(stack, feeds_reader.__file__)
        for load, rotation, name in plan:
            progress.step(f"{name}, readers: {load}")
            for row in turn(args, systems[name], processes, LOADS[load]):
                results.add(rotation=rotation, load=load, system=name, **row)
    for _ in range(clusters):
        progress.step("writes before and after the first feed")
        results.add(**cost_for_writers(args))
    progress.done()


def main() -> None:
    parser = side_by_side(__doc__, READERS)
    add = parser.add_argument
    add("--keys", type=positive(int), default=12_800, help="a burst sets each at most once")
    add("--rate", type=positive(int), default=50, help="paced writes per second")
    add("--seconds", type=positive(float), default=2, help="of each load but the burst")
    args = parser.parse_args()
    if not set(args.systems) <= set(READERS):
        parser.error(f"only {' and '.join(READERS)} can resume from a cursor")
    libraries = installed_libraries(args)
    results = begin(args, "feeds", keys=args.keys)
    results.head["versions"] |= libraries
    compare(args, results)
    finish(args, results)
