"""What fresh reads cost: --reads lease and linearizable, in turns with local.

A cluster of each mode is up, and takes each load in turn. The table has medians, and in
parentheses the median ratio or difference to the turn of local beside it.

  reads     CPU of all nodes for one getData, of a lone client or one with 64 outstanding
  writes    the median setData of a lone client, while every node answers 1,000 reads a second
  idle      CPU and wake-ups of all nodes without a client
  faults    the longest gap in writes, with those readers, after kill -9 or SIGSTOP
  distance  the median getData of a lone client, and setData, if all peers are a round trip apart
"""

import argparse
import asyncio
import signal
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median

import machine
from command_line import names, parser, positive, turns, wait_until_idle
from leader_loss import Writers
from report import Table
from run_load import Load, Work, measure, running
from slow_links import carry
from systems import Quorate

from support.ports import HOST, free_ports

MODES = ("local", "lease", "linearizable")
GET, SET, LONE = Work("get", "getData", "get"), Work("set", "setData"), Load(1, 1)
Figures = Iterator[tuple[str, float]]


class DelayedLinks:
    """A port in front of each node's peer port, which delays what the node receives."""

    def __init__(self, system: Quorate) -> None:
        self.delay_ms = dict.fromkeys(system.numbers, 0)
        self._loop = asyncio.new_event_loop()
        ports = dict(zip(system.numbers, free_ports(len(system.numbers)), strict=True))
        for number, node in system.nodes.items():
            node.cluster = ",".join(f"{each}={HOST}:{port}" for each, port in ports.items())
            node.options += ["--peer-address", f"{HOST}:{ports[number]}"]
            accept = partial(self._accept, number, node.peer_port)
            self._loop.run_until_complete(asyncio.start_server(accept, HOST, ports[number]))
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    async def _accept(self, number: int, port: int, reader, writer) -> None:
        with suppress(OSError):
            answers, requests = await asyncio.open_connection(HOST, port)
            await asyncio.gather(
                carry(reader, requests, lambda: self.delay_ms[number] / 1000),
                carry(answers, writer, lambda: 0),
            )
        writer.close()


class Stage:
    """The cluster of one mode, and the ways to measure it."""

    def __init__(self, system: Quorate, args: argparse.Namespace, *, is_far: bool) -> None:
        self._system, self._args = system, args
        self._links = DelayedLinks(system) if is_far else None
        system.start()
        measure(system, GET, Load(16, 1), 0.5)

    def _take_places(self) -> dict[str, int]:
        """With --distant, this also moves a follower of the present leader away."""
        leader, count = self._system.leader(), len(self._system.numbers)
        places = {"leader": leader, "follower": leader % count + 1}
        if self._args.distant:
            far = places["distant follower"] = (leader + 1) % count + 1
            self._set_delays(0, {far: self._args.round_trip})
        return places

    def _set_delays(self, usual_ms: int, others_ms: dict[int, int]) -> None:
        assert self._links is not None
        self._links.delay_ms |= dict.fromkeys(self._system.numbers, usual_ms) | others_ms

    def _measure(self, work: Work, load: Load, node: int, warmup: float = 0.3):
        target = ("-s", self._system.address(node))
        return measure(self._system, work, load, self._args.seconds, warmup, *target)

    @contextmanager
    def _readers(self) -> Iterator[None]:
        with ExitStack() as stack:
            for node in self._system.numbers:
                flags = ("-s", self._system.address(node), "-r", "1000", "-t", "60")
                stack.enter_context(running(self._system, GET, Load(1, 64), *flags))
            time.sleep(0.7)
            yield

    def reads(self) -> Figures:
        for place, node in self._take_places().items():
            for name, load in (("lone", LONE), ("64 at once", Load(1, 64))):
                cpu_us = self._measure(GET, load, node).cpu_s_per_1000 * 1000
                yield f"read at the {place}, {name}, µs of CPU", cpu_us

    def writes(self) -> Figures:
        places = self._take_places()
        with self._readers():
            for place, node in places.items():
                yield f"write at the {place}, ms", self._measure(SET, LONE, node).p50_ms

    def idle(self) -> Figures:
        def counts() -> tuple[float, int]:
            pages = [Path(f"/proc/{pid}/status").read_text() for pid in self._system.pids]
            wakes = [page.partition("\nvoluntary_ctxt_switches:")[2].split()[0] for page in pages]
            return machine.cpu_seconds(self._system.pids), sum(map(int, wakes))

        self._take_places()
        time.sleep(1.5)
        before, seconds = counts(), 5 * self._args.seconds
        time.sleep(seconds)
        after = counts()
        yield "idle, ms of CPU a second", 1000 * (after[0] - before[0]) / seconds
        yield "idle, wake-ups a second", (after[1] - before[1]) / seconds

    def faults(self) -> Figures:
        system = self._system
        for place, what in (("follower", signal.SIGSTOP), ("leader", signal.SIGKILL)):
            node = self._take_places()[place]
            with self._readers():
                writers = Writers(system, pause_seconds=0.005)
                writers.write_on()
                writers.forget()
                system.send(node, what)
                time.sleep(0.1)
                writers.write_on()
                writers.stop()
            yield f"{what.name} of the {place}, gap in ms", writers.gap_seconds * 1000
            if what is signal.SIGSTOP:
                system.send(node, signal.SIGCONT)
            else:
                system.processes[node].wait(30)
                system.spawn(node)
            system.wait_settled()
            time.sleep(1.5)  # until it may have a lease again, and vote

    def distance(self) -> Figures:
        places = self._take_places()
        if not self._args.distant:
            self._set_delays(self._args.round_trip // 2, {})
        for place, node in places.items():
            yield f"apart: read at the {place}, ms", self._measure(GET, LONE, node, 1.5).p50_ms
        yield "apart: write, ms", self._measure(SET, LONE, places["leader"]).p50_ms


PARTS: dict[str, Callable[[Stage], Figures]] = {
    part.__name__: part
    for part in (Stage.reads, Stage.writes, Stage.idle, Stage.faults, Stage.distance)
}


def rows_of(part: str, args: argparse.Namespace) -> Iterator[list[str]]:
    """Start the clusters, and let them take turns."""
    found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        stages = {}
        for mode in args.modes:
            place = stack.enter_context(tempfile.TemporaryDirectory(dir=args.dir))
            system = stack.enter_context(Quorate(Path(place), args.voters, ("--reads", mode)))
            stages[mode] = Stage(system, args, is_far=args.distant or part == "distance")
        for rotation, mode in turns(args.modes, args.rotations):
            print(f"{part}: rotation {rotation} of {args.rotations}, {mode}", file=sys.stderr)
            for title, figure in PARTS[part](stages[mode]):
                found[title][mode].append(figure)
    for title, figures in found.items():
        base, *others = (figures[mode] for mode in args.modes)
        yield [title, f"{median(base):.3g}", *(cell(each, base, part) for each in others)]


def cell(figures: list[float], base: list[float], part: str) -> str:
    """A median, compared with the first mode."""
    pairs = list(zip(figures, base, strict=True))
    if part == "faults":
        more = median(one - other for one, other in pairs)
        return f"{median(figures):.3g} ({more:+.0f}; longest {max(figures):.0f})"
    return f"{median(figures):.3g} ({median(one / other for one, other in pairs):.2f})"


def main() -> None:
    made = parser(__doc__)
    add = made.add_argument
    add("--parts", type=names(PARTS), default=list(PARTS), metavar="A,B")
    add("--modes", type=names(MODES), default=list(MODES), metavar="A,B")
    add("--voters", type=int, choices=(3, 5), default=3)
    add("--distant", action="store_true", help="one follower is a round trip away, in every part")
    add("--rotations", type=positive(int), default=5)
    add("--seconds", type=positive(float), default=1.0, help="of each measurement")
    add("--round-trip", type=positive(int), default=40, metavar="MS")
    args = made.parse_args()
    busy = wait_until_idle(must=False)
    rows = [row for part in args.parts for row in rows_of(part, args)]
    title = f"quorate {Quorate.version()}, {args.voters} voters, background load {busy:.0%}"
    print(Table(title, ["", *args.modes], rows).text())


if __name__ == "__main__":
    main()
