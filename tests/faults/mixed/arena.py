"""Where a round of clients and faults takes place: sessions, counts, and what went wrong.

Workloads (``writers.py``, ``recipes.py``, ``watchers.py``) know the arena and nothing of faults;
``faults.py`` knows it only to cut connections. Everything here may be called from any thread.
"""

from __future__ import annotations

import contextlib
import logging
import random
import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import ClassVar

from kazoo.client import KazooClient

from faults.mixed.wire_session import SessionOver, WireSession

logging.getLogger("kazoo").setLevel(logging.CRITICAL)
PROBLEMS_MAX = 100
SESSION_TIMEOUT_MS = 10_000


class Arena:
    """One round.

    Args:
        servers: ``HOST:PORT`` of each node.
        seed: of every choice that clients make.
        rate: actions a second and client, about.
        is_fresh: reads need no ``sync`` before them to be linearizable.
    """

    def __init__(
        self, servers: list[str], seed: str, rate: float, *, is_fresh: bool = False
    ) -> None:
        self.servers, self.seed, self.rate = servers, seed, rate
        self.is_fresh = is_fresh
        self.stop = threading.Event()
        self.problems: list[str] = []
        self._cuts: list[Callable[[], None]] = []
        self._sessions: list[WireSession] = []
        self._lock = threading.Lock()

    def report(self, words: str) -> None:
        """Something happened that must never happen."""
        with self._lock:
            if len(self.problems) < PROBLEMS_MAX:
                self.problems.append(words)

    def rng(self, name: str) -> random.Random:
        """This client's own."""
        return random.Random(f"{self.seed}/{name}")

    def session(self, name: str, timeout_ms: int = SESSION_TIMEOUT_MS) -> WireSession:
        """A session on plain sockets, whose connection faults may cut."""
        rng = self.rng(f"{name} connects")
        session = WireSession(
            self.servers, rng, lambda words: self.report(f"{name}: {words}"), timeout_ms
        )
        session.is_fresh = self.is_fresh
        with self._lock:
            self._cuts.append(session.cut)
            self._sessions.append(session)
        return session

    def kazoo(self) -> KazooClient:
        """A kazoo client, connected, whose connection faults may cut."""
        kazoo = KazooClient(
            hosts=",".join(self.servers),
            timeout=SESSION_TIMEOUT_MS / 1000,
            connection_retry={"max_tries": -1, "delay": 0.05, "max_delay": 0.5},
        )
        kazoo.start(timeout=60)
        with self._lock:
            self._cuts.append(lambda: _cut_kazoo(kazoo))
        return kazoo

    def cut_some(self, rng: random.Random) -> None:
        """Break about a third of all connections."""
        with self._lock:
            chosen = [cut for cut in self._cuts if rng.random() < 1 / 3]
        for cut in chosen:
            cut()

    def close(self) -> None:
        """Hang up wherever a client did not; its session ends with its timeout."""
        for session in self._sessions:
            session.leave()


def _cut_kazoo(kazoo: KazooClient) -> None:
    found = kazoo._connection._socket
    if found is not None:
        with contextlib.suppress(OSError):
            found.shutdown(socket.SHUT_RDWR)


class Workload(ABC):
    """A kind of clients with a subtree of their own, and the judge of what they were told."""

    name: ClassVar[str]

    def __init__(self, arena: Arena, base: bytes) -> None:
        self.arena = arena
        self.base = base + b"/" + self.name.encode()
        self.acknowledged = self.doubtful = 0
        self.undecided = 0
        self._lock = threading.Lock()

    def prepare(self, session: WireSession) -> None:  # noqa: B027 - some need none
        """Make the znodes that clients expect; ``base`` is there."""

    @abstractmethod
    def workers(self) -> list[Callable[[], None]]:
        """What each client does until the arena stops; each is run by a thread of its own."""

    @abstractmethod
    def judge(self, readers: list[WireSession]) -> list[str]:
        """Compare with what the nodes hold; there is one reader for each of them."""

    def count(self, acknowledged: int = 0, doubtful: int = 0) -> None:
        """So many requests were answered, or never will be."""
        with self._lock:
            self.acknowledged += acknowledged
            self.doubtful += doubtful

    def problem(self, words: list[str]) -> None:
        """A judge complained on the way."""
        for line in words:
            self.arena.report(f"{self.name}: {line}")

    def pause(self, rng: random.Random, session: WireSession | None = None) -> None:
        """Let some time pass, as clients do; a session takes its events meanwhile."""
        seconds = rng.uniform(0.2, 1.8) / self.arena.rate
        if session is None:
            self.arena.stop.wait(seconds)
        else:
            with contextlib.suppress(SessionOver):
                session.listen(seconds)
