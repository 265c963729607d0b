"""What snapshots in a loop cost writers; a part of ``python bench groups``.

The same nodes take the same load in turn with and without one client that takes a snapshot, reads
a znode in it, and takes the next at once. With groups, the load goes to group 1. The last view
stays open during the turn without snapshots, which costs a write one lookup.
"""

import argparse
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from threading import Event

import against
import groups_stage
from command_line import Progress
from compare import WORKS
from results import Results
from run_load import Load, measure
from systems import Quorate

import quorate

LOADS = (("set-hot", "1x1"), ("set-hot", "64x16"), ("set", "64x16"))
TURNS = (True, False, False, True, False, True, True, False)
"""Of one figure. This order cancels drift, and does not keep step with the log's compaction."""
COUNTS = (1, 2)
"""Of groups; 1 is a single cluster."""


@contextmanager
def snapshots_in_a_loop(servers: str) -> Iterator[None]:
    has_begun, is_over = Event(), Event()

    def loop() -> None:
        with quorate.connect_sync(servers) as client:
            while not is_over.is_set():
                with client.snapshot() as then:
                    then.get("/")
                has_begun.set()

    with ThreadPoolExecutor(1) as pool:
        looping = pool.submit(loop)
        looping.add_done_callback(lambda _: has_begun.set())
        try:
            has_begun.wait()
            yield
        finally:
            is_over.set()
        looping.result()


def start(stack: ExitStack, directory: Path, count: int, keys: int) -> tuple[Quorate, str]:
    """The nodes that take the load, and the addresses for the client that takes snapshots."""
    if count == 1:
        system = against.start(stack, directory, None, keys)
        return system, system.cluster.servers
    groups = stack.enter_context(groups_stage.started(directory, count))
    return groups_stage.warm_first(groups, keys), groups.servers


def measure_snapshots(
    args: argparse.Namespace, count: int, results: Results, progress: Progress
) -> None:
    with ExitStack() as stack:
        system, servers = start(stack, args.dir, count, args.keys)
        where = "one cluster" if count == 1 else f"{count} groups"
        for name, load in LOADS:
            work = WORKS[name]
            title = f"writes lost to snapshots in a loop, %: {where}, {work.title}, {load}"
            for _ in range(args.rotations):
                progress.step(f"snapshots, {where}, {work.title}, {load}")
                rates = {True: 0.0, False: 0.0}
                for is_looping in TURNS:
                    with snapshots_in_a_loop(servers) if is_looping else nullcontext():
                        sample = measure(
                            system, work, Load.parse(load), 0.6 * args.seconds, 0.1 * args.seconds
                        )
                    rates[is_looping] += sample.ops_s
                if rates[False]:
                    lost = 100 * (1 - rates[True] / rates[False])
                    results.add(kind="snapshots", title=title, value=lost)
