"""How long a lock is without a holder after its holder is killed, paused, cut off or leaves.

    python tests/faults takeover [--rounds 20]

Each round has a lock of its own, with one process that holds it and one that waits. The time runs
from the fault to the waiter's first step as the holder. Rounds overlap, and their faults are spread
over the interval between two heartbeats. Nodes and clients have default settings.

Exit code 1 if a median exceeds its limit or a waiter took over too early.
"""

import random
import signal
import statistics
import tempfile
import time
from pathlib import Path

from command_line import names, parser

import quorate
from faults.workloads.contenders import Route, Testbed
from faults.workloads.hold_checks import holds
from support.harness import PATIENCE, wait_until

SIGNALS = {
    "kill": signal.SIGKILL,
    "pause": signal.SIGSTOP,
    "cut-off": None,
    "sigterm": signal.SIGTERM,
    "leave": signal.SIGUSR1,
}


def limit_ms(fault: str, session_timeout_ms: int) -> int:
    """The stated takeover time."""
    return {"kill": 1000, "sigterm": 50, "leave": 50}.get(fault, session_timeout_ms + 500)


def measure(
    directory: Path,
    faults: list[str],
    rounds: int,
    session_timeout_ms: int,
    hangup_timeout_ms: int | None = None,
) -> dict[str, list[float]]:
    """The milliseconds of each round, by fault. Each waiter is the holder in the next fault."""
    paths = [f"/lock-{number}" for number in range(rounds)]
    timeout_seconds = session_timeout_ms / 1000
    times, rng = {}, random.Random(0)
    with Testbed(directory, session_timeout_ms, hangup_timeout_ms=hangup_timeout_ms) as bed:
        bed.start(relay_peers=False)
        observer = bed.enter_context(quorate.connect_sync(bed.cluster.servers))

        def enqueue(path: str, fault: str, place: int) -> tuple[int, Route]:
            route = bed.route() if fault == "cut-off" else Route(bed.cluster.servers)
            pid = bed.contend(route.hosts, path)
            is_queued = lambda: observer.exists(path) and len(observer.children(path)) == place
            wait_until(is_queued, PATIENCE, f"contender {place} of {path}")
            return pid, route

        def working_since(pid: int) -> float:
            return wait_until(
                lambda: bed.first_sure.get(pid), timeout_seconds + PATIENCE, "a holder"
            )

        holders = [enqueue(path, faults[0], 1) for path in paths]
        for fault, following in zip(faults, [*faults[1:], ""], strict=True):
            waiters = [enqueue(path, following, 2) for path in paths]
            struck = {}
            # In the order of their grants, all would be struck at the same point of a heartbeat.
            for pid, route in rng.sample(holders, rounds):
                working_since(pid)
                if struck:
                    time.sleep(timeout_seconds / 3 / rounds)
                struck[pid] = time.monotonic()
                if fault == "cut-off":
                    bed.cut(route)
                elif fault == "kill":
                    bed.kill(pid)
                else:
                    bed.processes[pid].send_signal(SIGNALS[fault])
            times[fault] = [
                1000 * (working_since(new) - struck[old])
                for (old, _), (new, _) in zip(holders, waiters, strict=True)
            ]
            ends = {hold.pid: hold.end for hold in holds(list(bed.events))}
            for (old, _), (new, _) in zip(holders, waiters, strict=True):
                assert ends[old] <= working_since(new), f"two sure holders after {fault}"
                if old in bed.processes:
                    bed.kill(old)
            holders = waiters
    return times


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--rounds", type=int, choices=range(1, 101), default=20, metavar="N")
    add("--session-timeout-ms", type=int, default=10_000)
    add(
        "--faults",
        type=names(SIGNALS),
        default=list(SIGNALS),
        metavar="A,B",
        help=", ".join(SIGNALS),
    )
    args = made.parse_args()
    print(f"{args.rounds} rounds each, session timeout {args.session_timeout_ms} ms", flush=True)
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        times = measure(Path(directory), args.faults, args.rounds, args.session_timeout_ms)
    print("fault      min ms  median ms     max ms   limit ms  rounds over")
    is_slow = False
    for fault, values in times.items():
        limit, median = limit_ms(fault, args.session_timeout_ms), statistics.median(values)
        over = sum(value > limit for value in values)
        print(
            f"{fault:8} {min(values):8.1f} {median:10.1f} {max(values):10.1f} {limit:10} {over:12}"
        )
        is_slow |= median > limit
    return int(is_slow)
