"""A replicated semaphore whose permits are leases.

A permit is a number, so any process can renew or release it. One without ``lease_ms`` has no end
here; the nodes end it with its session (``tree/objects/session_leases.py``).

Invariant: a permit is granted only while fewer than ``permits`` leases run.
"""

from dataclasses import dataclass, field

from quorate.objects import NotYet, Shared, command, monotonic_ms, query
from quorate.objects.context import session_lease
from quorate.objects.shipped.refusals import YEAR_MS, LeaseLost, check_range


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
    def acquire(self, lease_ms: int | None = None) -> int:
        """Wait for a permit; return its number, which rises with every grant.

        It lasts for ``lease_ms``, or else as long as the caller's session.
        """
        end_ms, running = self._lease_end_ms(lease_ms, 0), self._running()
        if len(running) >= self.permits:
            now_ms = monotonic_ms()
            raise NotYet(retry_ms=min([now_ms + YEAR_MS, *running.values()]) - now_ms)
        self.last_permit += 1
        self.ends_ms = running | {self.last_permit: end_ms}
        return self.last_permit

    @command
    def try_acquire(self, lease_ms: int | None = None) -> int | None:
        """A permit if one is available now."""
        return self.acquire(lease_ms) if self.available() else None

    @command
    def renew(self, permit: int, lease_ms: int | None = None) -> None:
        """Keep a permit for ``lease_ms`` from now, or else as long as the caller's session."""
        end_ms = self._lease_end_ms(lease_ms, self.ends_ms.get(permit, 0))
        self.release(permit)
        self.ends_ms[permit] = end_ms

    @command
    def release(self, permit: int) -> None:
        """Give a permit back."""
        if self.ends_ms.get(permit, 0) <= monotonic_ms():
            raise LeaseLost(f"permit {permit} was released, or its lease or its session has ended")
        del self.ends_ms[permit]

    @query
    def available(self) -> int:
        """How many permits could be granted now."""
        return max(0, self.permits - len(self._running()))

    def _lease_end_ms(self, lease_ms: int | None, earlier_ms: int) -> int:
        if lease_ms is None:
            return session_lease(self, earlier_ms)
        check_range("lease_ms", lease_ms, 1)
        return monotonic_ms() + lease_ms

    def _running(self) -> dict[int, int]:
        now_ms = monotonic_ms()
        return {permit: end_ms for permit, end_ms in self.ends_ms.items() if end_ms > now_ms}


class SharedSemaphore(Semaphore, Shared):
    """A ``Semaphore`` for the asyncio client."""
