"""Up to ten times more writes than three nodes can serve: does anything but waiting grow?

First it is measured what the cluster serves. Then clients ask for one, two ... ten times as much,
with more requests outstanding each time; the same with large values; and ten times as much while a
follower is stopped now and then, and while readers of large answers do not read. Beside all of them
a few well-behaved clients write at a slow, fixed rate; their latency counts from the moment when a
write was due.

Exit code 1 when throughput fell below 90 % of its peak as more was asked for, leadership changed,
or the same load needed more memory when it was repeated. ``--quick``: a minute.
"""

import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Self

import machine
from clients import Client
from command_line import cluster, parser
from run_load import Load, Sample, Work, measure
from systems import Quorate, System

from faults.soak import epoch
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get

SMALL = Work("small", "setData, 128 bytes")
LARGE = Work("large", "setData, 100 kB", value_bytes=100_000)
LONE = Work("lone", "a few well-behaved clients")
LONE_RATE = 60
THROUGHPUT_SHARE_MIN = 0.9
GROWTH_MIB_MAX = 64
"""Of one node, between two equal loads. The log in memory rises and falls by half as much."""

STOP_SECONDS, GO_SECONDS = 0.7, 1.3
READERS = 30


@dataclass(frozen=True)
class Step:
    """What clients ask for, and how much of it in multiples of what is served."""

    work: Work
    factor: int
    suffix: str = ""
    beside: Callable[[System], AbstractContextManager[object]] = lambda _: nullcontext()

    @property
    def title(self) -> str:
        return f"{self.work.title}, {self.factor}x{self.suffix}"

    @property
    def load(self) -> Load:
        """Enough places for requests that the rate is asked for, and not waited for."""
        if self.work is SMALL:
            return Load(64 * self.factor, 64)
        return Load(80, 2 * self.factor)  # the same data: more of it would mean more snapshots


@dataclass(frozen=True)
class Row:
    """What a step showed. Memory is the most that each node took meanwhile."""

    title: str
    asked_s: float
    served_s: float
    cpu_ms_per_1000: float
    lone_p50_ms: float
    lone_p99_ms: float
    lone_max_ms: float
    memory_mib: list[int]


class MemoryWatch(threading.Thread):
    """Notes the most memory that each node takes."""

    def __init__(self, system: System) -> None:
        super().__init__(name="overload-memory", daemon=True)
        self._pids = system.pids
        self._end = threading.Event()
        self.most = [0.0] * len(self._pids)

    def run(self) -> None:
        while not self._end.wait(0.1):
            now = [machine.resident_mib([pid]) for pid in self._pids]
            self.most = [max(pair) for pair in zip(self.most, now, strict=True)]

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._end.set()
        self.join()


@contextmanager
def hiccups(system: System) -> Iterator[None]:
    """Stop a follower for a while, again and again."""
    leader = system.leader()
    follower = next(number for number in system.numbers if number != leader)
    end = threading.Event()

    def stop_and_go() -> None:
        while not end.wait(GO_SECONDS):
            system.send(follower, signal.SIGSTOP)
            end.wait(STOP_SECONDS)
            system.send(follower, signal.SIGCONT)

    thread = threading.Thread(target=stop_and_go, daemon=True)
    thread.start()
    try:
        yield
    finally:
        end.set()
        thread.join()


@contextmanager
def deaf_readers(system: System) -> Iterator[None]:
    """Clients that ask for 100 MB each, and read no answer."""
    clients = [Client(system.ports[1 + n % 3][0]) for n in range(READERS)]
    try:
        clients[0].ask(create(b"/large", bytes(900_000)))
        for client in clients:
            client.send([get(OpCode.GET_DATA, b"/large")] * 110)
        yield
    finally:
        for client in clients:
            client.close()


def run(system: System, step: Step, served_s: float, seconds: float) -> Row:
    """One step: the many, and beside them the few."""
    asked_s = served_s * step.factor
    with step.beside(system), MemoryWatch(system) as memory, ThreadPoolExecutor(1) as pool:
        rate = f"{asked_s:.0f}"
        many = pool.submit(measure, system, step.work, step.load, seconds, 1.0, "-r", rate)
        time.sleep(0.5)
        few = measure(system, LONE, Load(3, 8), seconds, 0.5, "-r", str(LONE_RATE))
        found: Sample = many.result()
    memory_mib = [round(most) for most in memory.most]
    cpu_ms = round(found.cpu_s_per_1000 * 1000, 1)
    latency = (round(ms, 1) for ms in (few.p50_ms, few.p99_ms, few.max_ms))
    return Row(step.title, round(asked_s), round(found.ops_s), cpu_ms, *latency, memory_mib)


def steps(*, quick: bool) -> list[Step]:
    """All steps. The first of each kind of work is once as much as is served."""
    return [
        *(Step(SMALL, factor) for factor in ((1, 10) if quick else (1, 2, 4, 7, 10))),
        *(Step(LARGE, factor) for factor in ((1, 10) if quick else (1, 4, 10))),
        Step(SMALL, 10, ", a follower stops now and then", hiccups),
        Step(SMALL, 10, ", readers do not read", deaf_readers),
        Step(SMALL, 10, ", again"),
        Step(SMALL, 10, ", and again"),
    ]


def complaints(rows: list[tuple[Step, Row]], elections: int) -> list[str]:
    """What is wrong with all this; nothing, if nothing is."""
    found = []
    for work in (SMALL, LARGE):
        plain = [(step, row) for step, row in rows if step.work is work and not step.suffix]
        peak = 0.0
        for _, row in plain:  # it may rise with the load, but not fall again
            peak = max(peak, row.served_s)
            due = min(peak, row.asked_s)
            if row.served_s < due * THROUGHPUT_SHARE_MIN:
                found.append(f"{row.title}: {row.served_s / due:.0%} of what could be served")
    if elections:
        found.append(f"{elections} elections")
    before, last = (row.memory_mib for _, row in rows[-2:])  # the same load twice
    growth = max(new - old for old, new in zip(before, last, strict=True))
    if growth > GROWTH_MIB_MAX:
        found.append(f"the same load needed {growth} MiB more on a node when it was repeated")
    return found


def line(row: Row) -> str:
    """For people."""
    lone = f"{row.lone_p50_ms:7.1f} {row.lone_p99_ms:7.1f} {row.lone_max_ms:7.1f}"
    memory = " ".join(f"{mib:5}" for mib in row.memory_mib)
    served = f"{row.asked_s:9,.0f} {row.served_s:9,.0f} {row.cpu_ms_per_1000:7.1f}"
    return f"{row.title:57} {served}  {lone}  {memory}"


def main() -> int:
    made = parser(__doc__)
    made.add_argument("--seconds", type=float, default=6.0, help="of each step")
    made.add_argument("--quick", action="store_true", help="fewer steps")
    made.add_argument("--option", action="append", default=[], help="for quorate serve")
    args = made.parse_args()
    print(f"{'':57}     asked    served     CPU  a lone write, ms        MiB of")
    print(f"{'':57}     /s        /s    ms/1000      p50     p99     max  each node")
    rows = []
    with cluster("quorate", args.dir, 3, args.option) as system:
        assert isinstance(system, Quorate)
        system.start()
        system.wait_settled()
        before = epoch(system)
        served = {
            work: measure(system, work, load, args.seconds / 2, 1.0).ops_s
            for work, load in ((SMALL, Load(64, 16)), (LARGE, Load(80, 1)))
        }
        for step in steps(quick=args.quick):
            row = run(system, step, served[step.work], args.seconds)
            rows.append((step, row))
            print(line(row), flush=True)
        wrong = complaints(rows, epoch(system) - before)
    for problem in wrong:
        print(problem, file=sys.stderr)
    return 1 if wrong else 0
