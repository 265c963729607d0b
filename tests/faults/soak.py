"""Minutes of saturating load on three nodes: leader changes, gaps, memory, errors.

Every connection keeps ``--window`` setData requests outstanding on a znode of its own, so each
answer must carry the next version, the next xid and a higher zxid; anything else is an error and
ends the run. A line of progress comes every ten seconds: writes per second, the longest silence (no
answer on any connection), the longest wait of one write, resident memory of each node.

At the end come the slow tails that the nodes measured themselves (late event loops, collections of
garbage, disk writes, batches) and what they warned about.

Exit code 1 when an answer was wrong, a connection was lost, or leadership changed. Memory is
checked by reading: the growth is that of the second half, when trees and caches are warm.
"""

import re
from collections import Counter

from command_line import cluster, parser
from machine import resident_mib
from run_load import Load, Work, measurements
from systems import Quorate

from support.harness import Node

TAILS = ("loop_delay", "gc_pause", "disk_write_duration", "commit_duration")


def epoch(system: Quorate) -> int:
    """The newest that any node knows: it rises with each change of leader."""
    return max((node.status() or {"epoch": 0})["epoch"] for node in system.cluster.nodes.values())


def tail(page: str, name: str) -> str:
    """In which bucket the slowest observations lie: "99.9 % up to, all up to"."""
    buckets = [
        (bound, int(count))
        for bound, count in re.findall(rf'^{name}_bucket{{le="(.+?)"}} (\d+)$', page, re.MULTILINE)
    ]
    if not buckets or not buckets[-1][1]:
        return "none"
    total = buckets[-1][1]
    most = next(bound for bound, count in buckets if count >= 0.999 * total)
    return f"{most}, {next(bound for bound, count in buckets if count == total)}"


def warnings(nodes: list[Node]) -> Counter[str]:
    """What nodes warned about, numbers left out, and how often."""
    found = re.findall(
        r" (?:WARNING|ERROR|CRITICAL) +node \d+: (.*)", "".join(node.log for node in nodes)
    )
    return Counter(re.sub(r"\d+(\.\d+)*", "#", message) for message in found)


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--minutes", type=float, default=30.0)
    made.add_argument("--connections", type=int, default=64)
    made.add_argument("--window", type=int, default=16, help="outstanding requests on each")
    made.add_argument("--value-bytes", type=int, default=128)
    made.add_argument("--every", type=float, default=10.0, help="seconds between lines")
    made.add_argument("--option", action="append", default=[], help="for quorate serve")
    args = made.parse_args()
    load = Load(args.connections, args.window)
    work = Work("soak", "setData", value_bytes=args.value_bytes)
    lines = max(2, round(args.minutes * 60 / args.every))
    memory, writes, silence_ms, wait_ms = [], 0.0, 0.0, 0.0
    with cluster("quorate", args.dir, 3, args.option) as system:
        assert isinstance(system, Quorate)
        nodes = list(system.cluster.nodes.values())
        system.start()
        system.wait_settled()
        before = epoch(system)
        print("  second  writes/s  silence ms     wait ms  resident MiB of each node")
        for number, found in enumerate(
            measurements(system, work, load, args.every, 1.0, times=lines), 1
        ):
            memory.append([resident_mib([pid]) for pid in system.pids])
            print(
                f"{number * args.every:8.0f} {found.ops_s:9,.0f} {found.silence_ms:11.1f} "
                f"{found.max_ms:11.1f}  {' '.join(f'{mib:7.1f}' for mib in memory[-1])}",
                flush=True,
            )
            writes += found.ops_s * args.every
            silence_ms = max(silence_ms, found.silence_ms)
            wait_ms = max(wait_ms, found.max_ms)
        changes = epoch(system) - before
        pages = [(node.page("/metrics") or (0, ""))[1] for node in nodes]
        warned = warnings(nodes)
    growth = [new - old for old, new in zip(memory[lines // 2], memory[-1], strict=True)]
    print(f"{writes:,.0f} writes; longest silence {silence_ms:g} ms, longest wait {wait_ms:g} ms")
    print(f"growth in the second half, MiB: {' '.join(f'{mib:.1f}' for mib in growth)}")
    for name in TAILS:
        text = "; ".join(tail(page, f"quorate_{name}_seconds") for page in pages)
        print(f"{name} of each node, seconds that 99.9 % and that all took at most: {text}")
    for text, count in sorted(warned.items()):
        print(f"{count:6} x {text}")
    print(f"elections: {changes}")
    return 1 if changes else 0
