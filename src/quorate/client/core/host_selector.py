"""Where a client goes next, and when.

The list of nodes is shuffled once, so that clients spread; then they are tried in turn. A first
round goes without waiting: one node is down, the next answers. Each further round waits longer, by
a random part of a doubling bound, so that a thousand clients do not come back at the same moment.

Rng come from outside; names and addresses are nobody's business here: the shell resolves a name
at every attempt.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

WAIT_MS_MIN: Final = 50
WAIT_MS_MAX: Final = 5_000
PATIENCE_MS_MIN: Final = 500
"""Least time for a connection and its handshake."""


class Endpoint(NamedTuple):
    """A node's client port, by name or address."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Rng(Protocol):
    """Randomness from outside: ``random.Random`` has it."""

    def randrange(self, stop: int, /) -> int:
        """A number from 0, below ``stop``."""


class HostSelector:
    """Chooses the next node and the time to wait before it.

    Args:
        endpoints: the nodes; at least one.
        rng: decides the order and the waits.
    """

    def __init__(self, endpoints: Sequence[Endpoint], rng: Rng) -> None:
        assert endpoints
        self._rng = rng
        self.endpoints = list(endpoints)
        for last in range(len(self.endpoints) - 1, 0, -1):
            other = rng.randrange(last + 1)
            order = self.endpoints
            order[last], order[other] = order[other], order[last]
        self._next = 0
        self._failures = 0

    def choose(self) -> Endpoint:
        """The node to try now."""
        endpoint = self.endpoints[self._next]
        self._next = (self._next + 1) % len(self.endpoints)
        return endpoint

    def stay(self) -> None:
        """Let the next choice be the last one again."""
        self._next = (self._next - 1) % len(self.endpoints)

    def succeeded(self) -> None:
        """A connection was good for a while: begin to count failures again."""
        self._failures = 0

    def wait_ms(self) -> int:
        """How long to wait after a failure."""
        self._failures += 1
        rounds = (self._failures - 1) // len(self.endpoints)
        if rounds == 0 and self._failures < len(self.endpoints):
            return 0
        bound_ms = min(WAIT_MS_MIN << min(rounds, 16), WAIT_MS_MAX)
        return bound_ms // 2 + self._rng.randrange(bound_ms // 2 + 1)

    def patience_ms(self, timeout_ms: int) -> int:
        """How long one node may take to answer, so that others are reached before the session ends.

        More with every round: when all are slow, hurrying would make it worse.
        """
        count = len(self.endpoints)
        share_ms = timeout_ms // (3 * count) << min(self._failures // count, 8)
        return min(max(share_ms, PATIENCE_MS_MIN), max(timeout_ms, PATIENCE_MS_MIN))
