"""Clients of ten kinds on nodes that are killed, stopped and cut off, judged round by round.

    python tests/faults mixed-faults --minutes 60 [--seed 1] [--nodes 3]

Clients: reads and writes checked for linearizability, commands sent again until answered,
pipelined and sequential creates, counters, transfers by multi, kazoo's lock with fences, a queue,
one-shot and standing watches, ephemerals. Faults, drawn from the seed: ``kill -9`` of one node, the
leader, two or all, SIGSTOP, planned hand-over, broken connections. Judged: no acknowledged write is
lost, nothing happens twice, no name is given twice, no two hold a lock, every watch tells,
ephemerals live as long as their sessions, and after a round's last fault everybody is served.

The seed gives the same clients and faults, not the same interleaving: these are real processes. A
line for each round, a table at the end; exit code 1 when anything was wrong.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

from command_line import names, parser

from faults.mixed.faults import WEIGHTS
from faults.mixed.rounds import KINDS, Plan, Round, play_round
from support.harness import Cluster

SNAPSHOTS_OFTEN = ("--snapshot-every", "1MiB")


def run(directory: Path, args: argparse.Namespace, report: Callable[[Round], None]) -> list[Round]:
    """Play rounds until the time is over."""
    results = []
    end = time.monotonic() + args.minutes * 60
    options = [*SNAPSHOTS_OFTEN, "--reads", args.reads, *args.option]
    with Cluster(directory, args.nodes, options) as cluster:
        cluster.start()
        while time.monotonic() < end or not results:
            plan = Plan(
                args.seed,
                max(5.0, min(args.round_seconds, end - time.monotonic())),
                args.rate,
                args.calm_seconds,
                args.clients,
                args.faults,
                is_fresh=args.reads != "local",
            )
            result = play_round(cluster, len(results) + 1, plan)
            results.append(result)
            report(result)
    return results


def line(result: Round) -> str:
    """A round in one line, and its problems below."""
    faults = ", ".join(f"{name} {count}" for name, count in sorted(result.faults.items()))
    words = (
        f"round {result.number:3}: {sum(result.acknowledged.values()):6,} answered, "
        f"{sum(result.doubtful.values()):4} in doubt, served again after "
        f"{result.recovery_seconds:4.1f} s, {len(result.problems)} problems; {faults}"
    )
    return "\n".join([words, *(f"    {problem}" for problem in result.problems)])


def table(results: list[Round]) -> str:
    """All rounds together, by kind of client."""
    rows = ["kind          answered  in doubt"]
    for kind in results[0].acknowledged:
        answered = sum(result.acknowledged[kind] for result in results)
        doubtful = sum(result.doubtful[kind] for result in results)
        rows.append(f"{kind:12} {answered:9,} {doubtful:9,}")
    faults: Counter[str] = Counter()
    for result in results:
        faults.update(result.faults)
    rows.append("faults: " + ", ".join(f"{name} {n}" for name, n in sorted(faults.items())))
    rows.append(f"histories that took too long to decide: {sum(r.undecided for r in results)}")
    rows.append(f"problems: {sum(len(result.problems) for result in results)}")
    return "\n".join(rows)


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--minutes", type=float, default=60.0)
    add("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"))
    add("--nodes", type=int, default=3)
    add("--round-seconds", type=float, default=50.0)
    add("--rate", type=float, default=4.0, help="actions a second and client")
    add("--calm-seconds", type=float, default=3.0, help="between two faults")
    for name, known in (("--clients", [kind.name for kind in KINDS]), ("--faults", list(WEIGHTS))):
        add(name, type=names(known), default=known, metavar="A,B", help=", ".join(known))
    add("--reads", choices=("local", "linearizable", "lease"), default="local")
    add("--option", action="append", default=[], help="for quorate serve")
    add("--json", type=Path, metavar="FILE")
    args = made.parse_args()
    print(f"seed {args.seed}, {args.nodes} nodes, {args.minutes:g} minutes", flush=True)
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        results = run(Path(directory), args, lambda result: print(line(result), flush=True))
    if args.json:
        args.json.write_text(json.dumps([asdict(result) for result in results], indent=1) + "\n")
    print(table(results))
    return 1 if any(result.problems for result in results) else 0
