"""Programs transfer between the accounts of several groups, while they and the nodes fail.

    python tests/faults group-faults [--minutes 20] [--groups 4] [--seed 0]

Nodes, whole groups and programs are killed and stopped, while ranges of the accounts move. In each
group, kazoo writes the same paths.
The nodes of the last group are spared, so its kazoo must see no error at all; the others may lose
their connections. Checked: the sum, in every audit and snapshot and at the end; no acknowledged
transfer is lost and none applied twice; nothing stays locked. Exit code 1 on any violation.
"""

from __future__ import annotations

import random
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from command_line import Progress, parser, positive

import quorate
from faults.nemesis import Nemesis, pause
from faults.workloads import bank
from faults.workloads.bank import ACCOUNTS, BALANCE, STAMPS, TELLERS
from quorate.protocol.shards import RANGES, range_of
from support.groups import Groups
from support.harness import PATIENCE, Cluster, environment, wait_until

TOTAL = BALANCE * len(ACCOUNTS)
KINDS = ("asyncio", "asyncio", "blocking")
NODE_FAULTS = {
    "kill the leader": 6,
    "stop the leader": 4,
    "kill a follower": 2,
    "stop a follower": 2,
    "kill all": 1,
    "stop all": 1,
}
DISCONNECTED = ("SUSPENDED", "CONNECTED", "LOST", "ConnectionLoss", "SessionExpired")

Outcomes = dict[str, Counter[str]]


def check(outcomes: Outcomes, counts: dict[str, int], spared: str, ended: set[str]) -> list[str]:
    """Compare what callers were told with their final counters; ``ended`` were not killed."""
    problems = [
        f"an audit saw {total}, not {TOTAL}"
        for total in [*outcomes["audit"], *outcomes["snapshot"]]
        if total != str(TOTAL)
    ]
    for caller, told in outcomes.items():
        may_disconnect = caller.startswith("kazoo") and caller != spared
        problems += [
            f"{caller}: {each}"
            for each in told
            if each.startswith("error")
            and not (may_disconnect and any(word in each for word in DISCONNECTED))
        ]
    for caller in sorted({*counts, *(each for each in outcomes if each.startswith(KINDS))}):
        told = outcomes[caller]
        extra = counts.get(caller, 0) - told["done"]
        if extra < 0:
            problems.append(f"{caller}: {-extra} acknowledged transfers are lost")
        elif extra > told["unknown"] + (caller.split("-")[1] not in ended):
            problems.append(f"{caller}: {extra} transfers more were applied than acknowledged")
    return problems


class Run:
    """The groups, the tellers' programs, and a kazoo for each group."""

    def __init__(self, groups: Groups, seed: int, stack: ExitStack) -> None:
        self.groups, self._stack, self._rng = groups, stack, random.Random(seed)
        self._report = groups.secret_file.with_name("report")
        self._report.touch()
        self._read_bytes = 0
        self._movable = set(range(RANGES))
        self._outcomes: Outcomes = defaultdict(Counter)
        *faulty, spared = groups.clusters
        self._spared = f"kazoo-{spared}"
        self._nemeses = [Nemesis(groups[each], f"{seed} {each}") for each in faulty]
        self.injected: Counter[str] = Counter()
        groups.start()
        self.client = client = stack.enter_context(quorate.connect_sync(groups.servers))
        for path in ("/accounts", "/stamps", TELLERS):
            client.spread(path)
        for path in ACCOUNTS + STAMPS:
            client.create(path, b"%d" % BALANCE)
        self._tellers = [self._start_teller(kind) for kind in KINDS]
        self._kazoos = [self._start_kazoo(group) for group in groups.clusters]
        self.wait_for_progress()

    def _start_teller(self, kind: str) -> subprocess.Popen[bytes]:
        return self._spawn(kind, self._rng.choice(list(self.groups.clusters.values())).servers)

    def _start_kazoo(self, group: int) -> subprocess.Popen[bytes]:
        stamp = next(path for path in STAMPS if self.client.group_of(path) == group)
        accounts = [path for path in ACCOUNTS if self.client.group_of(path) == group]
        accounts = accounts[: (len(accounts) + 1) // 2]  # kazoo cannot follow those that move
        self._movable -= {range_of(path.rpartition("/")[2].encode()) for path in accounts}
        return self._spawn(f"kazoo-{group}", self.groups[group].servers, stamp, *accounts)

    def _spawn(self, *arguments: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, bank.__file__, self._report, *arguments]
        with self._report.with_name("programs.log").open("ab") as log:
            program = subprocess.Popen(command, env=environment(), stdout=log, stderr=log)
        self._stack.enter_context(program)
        self._stack.callback(program.kill)
        return program

    def told(self, outcome: str, kinds: tuple[str, ...] = KINDS) -> int:
        """How often the callers of these kinds have had this outcome so far."""
        with self._report.open("rb") as report:
            report.seek(self._read_bytes)
            *lines, _ = report.read().split(b"\n")
        for line in lines:
            self._read_bytes += len(line) + 1
            caller, what = line.decode().split(" ", 1)
            self._outcomes[caller][what] += 1
        return sum(told[outcome] for name, told in self._outcomes.items() if name.startswith(kinds))

    def wait_for_progress(self) -> None:
        """Wait until transfers and the spared kazoo go on."""
        for kinds in (KINDS, (self._spared,)):
            goal = self.told("done", kinds) + 5
            has_gone_on = lambda kinds=kinds, goal=goal: self.told("done", kinds) >= goal
            wait_until(has_gone_on, PATIENCE, f"{kinds} go on")

    def inject(self) -> None:
        """A fault of a program and one of nodes, at the same time."""
        number, name = self._rng.randrange(len(KINDS)), self._rng.choice(("kill", "stop"))
        nemesis = self._rng.choice(self._nemeses)
        self.injected[f"{name} a program"] += 1
        with ExitStack() as stack:
            if name == "stop":
                stack.enter_context(pause(self._tellers[number]))
            else:
                self._tellers[number].kill()
                self._tellers[number] = self._start_teller(KINDS[number])
            time.sleep(self._rng.uniform(0, 1.5))
            self._begin_move()
            nemesis.inject_one_of(NODE_FAULTS)
        nemesis.cluster.wait_serving()
        self.wait_for_progress()
        time.sleep(self._rng.uniform(0, 2))  # until the load is back, so that faults meet commits

    def _begin_move(self) -> None:
        """Ask for a move, and leave it to the supervisors while the fault strikes."""
        rng = self._rng
        path, group = rng.choice(("/accounts", TELLERS)), rng.choice(list(self.groups.clusters))
        ranges = rng.sample(sorted(self._movable), len(self._movable) // 2)
        self.injected["begin a move"] += 1
        with suppress(quorate.OutcomeUnknown, quorate.DidNotHappen):
            self.client.move(path, group=group, ranges=ranges, timeout_ms=rng.uniform(50, 400))

    def finish(self) -> list[str]:
        """End the programs and check the run."""
        time.sleep(1)  # the newest program must have its handler
        audits = partial(self.told, str(TOTAL), ("snapshot",))
        before = audits()
        wait_until(lambda: audits() > before, PATIENCE, "snapshots go on")
        programs = self._tellers + self._kazoos
        for program in programs:
            program.terminate()
        codes = [program.wait(PATIENCE) for program in programs]
        problems = [f"a program ended with {code}" for code in codes if code]
        problems += [
            f"a node has ended: {n.log[-500:]}" for n in self.groups.nodes if not n.is_running
        ]
        wait_until(self._is_settled, PATIENCE, "no transaction is open, and nothing is parked")
        self.client.sync()
        total = sum(int(znode.data) for znode in self.client.children_data("/accounts").values())
        problems += [f"the sum is {total}, not {TOTAL}"] if total != TOTAL else []
        counts = {name: int(each.data) for name, each in self.client.children_data(TELLERS).items()}
        self.told("done")
        ended = {str(program.pid) for program in self._tellers}
        return problems + check(self._outcomes, counts, self._spared, ended)

    def _is_settled(self) -> bool:
        keys = (
            "transactions_prepared",
            "transactions_unforgotten",
            "locked_paths",
            "parked_bytes",
            "reshards",
        )
        pages = [node.status() for node in self.groups.nodes]
        return all(page and not any(page["group"][key] for key in keys) for page in pages)

    def summary(self) -> str:
        """The run in a few lines."""
        faults = sum((each.injected for each in self._nemeses), self.injected)
        logs = "".join(node.log for node in self.groups.nodes)
        committed, aborted = (logs.count(f": {word}\n") for word in ("committed", "aborted"))
        return (
            f"{self.told('done'):,} transfers, {self.told('failed')} failed, "
            f"{self.told('unknown')} unknown; {self.told(str(TOTAL), ('audit',)):,} right audits, "
            f"and {self.told(str(TOTAL), ('snapshot',)):,} by snapshot; "
            f"supervisors committed {committed} and aborted {aborted}; "
            f"{logs.count(': placed with group')} moves\n"
            f"{self.told('done', ('kazoo',)):,} rounds of kazoo, "
            f"{self.told('done', (self._spared,)):,} in the spared group\n"
            + ", ".join(f"{name}: {count}" for name, count in sorted(faults.items()))
        )


@contextmanager
def running(directory: Path, count: int, seed: int = 0) -> Iterator[Run]:
    """Start a run; all its processes are dead at the end."""
    options = ["--snapshot-every", "256KiB"]
    with Groups(directory, count, 3, options, Cluster) as groups, ExitStack() as stack:
        yield Run(groups, seed, stack)


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--minutes", type=positive(float), default=20)
    add("--groups", type=int, choices=(2, 3, 4), default=4)
    add("--seed", type=int, default=0)
    args = made.parse_args()
    steps = max(round(args.minutes * 6), 1)
    progress = Progress(steps, args.minutes * 60)
    with (
        tempfile.TemporaryDirectory(dir=args.dir) as directory,
        running(Path(directory), args.groups, args.seed) as run,
    ):
        begin = time.monotonic()
        for number in range(1, steps + 1):
            progress.step(f"{run.told('done'):,} transfers")
            while time.monotonic() < begin + 10 * number:
                run.inject()
        problems, summary = run.finish(), run.summary()
    progress.done()
    print(summary, *problems[:50], f"problems: {len(problems)}", sep="\n")
    return int(bool(problems))
