"""Start-up time, memory and restart time with many znodes: quorate, ZooKeeper, etcd and Redis.

For each system with default settings, measures the time from process start to the first
acknowledged write, memory before and after loading 128-byte values, and the time to the first write
after kill -9 of all nodes. ``--nodes 1`` measures the restart of a single node.
"""

import http.client
import time

from clients import CONNECT
from command_line import Progress, begin, cluster, comparison, finish, rotations
from run_load import Load, Work, measure
from systems import SYSTEMS, System

from support.harness import wait_until

CONNECTIONS = 16


def writes(system: System) -> bool:
    """Whether any node answers a write now."""
    for number in system.numbers:
        try:
            write, close = CONNECT[system.protocol](system.ports[number][0])
            try:
                write()
            finally:
                close()
        except OSError, http.client.HTTPException:
            continue
        return True
    return False


def seconds_to_first_write(system: System) -> float:
    """Start all nodes and wait for service."""
    begin = time.monotonic()
    for number in system.numbers:
        system.spawn(number)
    wait_until(lambda: writes(system), 120, f"{system.title} takes a write")
    return time.monotonic() - begin


def measure_system(system: System, znodes: int) -> dict[str, float]:
    """One start, fill and restart. Memory is the mean of the nodes, in MiB."""
    found = {"start_s": seconds_to_first_write(system)}
    system.wait_serving()
    nodes = len(system.pids)
    found["empty_mib"] = system.resident_mib() / nodes
    fill = Work("fill", "fill", keys=znodes // CONNECTIONS)
    found["fill_s"] = measure(system, fill, Load(CONNECTIONS, 1), 0, 0).fill_seconds
    found["full_mib"] = system.resident_mib() / nodes
    system.kill_all()
    found["restart_s"] = seconds_to_first_write(system)
    system.wait_serving()
    found["restarted_mib"] = system.resident_mib() / nodes
    return found


def main() -> None:
    parser = comparison(__doc__)
    parser.add_argument("--znodes", type=int, default=100_000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rotations", type=int, default=3)
    args = parser.parse_args()
    results = begin(args, "footprint", znodes=args.znodes)
    progress = Progress(args.rotations * len(args.systems), args.rotations * 60)
    for rotation, name in rotations(args):
        progress.step(f"rotation {rotation}: {SYSTEMS[name].title}")
        with cluster(name, args.dir, args.nodes) as system:
            results.add(rotation=rotation, system=name, **measure_system(system, args.znodes))
    progress.done()
    finish(args, results)
