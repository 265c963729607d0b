"""A bank of actors, while its workers and the nodes are killed, paused and terminated.

    python tests/faults actor-faults [--minutes 20] [--groups 1] [--rate 100] [--seed 0]

Callers deposit, transfer, send messages, set reminders and query. Checked: each call has all its
effects once or none, as its caller was told; the money; no query is stale; messages keep their
order; SIGTERM ends a process with 0. Jobs that were set aside are retried at the end, and must then
have happened once. Exit code 1 on any violation; the logs are then kept.
"""

import asyncio
import random
import re
import shutil
import signal
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from command_line import Progress, parser, positive

import quorate
from faults.nemesis import Nemesis, pause
from faults.workloads import accounts
from faults.workloads.account_callers import KEYS, Callers
from faults.workloads.account_checks import check
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import PARTITIONS, folder_of, partition_of
from support.groups import Groups
from support.harness import PATIENCE, Cluster, run_quorate, wait_until
from support.worker_processes import WorkerProcess, WorkerProcesses

WORKERS = 3
SESSION_SECONDS = 3
WORKER_FAULTS = {"kill": 6, "stop": 4, "terminate": 4, "poison": 1, "": 2}
NODE_FAULTS = {
    "kill the leader": 4,
    "stop the leader": 4,
    "terminate the leader": 2,
    "kill a follower": 2,
    "stop a follower": 2,
    "terminate a follower": 1,
    "kill all": 1,
    "stop all": 1,
    "": 8,
}
PLACES = sorted({partition_of(key, PARTITIONS) for key in KEYS})


class Run:
    """The nodes, the workers, and the callers in a thread of this process."""

    def __init__(
        self, directory: Path, clusters: list[Cluster], seed: int, rate: float, stack: ExitStack
    ) -> None:
        self.injected: Counter[str] = Counter()
        self._rng, self._poison, self._set_aside = random.Random(seed), directory / "poison", 0
        self._nemeses = [Nemesis(each, f"{seed} {n}") for n, each in enumerate(clusters)]
        servers, options = clusters[0].servers, ["--session-timeout", f"{SESSION_SECONDS}s"]
        classes, environ = f"{accounts.__file__}:Account", {accounts.POISON: str(self._poison)}
        self.workers = WorkerProcesses(directory, classes, servers, options, environ)
        stack.enter_context(self.workers)
        self._servers, self._client = servers, stack.enter_context(quorate.connect_sync(servers))
        self._replace_workers()
        paths = [folder_of("Account", number, "state") for number in PLACES]
        assert len(set(map(self._client.group_of, paths))) == len(clusters), "they are not spread"
        self._loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self._loop.run_forever)
        thread.start()
        for end in (self._loop.close, thread.join):
            stack.callback(end)
        stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
        self.callers = Callers(servers, seed, rate)
        stack.callback(lambda: self._await(self.callers.close()))
        self._await(self.callers.start())
        self._wait_for_progress()

    def _await(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result(3 * PATIENCE)

    def _wait_for_progress(self) -> None:
        goal = self.callers.counts["done"] + 30
        wait_until(lambda: self.callers.counts["done"] >= goal, PATIENCE, "calls go on")

    def _replace_workers(self) -> None:
        while len(self.workers.running) < WORKERS:
            self.workers.start()
        for worker in self.workers.running:
            worker.wait_ready()

    def _bury(self, worker: WorkerProcess, expected: int | None) -> None:
        code = self.workers.wait(worker)
        if code != expected or "Traceback" in worker.log:
            self.callers.problems.append(
                f"{worker.address} ended with {code}: {worker.log[-2000:]}"
            )

    def inject(self, of_worker: str, of_nodes: str, seconds: float) -> None:
        """Two faults that overlap; "" is none."""
        for worker in [it for it in self.workers.running if it.process.poll() is not None]:
            self._bury(worker, None)
        rng, nemesis = self._rng, self._rng.choice(self._nemeses)
        worker = rng.choice(self.workers.running)
        self.injected[f"{of_worker} a worker"] += bool(of_worker)
        if of_worker == "poison":
            self._poison_workers()
        with ExitStack() as stack:

            def strike_worker() -> None:
                if of_worker == "stop":
                    stack.enter_context(pause(worker.process))
                elif of_worker in ("kill", "terminate"):
                    getattr(worker.process, of_worker)()

            def strike_nodes() -> None:
                if of_nodes:
                    stack.enter_context(nemesis.fault(of_nodes))
                for node in nemesis.cluster.nodes.values():
                    if not node.is_running and node.wait() and "kill" not in of_nodes:
                        self.callers.problems.append(f"a node has failed: {node.log[-2000:]}")

            for strike in rng.sample((strike_worker, strike_nodes), 2):
                strike()
                time.sleep(rng.choice((0, rng.uniform(0, 0.1), rng.uniform(0, 0.7))))
            time.sleep(seconds)
        if of_worker in ("kill", "terminate"):
            self._bury(worker, -signal.SIGKILL if of_worker == "kill" else 0)
        nemesis.cluster.wait_serving()
        self._replace_workers()
        self._wait_for_progress()

    def inject_any(self) -> None:
        """Draw the faults, and then let the load come back, so that the next meet commits."""
        rng = self._rng
        names = [rng.choices([*it], [*it.values()])[0] for it in (WORKER_FAULTS, NODE_FAULTS)]
        self.inject(*names, rng.uniform(0, 5 if "stop" in "".join(names) else 1))
        time.sleep(rng.uniform(0, 2))

    def _poison_workers(self) -> None:
        """Replace the workers that a job kills, until it is set aside."""

        def is_set_aside() -> bool:
            for worker in [it for it in self.workers.running if it.process.poll() is not None]:
                self._bury(worker, -signal.SIGKILL)
                self.workers.start()
            calls = self.callers.history.calls
            letters = [data for path, data in self._letters("failed").items() if path not in before]
            return any(name and not calls[name].amount for name in map(_call_in, letters))

        before = self._letters("failed")
        self._poison.touch()
        self._await(self.callers.poison())
        wait_until(is_set_aside, PATIENCE, "the job that kills workers is set aside")
        self._poison.unlink()
        self._replace_workers()

    def _letters(self, folder: str) -> dict[str, bytes]:
        paths = [folder_of("Account", number, folder) for number in PLACES]
        while True:
            with suppress(quorate.SessionExpired):
                self._client.sync()
                found = {path: self._client.children_data(path) for path in paths}
                return {f"{at}/{name}": it.data for at in paths for name, it in found[at].items()}

    def _retry_failed(self) -> None:
        history = self.callers.history
        for path, data in (letters := self._letters("failed")).items():
            self._set_aside += 1
            if (name := _call_in(data)) and history.calls[name].amount > accounts.AMOUNT_MAX:
                self._client.delete(path)  # it would be refused, and come back here
            elif records.is_plain_call(records.decode(data, records.Letter)):
                self._client.delete(path)  # its outcome is unknown to its caller
            else:
                history.retried.add(name)
        if letters:
            done = run_quorate("actors", "retry", "--all", "--servers", self._servers)
            assert done.returncode == 0, done.stderr

    def finish(self) -> list[str]:
        """End the load, let messages and reminders run, and check the run."""
        self._await(self.callers.stop())
        history, ended_ms = self.callers.history, 1000 * time.time()

        def is_complete() -> bool:
            self._retry_failed()
            is_delivered = not self._letters("inbox")
            self._await(self.callers.audit())
            for journal in history.journals.values():
                roles = Counter(entry.role for entry in journal)
                ticked_ms = max((int(it.call) for it in journal if it.role == "tick"), default=0)
                if roles["kept"] < roles["promise"] or ticked_ms < ended_ms:
                    return False
            return is_delivered

        try:
            wait_until(is_complete, PATIENCE, "all messages and reminders have run")
        except TimeoutError as error:
            self.callers.problems.append(str(error))
        for worker in list(self.workers.running):
            worker.process.terminate()
            self._bury(worker, 0)
        return self.callers.problems + check(history)

    def summary(self) -> str:
        """The run in a few lines."""
        faults = sum((each.injected for each in self._nemeses), self.injected)
        history, told = self.callers.history, self.callers.counts
        roles = Counter(entry.role for journal in history.journals.values() for entry in journal)
        return (
            f"{told['done']:,} calls, {told['refused']:,} refused, {told['unknown']:,} unknown; "
            f"{roles['transfer']:,} transfers, {roles['receipt'] + roles['send']:,} messages, "
            f"{roles['kept'] + roles['tick']:,} reminders, {len(history.reads):,} queries; "
            f"{self._set_aside} jobs were set aside\n"
            + ", ".join(f"{name}: {count}" for name, count in sorted(faults.items()))
        )


def _call_in(letter: bytes) -> str:
    """The name of the call that a letter belongs to; "" for a reminder or a ``trim``."""
    asked = records.decode(letter, records.Letter).asked
    found = re.search(rb"#\d+#", asked) if records.method_of(asked) != "trim" else None
    return found[0].decode() if found else ""


@contextmanager
def running(directory: Path, groups: int = 1, seed: int = 0, rate: float = 100) -> Iterator[Run]:
    """Start a run; all its processes are dead at the end."""
    options = ["--snapshot-every", "1MiB"]
    with ExitStack() as stack:
        if groups == 1:
            nodes = stack.enter_context(Cluster(directory, 3, options))
        else:
            nodes = stack.enter_context(Groups(directory, groups, 3, options, Cluster))
        nodes.start()
        clusters = [nodes] if groups == 1 else list(nodes.clusters.values())
        yield Run(directory, clusters, seed, rate, stack)


def main() -> int:
    made = parser(__doc__)
    add = made.add_argument
    add("--minutes", type=positive(float), default=20)
    add("--groups", type=int, choices=(1, 2, 3), default=1, help="the partitions are spread")
    add("--rate", type=positive(float), default=100, help="calls a second")
    add("--seed", type=int, default=0)
    args = made.parse_args()
    steps = max(round(args.minutes * 6), 1)
    progress, problems = Progress(steps, args.minutes * 60), ["the run has not ended"]
    directory = Path(tempfile.mkdtemp(dir=args.dir))
    try:
        with running(directory, args.groups, args.seed, args.rate) as run:
            begin = time.monotonic()
            for number in range(1, steps + 1):
                progress.step(f"{run.callers.counts['done']:,} calls")
                while time.monotonic() < begin + 10 * number:
                    run.inject_any()
            problems, summary = run.finish(), run.summary()
    finally:
        progress.done()
        if problems:
            print(f"the logs are in {directory}")
        else:
            shutil.rmtree(directory)
    print(summary, *problems[:50], f"problems: {len(problems)}", sep="\n")
    return int(bool(problems))
