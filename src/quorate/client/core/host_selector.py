"""Host selection and reconnect backoff.

The nodes are shuffled once, to spread clients, and then tried round-robin. The first round has no
delay. Later rounds use exponential backoff with jitter, so that clients do not all reconnect at
once. The caller supplies the random number generator; the driver resolves names at every attempt.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

WAIT_MS_MIN: Final = 50
WAIT_MS_MAX: Final = 5_000
ATTEMPT_TIMEOUT_MS_MIN: Final = 500
"""Minimum time allowed for connecting and the handshake."""

FAR_ATTEMPT_MS: Final = 1_500
"""Allowed for a group that may be in another region: four round trips, with TLS and a login."""


class Endpoint(NamedTuple):
    """A node's client port, by name or address."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Rng(Protocol):
    """A random number generator, such as ``random.Random``."""

    def randrange(self, stop: int, /) -> int:
        """A number in ``range(stop)``."""
        ...


class HostSelector:
    """Chooses the next node to connect to, and the backoff. ``endpoints`` may be empty."""

    def __init__(self, endpoints: Sequence[Endpoint], rng: Rng) -> None:
        self._rng = rng
        self.endpoints = list(endpoints)
        for last in range(len(self.endpoints) - 1, 0, -1):
            other = rng.randrange(last + 1)
            order = self.endpoints
            order[last], order[other] = order[other], order[last]
        self._next = 0
        self._needed_ms = FAR_ATTEMPT_MS
        self._failures = 0

    def choose(self) -> Endpoint:
        """Return the node to try now, and advance to the next one."""
        endpoint = self.endpoints[self._next]
        self._next = (self._next + 1) % len(self.endpoints)
        return endpoint

    def stay(self) -> None:
        """Make ``choose`` return the same node again."""
        self._next = (self._next - 1) % len(self.endpoints)

    def succeeded(self) -> None:
        """Reset the backoff after a stable connection."""
        self._failures = 0

    def note_connected(self, took_ms: int) -> None:
        """Learn how far the nodes are from the time that an attempt took."""
        self._needed_ms = min(2 * took_ms, FAR_ATTEMPT_MS)

    def wait_ms(self) -> int:
        """Count a failure; return the delay before the next attempt."""
        self._failures += 1
        rounds = (self._failures - 1) // len(self.endpoints)
        if rounds == 0 and self._failures < len(self.endpoints):
            return 0
        bound_ms = min(WAIT_MS_MIN << min(rounds, 16), WAIT_MS_MAX)
        return bound_ms // 2 + self._rng.randrange(bound_ms // 2 + 1)

    def attempt_timeout_ms(self, timeout_ms: int, *, may_be_far: bool = False) -> int:
        """Timeout of one attempt, short enough to try other nodes before the session expires.

        It doubles with every round: when all nodes are slow, quick retries add to their load.
        """
        count = len(self.endpoints)
        share_ms = timeout_ms // (3 * count) << min(self._failures // count, 8)
        if may_be_far:
            share_ms = max(share_ms, min(self._needed_ms, timeout_ms // 2))
        return min(max(share_ms, ATTEMPT_TIMEOUT_MS_MIN), max(timeout_ms, ATTEMPT_TIMEOUT_MS_MIN))
