"""Twenty processes contend for one lock and one election while holders and nodes fail.

    python tests/faults lock-faults --minutes 30 [--seed 1]

Each step is a fault of the current holders, of nodes, or of both at once. Checked: no two holders
are sure at the same time, fences rise, both stores refuse every late write, no lock is vacant for
more than 3 s beyond the stated times, and at the end every process is in each queue exactly once.

The seed gives the same faults, not the same interleaving. Exit code 1 on any violation; the events
and logs are then kept.
"""

import os
import random
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, nullcontext, suppress
from pathlib import Path
from typing import NamedTuple

from command_line import parser

import quorate
from faults.nemesis import Nemesis, pause
from faults.takeover import limit_ms
from faults.workloads.contenders import BUGS, Route, Testbed
from faults.workloads.hold_checks import VACANT_SECONDS_MAX, Event, Span, check, holds, vacancies
from support.harness import PATIENCE, wait_until

PATHS = ("/lock", "/election")
HOLDER_FAULTS = ("kill", "pause", "cut-off", "sigterm")
NODE_FAULTS = (
    *(
        f"{action} {target}"
        for action in ("kill", "stop", "cut off", "terminate")
        for target in ("the leader", "a follower")
    ),
    "kill all",
)
ELECTION_SECONDS = 1.0


class Step(NamedTuple):
    """Faults that begin together; either may be empty. What was ended restarts after the step."""

    holders: str
    nodes: str
    seconds: float


def draw_steps(seed: int, minutes: float, timeout_seconds: float) -> Iterator[Step]:
    """Faults that are shorter than a session, about as long, and much longer."""
    rng, end = random.Random(seed), time.monotonic() + 60 * minutes
    while time.monotonic() < end:
        holders, nodes = rng.choice(HOLDER_FAULTS), rng.choice(NODE_FAULTS)
        faults = rng.choice([(holders, ""), ("", nodes), (holders, nodes)])
        share = rng.uniform(*rng.choice([(0.05, 0.6), (0.6, 1.2), (1.2, 2.4)]))
        yield Step(*faults, share * timeout_seconds)


class Run:
    """Plays steps and checks them."""

    def __init__(self, bed: Testbed, vacant_seconds_max: float = VACANT_SECONDS_MAX) -> None:
        self.bed, self._vacant_seconds_max = bed, vacant_seconds_max
        self.routes: dict[int, Route] = {}
        self.allowed: list[Span] = []
        self.problems: list[str] = []
        self.nemesis = Nemesis(bed.cluster, cut_off=bed.cut)
        self.faults = self.nemesis.injected
        self._started = 0

    def play(self, contenders: int, steps: Iterable[Step]) -> None:
        bed = self.bed
        bed.start(relay_peers=True)
        with quorate.connect_sync(bed.cluster.servers) as client:
            for path in PATHS:
                client.create(f"{path}-store")
        for _ in range(contenders):
            self._contend(bed.route())
        self._wait_for_holders()
        self._wait_for_queues()
        begin = time.monotonic()
        try:
            for step in steps:
                self._strike(step)
                self._wait_for_holders()
            self._wait_for_queues()
        except TimeoutError as error:
            self.problems.append(str(error))
        self.span = begin, time.monotonic()
        for path in PATHS:
            found = check(self.events(path), self.span, self.allowed, self._vacant_seconds_max)
            self.problems += [f"{path}: {problem}" for problem in found]
        if "Traceback" in (log := bed.log.read_text()):
            self.problems.append(f"a contender raised: {log[log.index('Traceback') :][:3000]}")

    def events(self, path: str) -> list[Event]:
        return [event for event in self.bed.events if event.path in (path, "")]

    def _contend(self, route: Route) -> None:
        """Most holds are short. Every tenth process holds for longer than a session lasts."""
        self._started += 1
        seconds = 0.3 if self._started % 10 else 1.5 * self.bed.session_timeout_ms / 1000
        self.routes[self.bed.contend(route.hosts, *PATHS, hold_seconds=seconds)] = route

    def _replace(self, pid: int) -> None:
        if process := self.bed.processes.get(pid):
            wait_until(lambda: process.poll() is not None, PATIENCE, f"{pid} exits after SIGTERM")
            self.bed.kill(pid)
        self._contend(self.routes.pop(pid))

    def _strike(self, step: Step) -> None:
        bed, begin = self.bed, time.monotonic()
        print(f"{begin:.3f}  holders: {step.holders or '-':8} nodes: {step.nodes or '-':20} "
              f"{step.seconds:.1f} s", flush=True)  # fmt: skip
        with ExitStack() as faults:
            if step.holders:
                self._strike_holders(step.holders, faults)
            with self.nemesis.fault(step.nodes) if step.nodes else nullcontext():
                time.sleep(step.seconds)
            if step.nodes:
                bed.cluster.wait_serving()
            served = time.monotonic() if step.nodes == "kill all" else begin
        self.allowed.append((begin, served + stated_seconds(step, bed.session_timeout_ms)))

    def _strike_holders(self, fault: str, faults: ExitStack) -> None:
        bed = self.bed
        for pid in {bed.latest[path].pid for path in PATHS}:
            self.faults[f"{fault} holder"] += 1
            if fault == "pause":
                faults.enter_context(pause(bed.processes[pid]))
            elif fault == "cut-off":
                faults.enter_context(bed.cut(self.routes[pid]))
            elif fault == "kill":
                bed.kill(pid)
                faults.callback(self._replace, pid)
            else:
                bed.processes[pid].terminate()
                faults.callback(self._replace, pid)

    def _wait_for_holders(self) -> None:
        latest, now = self.bed.latest, time.monotonic()
        are_held = lambda: all(path in latest and latest[path].time > now for path in PATHS)
        wait_until(are_held, PATIENCE, "the lock and the election have holders")
        for node in self.bed.cluster.nodes.values():
            if not node.is_running:
                self.problems.append(f"node {node.node_id} exited: {node.log[-1000:]}")

    def _wait_for_queues(self) -> None:
        with quorate.connect_sync(self.bed.cluster.servers) as client:

            def is_complete(path: str) -> bool:
                time.sleep(0.1)
                with suppress(quorate.NoNode):
                    notes = [client.get(f"{path}/{name}").data for name in client.children(path)]
                    return sorted(map(int, notes)) == sorted(self.routes)
                return False

            wait_until(
                lambda: all(map(is_complete, PATHS)), PATIENCE, "each process is queued once"
            )

    def summary(self) -> str:
        rows = [
            "path        grants  writes accepted  late, refused  longest vacancy  beyond stated"
        ]
        for path in PATHS:
            events = self.events(path)
            kinds = Counter(event.kind for event in events)
            longest, beyond = (
                max(vacancies(events, self.span, spans))[0] for spans in ([], self.allowed)
            )
            rows.append(
                f"{path:10} {len(holds(events)):7,} {kinds['accepted']:16,} "
                f"{kinds['refused']:14,} {longest:14.2f} s {beyond:12.2f} s"
            )
        rows.append("faults: " + ", ".join(f"{f} {n}" for f, n in sorted(self.faults.items())))
        return "\n".join([*rows, *self.problems[:50], f"problems: {len(self.problems)}"])


def stated_seconds(step: Step, session_timeout_ms: int) -> float:
    """How long a step may leave a lock vacant, counted from when a majority of nodes runs."""
    if not step.nodes:
        return limit_ms(step.holders, session_timeout_ms) / 1000
    if step.holders or step.nodes.startswith(("stop", "cut off")):
        # A silent node cuts its clients off, a dead one reports no hang-up, and a new leader
        # restarts every session's timeout.
        return ELECTION_SECONDS + limit_ms("cut-off", session_timeout_ms) / 1000
    return ELECTION_SECONDS


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--minutes", type=float, default=30.0)
    add("--seed", type=int, default=int.from_bytes(os.urandom(3), "big"))
    add("--contenders", type=int, choices=range(3, 101), default=20, metavar="N")
    add("--session-timeout-ms", type=int, default=4000)
    add(
        "--bug",
        choices=BUGS,
        action="append",
        default=[],
        help="plant a bug that the run must find",
    )
    args = made.parse_args()
    print(f"seed {args.seed}, {args.contenders} contenders, {args.minutes:g} minutes", flush=True)
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(dir=args.dir) as directory:
        with Testbed(Path(directory), args.session_timeout_ms, args.bug) as bed:
            run = Run(bed)
            steps = draw_steps(args.seed, args.minutes, args.session_timeout_ms / 1000)
            run.play(args.contenders, steps)
        print(run.summary())
        print(f"CPU: {sum(os.times()[:4]) / (time.monotonic() - begin):.2f} cores")
        if run.problems:
            kept = Path(shutil.copytree(directory, f"{directory}-lock-faults"))
            (kept / "events").write_text("".join(f"{event}\n" for event in bed.events))
            print(f"events and logs: {kept}")
    return 1 if run.problems else 0
