"""Clients of ten kinds on nodes that are killed, stopped and cut off, checked round by round.

    python tests/faults mixed-faults --minutes 60 [--seed 1] [--nodes 3]

Clients: reads and writes checked for linearizability, commands sent again until answered,
pipelined and sequential creates, counters, transfers by multi, kazoo's lock with fences, a queue,
one-shot and persistent watches, ephemerals. Faults, drawn from the seed: ``kill -9`` of one node,
the leader, two or all, SIGSTOP, leadership transfers, broken connections. Checked: no acknowledged
write is lost, nothing happens twice, no name is given twice, no two hold a lock, every watch fires,
ephemerals live as long as their sessions, and after a round's last fault everybody is served.

The seed gives the same clients and faults, not the same interleaving. It prints a line for each
round and a table at the end. Exit code 1 on any violation.
"""

import argparse
import json
import os
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Collection
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path

from command_line import names, parser

from faults.clients import Clients
from faults.nemesis import Nemesis
from faults.wire_session import PARTS_MAX, WireSession
from faults.workloads.recipes import Locks, Queue
from faults.workloads.watchers import Ephemerals, Watches
from faults.workloads.writers import Counters, Once, Pipelines, Registers, Sequences, Transfers
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import delete, get
from support.harness import PATIENCE, Cluster

KINDS = [Registers, Once, Pipelines, Counters, Sequences, Transfers]
KINDS += [Locks, Queue, Watches, Ephemerals]
WEIGHTS = {
    "kill a node": 4,
    "kill the leader": 3,
    "kill two": 1,
    "kill all": 1,
    "stop a node": 3,
    "stop the leader": 2,
    "stop all": 1,
    "transfer leadership": 3,
    "cut connections": 4,
}
"""How often each fault is drawn."""


@dataclass(frozen=True)
class Plan:
    """The settings of a round; see ``Clients`` for ``seed``, ``rate`` and ``is_fresh``.

    Attributes:
        seconds: how long faults are injected.
        calm_seconds: the average time between two faults.
        kinds: the names of the workloads.
        faults: the names of the faults that may be drawn.
        faults_min: if above 0, go on until there were so many and each workload was answered.
    """

    seed: int
    seconds: float
    rate: float = 4.0
    calm_seconds: float = 3.0
    kinds: Collection[str] = tuple(kind.name for kind in KINDS)
    faults: Collection[str] = tuple(WEIGHTS)
    is_fresh: bool = False
    faults_min: int = 0


@dataclass
class Round:
    """The result of a round. Requests are counted by workload."""

    number: int
    seconds: float
    recovery_seconds: float
    acknowledged: dict[str, int]
    doubtful: dict[str, int]
    faults: dict[str, int]
    undecided: int
    problems: list[str]


def play_round(cluster: Cluster, number: int, plan: Plan) -> Round:
    """Run clients under faults, then check them and delete their data, so memory stays constant."""
    seed, kinds = f"{plan.seed}/{number}", [kind for kind in KINDS if kind.name in plan.kinds]
    servers, start = cluster.servers.split(","), time.monotonic()
    with Clients(servers, kinds, seed=seed, rate=plan.rate, is_fresh=plan.is_fresh) as clients:
        nemesis = Nemesis(cluster, seed, cut_connections=clients.cut_connections, leader_seconds=2)
        try:
            _inject_faults(nemesis, clients, plan)
        except Exception:  # a round without faults shows nothing
            clients.report(f"no more faults: {traceback.format_exc(limit=-4)}")
        recovery_seconds = _recover(cluster, clients)
    clients.check()
    with closing(clients.session("deleting")) as session:
        _delete_tree(session, clients.base)
    return Round(
        number,
        round(time.monotonic() - start, 1),
        recovery_seconds,
        {workload.name: workload.acknowledged for workload in clients.workloads},
        {workload.name: workload.doubtful for workload in clients.workloads},
        dict(nemesis.injected),
        sum(workload.undecided for workload in clients.workloads),
        clients.problems,
    )


def _inject_faults(nemesis: Nemesis, clients: Clients, plan: Plan) -> None:
    end = time.monotonic() + plan.seconds

    def is_over() -> bool:
        is_answered = all(workload.acknowledged for workload in clients.workloads)
        is_enough = is_answered and nemesis.injected.total() >= plan.faults_min
        return time.monotonic() > end and (is_enough or not plan.faults_min or clients.problems)

    while not is_over():
        assert time.monotonic() < end + 2 * PATIENCE, "too few faults or answers"
        time.sleep(nemesis.rng.uniform(0.3, 1.7) * plan.calm_seconds)
        nemesis.inject_one_of({name: WEIGHTS[name] for name in plan.faults})


def _recover(cluster: Cluster, clients: Clients) -> float:
    """After the last fault every node must serve; return how many seconds that took."""
    start = time.monotonic()
    for number, node in cluster.nodes.items():
        if not node.is_running:
            clients.report(f"node {number} ended by itself: {node.log[-500:]}")
    try:
        cluster.wait_serving()
    except TimeoutError as error:
        clients.report(str(error))
    return round(time.monotonic() - start, 1)


def _delete_tree(session: WireSession, path: bytes) -> None:
    children = [path + b"/" + name for name in session.read(get(OpCode.GET_CHILDREN, path)).names()]
    for first in range(0, len(children), PARTS_MAX):
        some = children[first : first + PARTS_MAX]
        for child, answer in zip(some, session.ask(*map(delete, some)), strict=True):
            if answer.error == ErrorCode.NOT_EMPTY:
                _delete_tree(session, child)
    session.ask(delete(path))


def run(directory: Path, args: argparse.Namespace) -> list[Round]:
    """Play rounds until the time is over."""
    results = []
    end = time.monotonic() + args.minutes * 60
    options = ["--snapshot-every", "1MiB", "--reads", args.reads, *args.option]
    with Cluster(directory, args.nodes, options) as cluster:
        cluster.start()
        while time.monotonic() < end or not results:
            seconds = max(5.0, min(args.round_seconds, end - time.monotonic()))
            chosen = args.rate, args.calm_seconds, args.clients, args.faults
            plan = Plan(args.seed, seconds, *chosen, is_fresh=args.reads != "local")
            results.append(play_round(cluster, len(results) + 1, plan))
            print(line(results[-1]), flush=True)
    return results


def line(result: Round) -> str:
    """A round in one line, and its problems below."""
    faults = ", ".join(f"{name} {count}" for name, count in sorted(result.faults.items()))
    head = (
        f"round {result.number:3}: {sum(result.acknowledged.values()):6,} answered, "
        f"{sum(result.doubtful.values()):4} in doubt, served again after "
        f"{result.recovery_seconds:4.1f} s, {len(result.problems)} problems; {faults}"
    )
    return "\n".join([head, *(f"    {problem}" for problem in result.problems)])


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
    add("--reads", choices=("local", "linearizable", "lease"), default="lease")
    add("--option", action="append", default=[], help="for quorate serve")
    add("--json", type=Path, metavar="FILE")
    args = made.parse_args()
    print(f"seed {args.seed}, {args.nodes} nodes, {args.minutes:g} minutes", flush=True)
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        results = run(Path(directory), args)
    if args.json:
        args.json.write_text(json.dumps([asdict(result) for result in results], indent=1) + "\n")
    print(table(results))
    return 1 if any(result.problems for result in results) else 0
