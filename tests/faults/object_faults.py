"""Programs call a replicated object while each member in turn is killed with -9 and restarted.

    python tests/faults object-faults [--rounds 20] [--only hosted,embedded]

A round kills all three members, one after the other. Calls are parked at every kill; they are woken
just before it, or while the member is down. Checked: no acknowledged command is lost, none is
applied twice, every parked call of a surviving program is served once, no call of such a program
fails, and the members end with equal objects. Exit code 1 on any violation.
"""

import fcntl
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from command_line import Progress, names, parser

import quorate
from faults.nemesis import Nemesis
from faults.workloads import tally
from faults.workloads.tally import PATH, WAITERS, WRITERS, Tally
from support.harness import PATIENCE, Cluster, Node, environment, wait_until
from support.ports import HOST

KINDS = ("hosted", "embedded")
SNAPSHOT_EVERY = "32KiB"


def check(outcomes: dict[str, list[str]], counts: dict[str, int]) -> list[str]:
    """Compare what each caller was told with the object's final counts."""
    problems = []
    for caller in sorted({*outcomes, *counts}):
        received = outcomes.get(caller, [])
        has_ended = received[-1:] == ["end"]
        answers = received[: len(received) - has_ended]
        problems += [
            f"{caller}: call {number} was answered with {answer}"
            for number, answer in enumerate(answers, 1)
            if answer != str(number)
        ][:1]
        extra = counts.get(caller, 0) - len(answers)
        if extra < 0:
            problems.append(f"{caller}: {-extra} acknowledged commands are lost")
        elif extra > (0 if has_ended else 1):  # a killed caller had one call in flight
            problems.append(f"{caller}: {extra} commands more were applied than acknowledged")
    return problems


class Run:
    """Three members and three programs, which are the same processes if embedded."""

    def __init__(self, cluster: Cluster, kind: str, rate: float, stack: ExitStack) -> None:
        self.cluster, self._kind, self._rate, self._stack = cluster, kind, rate, stack
        self._report = cluster.directory / "report"
        self._report.touch()
        self._nemesis = Nemesis(cluster)
        self._read_bytes = self._gate = 0
        self._programs: dict[int, subprocess.Popen[bytes]] = {}
        self._outcomes: dict[str, list[str]] = defaultdict(list)
        self.kills = self.leader_kills = self.served = 0
        for node in cluster.nodes.values():
            if kind == "embedded":
                node.start = partial(self._start_member, node)
            node.start()
        cluster.wait_serving()
        if kind == "hosted":
            for node in cluster.nodes.values():
                self._spawn(node, cluster.servers)
        client = quorate.connect_sync(cluster.servers, session_timeout_ms=30_000)
        self.client = stack.enter_context(client)
        self.tally = client.object(PATH, Tally)
        self.wait_for_progress()

    def _start_member(self, node: Node) -> None:
        settings = {
            "node_id": node.node_id,
            "data": str(node.data),
            "peers": node.cluster,
            "listen": node.server,
            "admin_listen": f"{HOST}:{node.admin_port}",
            "snapshot_every": SNAPSHOT_EVERY,
        }
        node.process = self._spawn(node, json.dumps(settings))

    def _spawn(self, node: Node, argument: str) -> subprocess.Popen[bytes]:
        node.directory.mkdir(exist_ok=True)
        command = [sys.executable, tally.__file__, self._report, str(self._rate / 3), argument]
        with (node.directory / "log").open("ab") as log:
            program = subprocess.Popen(command, env=environment(), stdout=log, stderr=log)
        self._stack.enter_context(program)
        self._stack.callback(program.kill)
        self._programs[node.node_id] = program
        return program

    def outcomes(self, kind: str = "") -> dict[str, list[str]]:
        """What the callers of this kind in the running programs were told so far."""
        with self._report.open("rb") as report:
            report.seek(self._read_bytes)
            *lines, _ = report.read().split(b"\n")
        for line in lines:
            self._read_bytes += len(line) + 1
            caller, outcome = line.decode().split(" ", 1)
            assert outcome.isdecimal() or outcome == "end", f"{caller} got {outcome}"
            self._outcomes[caller].append(outcome)
        running = {str(each.pid) for each in self._programs.values() if each.poll() is None}
        return {
            caller: received
            for caller, received in self._outcomes.items()
            if caller.startswith(kind) and caller.split("-")[1] in running
        }

    def answers(self, kind: str) -> dict[str, int]:
        """The number of their answers."""
        return {caller: len(received) for caller, received in self.outcomes(kind).items()}

    def wait_for_progress(self) -> None:
        """Wait until every writer has got more answers, and every waiter is parked."""
        before = self.answers("writer")

        def has_progressed() -> bool:
            now = self.answers("writer")
            return sum(now[each] > before.get(each, 0) + 3 for each in now) == 3 * WRITERS

        wait_until(has_progressed, PATIENCE, "all writers are answered")
        wait_until(lambda: self._parked() == 3 * WAITERS, PATIENCE, "all calls are parked")

    def _parked(self) -> int:
        time.sleep(0.02)
        stats = [self.client.exists(f"{PATH}/{name}") for name in self.client.children(PATH)]
        return sum(stat is not None and stat.version == 0 for stat in stats)

    @contextmanager
    def busy(self, node: Node, number: signal.Signals) -> Iterator[None]:
        """Keep an embedded member's program busy during the block; see ``tally.py``."""
        with self._report.open("rb") as report:
            fcntl.flock(report, fcntl.LOCK_EX)
            before = node.log.count(tally.BUSY)
            node.send(number)
            wait_until(lambda: node.log.count(tally.BUSY) > before, PATIENCE, tally.BUSY)
            yield

    def open_gate(self) -> None:
        """Wake the parked calls."""
        self._gate += 1
        self.tally.open(self._gate)

    def wait_served(self, before: dict[str, int]) -> None:
        """Wait until each waiter that still runs has exactly one more answer."""

        def is_served() -> bool:
            return all(now == before[each] + 1 for each, now in self.answers("waiter").items())

        wait_until(is_served, PATIENCE, "each parked call is served once")
        self.served += len(self.answers("waiter"))

    def kill(self, node: Node) -> None:
        """Kill a member while calls are parked, serve them without it, and restart it."""
        before = self.answers("waiter")
        self.kills += 1
        self.leader_kills += node is self.cluster.leader()
        if self.kills % 2:
            self.open_gate()  # outcomes are being fetched when the member dies
        with self._nemesis.fault("kill", node):
            if self.kills % 2:
                self.wait_served(before)
                before = self.answers("waiter")
            self.open_gate()
            self.wait_served(before)
        self.cluster.wait_serving()
        self.wait_for_progress()

    def finish(self) -> list[str]:
        """End the callers and check the run."""
        self.tally.close()
        wait_until(
            lambda: all(received[-1] == "end" for received in self.outcomes().values()),
            PATIENCE,
            "all callers have ended",
        )
        self.outcomes()
        problems = []
        for node in self.cluster.nodes.values():
            with quorate.connect_sync(node.server) as client:
                counts = client.object(PATH, Tally).all()
            problems += [f"node {node.node_id}, {each}" for each in check(self._outcomes, counts)]
            if counts != self.tally.all():
                problems.append(f"node {node.node_id} has another object")
        return problems

    def summary(self) -> str:
        """The run in one line."""
        commands = sum(each != "end" for received in self._outcomes.values() for each in received)
        return (
            f"{self._kind}: {self.kills} kills ({self.leader_kills} of the leader), "
            f"{commands:,} acknowledged commands, {self.served:,} waiting calls served"
        )


@contextmanager
def running(directory: Path, kind: str, rate: float) -> Iterator[Run]:
    """Start a run; all its processes are dead at the end."""
    options = ["--objects", f"{tally.__file__}:Tally", "--snapshot-every", SNAPSHOT_EVERY]
    with Cluster(directory, 3, options) as cluster, ExitStack() as stack:
        yield Run(cluster, kind, rate, stack)


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--rounds", type=int, default=20)
    add("--only", type=names(KINDS), default=KINDS, metavar="A,B", help="hosted, embedded")
    add("--rate", type=float, default=200, help="most commands a second (default: 200)")
    args = made.parse_args()
    if args.rounds < 1 or args.rate <= 0:
        made.error("--rounds and --rate must be above 0")
    steps, has_failed = args.rounds * len(args.only), False
    progress = Progress(steps, 5 * steps)
    for kind in args.only:
        with (
            tempfile.TemporaryDirectory(dir=args.dir) as directory,
            running(Path(directory), kind, args.rate) as run,
        ):
            for number in range(1, args.rounds + 1):
                progress.step(f"{kind}, round {number}")
                for node in run.cluster.nodes.values():
                    run.kill(node)
            problems = run.finish()
        progress.done()
        print(run.summary(), *problems[:50], f"problems: {len(problems)}", sep="\n", flush=True)
        has_failed |= bool(problems)
    return int(has_failed)
