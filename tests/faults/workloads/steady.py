"""Uninterrupted writes that show every error, every lost connection and the longest gap."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from faults.clients import Clients, Workload
from faults.wire_session import Lost, WireSession
from faults.workloads.checks import check_sets
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from support.harness import PATIENCE, wait_until

SESSION_TIMEOUT_MS = 30_000
VALUE = b"%128d"


class SteadyWrites(Workload):
    """Each session sets a znode of its own, ``window`` times at once, through one node.

    Every set names the version that it expects, so a write that is lost, repeated or out of order
    causes an error at once. A session that is moved first waits for its answers, so only a lost
    connection leaves writes in doubt.

    Attributes:
        versions: the acknowledged version of each session's znode.
        lost_connections: a message for each.
        gap_ms: the longest time without any acknowledged write, since ``mark``.
        session_gap_ms: the longest time that one session waited, moves included. With many
            sessions it also includes their threads waiting for each other.
    """

    name = "steady"

    def __init__(self, clients: Clients, sessions: int = 3, window: int = 16) -> None:
        super().__init__(clients)
        self.client_count, self._window = sessions, window
        self.versions = dict.fromkeys(self.workers(), 0)
        self.lost_connections: list[str] = []
        self._places: dict[str, str] = {}  # the node that each session is connected to
        self._spread()
        self.mark()

    @property
    def errors(self) -> list[str]:
        """Everything that a client noticed."""
        return self.clients.problems + self.lost_connections

    def path(self, name: str) -> bytes:
        return self.base + b"/" + name.encode()

    def prepare(self, session: WireSession) -> None:
        session.ask(*(create(self.path(name), VALUE % 0) for name in self.versions))

    def work(self, name: str) -> None:
        session = self.clients.session(name, SESSION_TIMEOUT_MS, [self._targets[name]])
        for _ in self.turns(self.clients.rng(name), session):
            if session.servers != [self._targets[name]]:
                session.servers = [self._targets[name]]
                session.connect()
            self._places[name] = session.servers[0]
            if problems := self._write(name, session):
                self.report(problems)
                break
        session.close()

    def _write(self, name: str, session: WireSession) -> list[str]:
        path, first = self.path(name), self.versions[name]
        versions = range(first, first + self._window)
        try:
            answers = session.ask(*(set_data(path, VALUE % (each + 1), each) for each in versions))
        except Lost as lost:
            answers = lost.answers
            self.lost_connections.append(f"{name} lost its connection to {session.servers[0]}")
        if errors := [answer.error for answer in answers if answer.error]:
            return [f"{name}: a set was refused: {errors[0]}"]
        self.versions[name] += len(answers)
        doubtful = self._window - len(answers)
        self.count(len(answers), doubtful)
        if doubtful:
            return self._read_back(name, session, doubtful)
        with self.lock:
            now = time.monotonic()
            self.gap_ms = max(self.gap_ms, 1000 * (now - self._last_answer))
            self.session_gap_ms = max(self.session_gap_ms, 1000 * (now - self._last_answers[name]))
            self._last_answer = self._last_answers[name] = now
        return []

    def _read_back(self, name: str, session: WireSession, doubtful: int = 0) -> list[str]:
        answer = session.read(get(OpCode.GET_DATA, self.path(name)))
        if answer.error:
            return [f"{name}: its znode is gone from {session.servers[0]}"]
        version = answer.stat().version
        problems = check_sets(self.versions[name], doubtful, version, answer.data().lstrip())
        if not problems:
            self.versions[name] = version
        return [f"{name}, on {session.servers[0]}: {problem}" for problem in problems]

    def check(self, readers: list[WireSession]) -> list[str]:
        return [p for r in readers for name in self.versions for p in self._read_back(name, r)]

    def progress(self) -> list[int]:
        return list(self.versions.values())

    def mark(self) -> None:
        """Start measuring afresh."""
        with self.lock:
            self._marked_at = self._last_answer = time.monotonic()
            self._last_answers = dict.fromkeys(self.versions, self._marked_at)
            self._marked_count = self.acknowledged
            self.gap_ms = self.session_gap_ms = 0.0

    def summary(self) -> str:
        """The measurements since ``mark``."""
        rate = (self.acknowledged - self._marked_count) / (time.monotonic() - self._marked_at)
        gaps = f"longest gap {self.gap_ms:.1f} ms, of one session {self.session_gap_ms:.1f} ms"
        return f"{rate:,.0f} writes/s, {gaps}, errors {self.errors}"

    def add_server(self, server: str) -> None:
        """Move some sessions to this node."""
        self.clients.servers.append(server)
        self._spread()

    def remove_server(self, server: str) -> None:
        """Move all sessions away from this node, and wait until they have left."""
        self.clients.servers.remove(server)
        self._spread()
        wait_until(lambda: self._places == self._targets, PATIENCE, "the sessions have moved")

    def _spread(self) -> None:
        servers = self.clients.servers
        self._targets = {name: servers[k % len(servers)] for k, name in enumerate(self.versions)}


@contextmanager
def steady_writes(
    servers: str, sessions: int = 1, window: int = 1, rate: float = math.inf
) -> Iterator[SteadyWrites]:
    """Write throughout the block, and read everything back after it; see ``errors``.

    Without a ``rate``, in windows per second and session, it takes all the CPU time that it gets.
    """
    kind = partial(SteadyWrites, sessions=sessions, window=window)
    with Clients(servers.split(","), [kind], rate=rate) as clients:
        clients.wait_answers(20)
        yield clients.workloads[0]
    clients.check()
