"""Rounds: clients of every kind and faults at once, then calm, then judgement.

Each round has a subtree, sessions and ledgers of its own, which go when it is judged: an hour takes
no more memory than a minute. A round has two halves, as in the simulator: while faults act nothing
bad may happen; when they have stopped every node serves and every client ends, within a bound.
"""

from __future__ import annotations

import random
import threading
import time
import traceback
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from faults.mixed.arena import Arena, Workload
from faults.mixed.faults import WEIGHTS, Nemesis
from faults.mixed.judges import judge_replicas
from faults.mixed.recipes import Locks, Queue
from faults.mixed.watchers import Ephemerals, Watches
from faults.mixed.wire_session import WireSession
from faults.mixed.writers import Counters, Once, Pipelines, Registers, Sequences, Transfers
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import create, delete, get
from support.harness import PATIENCE, Cluster, wait_until

KINDS: list[type[Workload]] = [
    Registers,
    Once,
    Pipelines,
    Counters,
    Sequences,
    Transfers,
    Locks,
    Queue,
    Watches,
    Ephemerals,
]
ROOT = b"/mixed"
RECOVERY_SECONDS = 60.0
"""After the last fault: every node serves and every client has ended by then."""
DELETE_AT_ONCE = 500


@dataclass(frozen=True)
class Plan:
    """What a round is like.

    Attributes:
        seed: of all that clients and faults choose.
        seconds: how long faults act.
        rate: actions a second and client, about.
        calm_seconds: between two faults, on average.
        kinds: names of the clients that take part.
        faults: names of the faults that may be drawn.
        is_fresh: reads are linearizable as they are (``--reads``), without a ``sync`` before them.
        faults_min: if above 0, faults act until there were so many and each client was answered.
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
    """What one round showed; counts by kind of client."""

    number: int
    seconds: float = 0.0
    recovery_seconds: float = 0.0
    acknowledged: dict[str, int] = field(default_factory=dict)
    doubtful: dict[str, int] = field(default_factory=dict)
    faults: dict[str, int] = field(default_factory=dict)
    undecided: int = 0
    problems: list[str] = field(default_factory=list)


def play_round(cluster: Cluster, number: int, plan: Plan) -> Round:
    """Let clients and faults loose for so long, mend everything, judge, and clean up."""
    result = Round(number)
    servers = [node.server for node in cluster.nodes.values()]
    arena = Arena(servers, f"{plan.seed}/{number}", plan.rate, is_fresh=plan.is_fresh)
    base = ROOT + b"/r%d" % number
    workloads = [kind(arena, base) for kind in KINDS if kind.name in plan.kinds]
    desk = arena.session("preparing")
    desk.ask(create(ROOT), create(base), *(create(workload.base) for workload in workloads))
    for workload in workloads:
        workload.prepare(desk)
    begun = time.monotonic()
    threads = [
        threading.Thread(target=_work, args=(workload, work), name=workload.name, daemon=True)
        for workload in workloads
        for work in workload.workers()
    ]
    rng = random.Random(f"{plan.seed}/{number}/faults")
    nemesis = Nemesis(cluster, arena, rng, plan.calm_seconds, plan.faults)
    for thread in (*threads, nemesis):
        thread.start()
    try:
        time.sleep(plan.seconds)
        if plan.faults_min:

            def is_enough() -> bool:
                is_answered = all(workload.acknowledged for workload in workloads)
                return is_answered and nemesis.injected.total() >= plan.faults_min

            wait_until(lambda: arena.problems or is_enough(), 2 * PATIENCE, "faults and answers")
    finally:  # whoever ends the program wants no node started behind its back
        nemesis.finish()
    result.recovery_seconds = _recover(cluster, arena, threads)
    readers = [WireSession([server], arena.rng(server), arena.report) for server in servers]
    for workload in workloads:
        if any(thread.is_alive() for thread in threads):
            break  # it says so already, and its ledgers are not closed
        _judge(workload, readers)
        result.undecided += workload.undecided
    arena.problems += judge_replicas(_counts(readers, base))
    _delete_below(readers[0], base)
    for session in (desk, *readers):
        session.close()
    arena.close()
    result.seconds = round(time.monotonic() - begun, 1)
    result.acknowledged = {workload.name: workload.acknowledged for workload in workloads}
    result.doubtful = {workload.name: workload.doubtful for workload in workloads}
    result.faults = dict(nemesis.injected)
    result.problems = arena.problems
    return result


def _work(workload: Workload, work: Callable[[], None]) -> None:
    try:
        work()
    except Exception:  # whatever it is, a client that ends early is a finding
        workload.problem([f"a client failed: {traceback.format_exc(limit=-4)}"])


def _judge(workload: Workload, readers: list[WireSession]) -> None:
    try:
        workload.problem(workload.judge(readers))
    except Exception:
        workload.problem([f"the judge failed: {traceback.format_exc(limit=-4)}"])


def _recover(cluster: Cluster, arena: Arena, threads: list[threading.Thread]) -> float:
    """Faults are over: now good things must happen. Returns seconds until every node served."""
    begun = time.monotonic()
    deadline = begun + RECOVERY_SECONDS
    for number, node in cluster.nodes.items():
        if not node.is_running:
            arena.report(f"node {number} ended by itself: {node.log[-500:]}")
    try:
        cluster.wait_serving(RECOVERY_SECONDS)
    except TimeoutError as error:
        arena.report(str(error))
    seconds = round(time.monotonic() - begun, 1)
    arena.stop.set()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
        if thread.is_alive():
            arena.report(f"a client of {thread.name} does not end though all nodes serve")
    return seconds


def _counts(readers: list[WireSession], base: bytes) -> dict[str, int]:
    """How many znodes each node holds below ``base``."""
    parts = [get(OpCode.GET_ALL_CHILDREN_NUMBER, base)]
    return {
        reader.servers[0]: int.from_bytes(reader.read_all(*parts)[0].body[:4], "big")
        for reader in readers
    }


def _delete_below(session: WireSession, path: bytes) -> None:
    """Delete a znode and all below it."""
    names = session.read(get(OpCode.GET_CHILDREN, path)).names()
    for begin in range(0, len(names), DELETE_AT_ONCE):
        some = [path + b"/" + name for name in names[begin : begin + DELETE_AT_ONCE]]
        for child, answer in zip(some, session.ask(*map(delete, some)), strict=True):
            if answer.error == ErrorCode.NOT_EMPTY:
                _delete_below(session, child)
    session.ask(delete(path))
