"""Runs workloads on real nodes: a thread for each client, and the checks afterwards.

Workloads know nothing of faults. Every method may be called from any thread.
"""

import itertools
import logging
import math
import random
import socket
import threading
import time
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import ClassVar, Self

from kazoo.client import KazooClient

from faults.wire_session import SessionOver, WireSession
from faults.workloads.checks import check_replicas
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get
from support.harness import PATIENCE, started, wait_until

logging.getLogger("kazoo").setLevel(logging.CRITICAL)
PROBLEMS_MAX = 100
SESSION_TIMEOUT_MS = 10_000
_BASES = (b"/clients-%d" % number for number in itertools.count(1))


class Clients:
    """Workloads that run during a ``with`` block, below a znode of their own.

    Args:
        servers: ``HOST:PORT`` of each node that clients may use.
        kinds: each makes one workload.
        seed: of every choice that clients make.
        rate: the average number of actions per second of each client.
        is_fresh: reads are linearizable without a ``sync`` before them.

    Attributes:
        problems: the violations found so far.
    """

    def __init__(
        self,
        servers: list[str],
        kinds: Iterable[Callable[[Clients], Workload]],
        *,
        seed: str = "",
        rate: float = math.inf,
        is_fresh: bool = False,
    ) -> None:
        self.servers, self.seed, self.rate, self.is_fresh = servers, seed, rate, is_fresh
        self.base = next(_BASES)
        self.stop = threading.Event()
        self.problems: list[str] = []
        self.workloads = [kind(self) for kind in kinds]
        self._threads: list[threading.Thread] = []
        self._cuts: list[Callable[[], None]] = []
        self._sessions: list[WireSession] = []

    def __enter__(self) -> Self:
        with closing(self.session("preparing")) as session:
            session.ask(create(self.base), *(create(each.base) for each in self.workloads))
            for workload in self.workloads:
                workload.prepare(session)
        for workload in self.workloads:
            for name, work in workload.workers().items():
                arguments = name, partial(work, name)
                thread = threading.Thread(target=self._run, args=arguments, name=name, daemon=True)
                self._threads.append(thread)
                thread.start()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self.stop.set()
        deadline = time.monotonic() + (2 if error_type else PATIENCE)
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))
            if thread.is_alive():
                self.report(f"{thread.name} does not end")
        for session in self._sessions:
            session.leave()

    def wait_answers(self, count: int) -> None:
        """Wait until each workload has got this many more answers."""
        for workload in self.workloads:
            workload.wait_answers(count)

    def check(self, servers: list[str] | None = None) -> list[str]:
        """After the block, compare the answers with what these nodes hold; return all problems."""
        readers = [WireSession([s], self.rng(s), self.report) for s in servers or self.servers]
        if not any(thread.is_alive() for thread in self._threads):  # else the answers still change
            for each in self.workloads:
                self._run(
                    f"the check of {each.name}", lambda each=each: each.report(each.check(readers))
                )
        count = get(OpCode.GET_ALL_CHILDREN_NUMBER, self.base)
        counts = {each.servers[0]: int.from_bytes(each.read(count).body[:4]) for each in readers}
        self.problems += check_replicas(counts)
        for reader in readers:
            reader.close()
        return self.problems

    def cut_connections(self, rng: random.Random) -> None:
        """Break about a third of all connections."""
        for cut in list(self._cuts):
            if rng.random() < 1 / 3:
                cut()

    def _run(self, name: str, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception:
            self.report(f"{name} failed: {traceback.format_exc(limit=-4)}")

    # ---- for workloads -------------------------------------------------------------------------

    def report(self, problem: str) -> None:
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(problem)

    def rng(self, name: str) -> random.Random:
        return random.Random(f"{self.seed}/{name}")

    def session(
        self, name: str, timeout_ms: int = SESSION_TIMEOUT_MS, servers: list[str] | None = None
    ) -> WireSession:
        """A session on plain sockets, whose connection faults may cut."""
        report = lambda problem: self.report(f"{name}: {problem}")
        rng = self.rng(f"{name} connects")
        session = WireSession(servers or self.servers, rng, report, timeout_ms)
        session.is_fresh = self.is_fresh
        self._cuts.append(session.cut)
        self._sessions.append(session)
        return session

    @contextmanager
    def kazoo(self) -> Iterator[KazooClient]:
        """A connected kazoo client, whose connection faults may cut."""
        retry = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}
        hosts = ",".join(self.servers)
        kazoo = KazooClient(hosts, SESSION_TIMEOUT_MS / 1000, connection_retry=retry)
        with started(kazoo):
            self._cuts.append(partial(_cut_kazoo, kazoo))
            yield kazoo


def _cut_kazoo(kazoo: KazooClient) -> None:
    if (connection := kazoo._connection._socket) is not None:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


class Workload(ABC):
    """One kind of client, with a subtree of its own and a check of the answers.

    Attributes:
        acknowledged: the number of requests that were answered.
        doubtful: the number of requests that never will be.
        undecided: the number of histories that took too long to check.
    """

    name: ClassVar[str]
    client_count = 2

    def __init__(self, clients: Clients) -> None:
        self.clients = clients
        self.base = clients.base + b"/" + self.name.encode()
        self.acknowledged = self.doubtful = self.undecided = 0
        self.lock = threading.Lock()

    def prepare(self, session: WireSession) -> None:  # noqa: B027 - optional
        """Set up the znodes below ``base``, and the record of answers."""

    def workers(self) -> dict[str, Callable[[str], None]]:
        """The function of each client, by the name that it is called with."""
        return {f"{self.name}-{number}": self.work for number in range(self.client_count)}

    @abstractmethod
    def work(self, name: str) -> None:
        """Act as one client until the clients are stopped."""

    @abstractmethod
    def check(self, readers: list[WireSession]) -> list[str]:
        """Compare the answers with what the nodes hold. There is one reader for each node."""

    def count(self, acknowledged: int = 0, doubtful: int = 0) -> None:
        with self.lock:
            self.acknowledged += acknowledged
            self.doubtful += doubtful

    def report(self, problems: list[str]) -> None:
        for problem in problems:
            self.clients.report(f"{self.name}: {problem}")

    def progress(self) -> list[int]:
        """The counts that ``wait_answers`` waits for."""
        return [self.acknowledged]

    def wait_answers(self, count: int) -> None:
        """Wait for this many more answers. A violation ends the wait and fails it."""
        goals, problems = [before + count for before in self.progress()], self.clients.problems
        is_reached = lambda: all(map(int.__ge__, self.progress(), goals))
        wait_until(lambda: problems or is_reached(), PATIENCE, f"{count} answers for {self.name}")
        assert not problems, problems

    def turns(self, rng: random.Random, session: WireSession | None = None) -> Iterator[int]:
        """Count up from 0 until the clients are stopped, with a pause after each turn."""
        for serial in itertools.count():
            if self.clients.stop.is_set():
                return
            yield serial
            self.pause(rng, session)

    def pause(self, rng: random.Random, session: WireSession | None = None) -> None:
        """Wait between two actions; a session receives its events meanwhile."""
        seconds = rng.uniform(0.2, 1.8) / self.clients.rate
        if session is None:
            self.clients.stop.wait(seconds)
        else:
            with suppress(SessionOver):
                session.listen(seconds)
