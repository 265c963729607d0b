"""A replicated semaphore whose permits are leases.

A permit is a number, so any process can renew or release it. ``client.semaphore`` ties permits to
sessions instead.

Invariant: a permit is granted only while fewer than ``permits`` leases run.
"""

from dataclasses import dataclass, field

from quorate.objects import NotYet, Shared, command, monotonic_ms, query
from quorate.objects.shipped.refusals import LeaseLost, check_range


@dataclass
class Semaphore:
    """Has one permit until ``resize`` is called."""

    permits: int = 1
    ends_ms: dict[int, int] = field(default_factory=dict)  # by permit
    last_permit: int = 0

    @command
    def resize(self, permits: int) -> None:
        """Set the number of permits. Those already granted stay valid."""
        check_range("permits", permits, 0, 1_000)
        self.permits = permits

    @command
    def acquire(self, lease_ms: int = 30_000) -> int:
        """Wait for a permit; return its number, which rises with every grant."""
        check_range("lease_ms", lease_ms, 1)
        now_ms, running = monotonic_ms(), self._running()
        if len(running) >= self.permits:
            raise NotYet(retry_ms=min(running.values()) - now_ms if running else None)
        self.last_permit += 1
        self.ends_ms = running | {self.last_permit: now_ms + lease_ms}
        return self.last_permit

    @command
    def try_acquire(self, lease_ms: int = 30_000) -> int | None:
        """A permit if one is available now."""
        return self.acquire(lease_ms) if self.available() else None

    @command
    def renew(self, permit: int, lease_ms: int = 30_000) -> None:
        """Keep a permit for ``lease_ms`` from now."""
        check_range("lease_ms", lease_ms, 1)
        self.release(permit)
        self.ends_ms[permit] = monotonic_ms() + lease_ms

    @command
    def release(self, permit: int) -> None:
        """Give a permit back."""
        if self.ends_ms.get(permit, 0) <= monotonic_ms():
            raise LeaseLost(f"permit {permit} has expired or was released")
        del self.ends_ms[permit]

    @query
    def available(self) -> int:
        """How many permits could be granted now."""
        return max(0, self.permits - len(self._running()))

    def _running(self) -> dict[int, int]:
        now_ms = monotonic_ms()
        return {permit: end_ms for permit, end_ms in self.ends_ms.items() if end_ms > now_ms}


class SharedSemaphore(Semaphore, Shared):
    """A ``Semaphore`` for the asyncio client."""
