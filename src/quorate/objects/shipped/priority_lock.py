"""A replicated lock that serves the highest priority first, and equal ones in order.

A waiting command changes nothing, so a caller first takes a ticket and then waits for its turn.
A turn lasts one lease, even if the ticket's owner has died. A ticket without ``lease_ms`` has no
end here; the nodes end it with its session (``tree/objects/session_leases.py``).

Invariant: one ticket at a time has the turn, and no priority takes it away.
"""

from dataclasses import dataclass, field

from quorate.objects import NotYet, Shared, command, monotonic_ms, query
from quorate.objects.context import session_lease
from quorate.objects.shipped.refusals import YEAR_MS, Full, LeaseLost, check_range


@dataclass(frozen=True)
class Ticket:
    """A place in the queue."""

    number: int
    priority: int
    lease_ms: int


@dataclass
class PriorityLock:
    """A queue of tickets; the first has had the turn since ``since_ms``."""

    tickets: list[Ticket] = field(default_factory=list)
    since_ms: int = 0
    last_ticket: int = 0
    fence: int = 0

    @command
    def request(self, priority: int = 0, lease_ms: int | None = None) -> int:
        """Join the queue; return a ticket. Without ``lease_ms``, it lasts as the session does."""
        if lease_ms is None:
            lease_ms = session_lease(self, 0)
        else:
            check_range("lease_ms", lease_ms, 1)
        tickets, since_ms = self._unexpired()
        if len(tickets) >= 200:
            raise Full("200 tickets are waiting; try again later")
        self.last_ticket += 1
        first, *waiting = [*tickets, Ticket(self.last_ticket, priority, lease_ms)]
        self.tickets = [first, *sorted(waiting, key=lambda each: -each.priority)]
        self.since_ms = since_ms
        return self.last_ticket

    @command
    def acquire(self, ticket: int) -> int:
        """Wait for the ticket's turn and restart its lease; return a fence that only rises."""
        tickets, since_ms = self._unexpired(ticket)
        first = tickets[0]
        if first.number != ticket:
            raise NotYet(retry_ms=min(since_ms + first.lease_ms - monotonic_ms(), YEAR_MS))
        if first.lease_ms > YEAR_MS:  # the session that holds may not be the one that has asked
            first = Ticket(ticket, first.priority, session_lease(self, first.lease_ms))
        self.tickets, self.since_ms = [first, *tickets[1:]], monotonic_ms()
        self.fence += 1
        return self.fence

    @command
    def release(self, ticket: int) -> None:
        """Release the lock, or leave the queue."""
        tickets, since_ms = self._unexpired(ticket)
        self.since_ms = monotonic_ms() if tickets[0].number == ticket else since_ms
        self.tickets = [each for each in tickets if each.number != ticket]

    @query
    def queue(self) -> list[int]:
        """The tickets in the order of their turns, the holder's first."""
        return [each.number for each in self._unexpired()[0]]

    def _unexpired(self, needed: int | None = None) -> tuple[list[Ticket], int]:
        """The tickets that are left now, and when the turn of the first began."""
        tickets, since_ms, now_ms = self.tickets, self.since_ms, monotonic_ms()
        while tickets and since_ms + tickets[0].lease_ms <= now_ms:
            tickets, since_ms = tickets[1:], since_ms + tickets[0].lease_ms
        if needed is not None and all(each.number != needed for each in tickets):
            raise LeaseLost(f"ticket {needed} was released, or its lease or its session has ended")
        return tickets, since_ms if tickets else now_ms


class SharedPriorityLock(PriorityLock, Shared):
    """A ``PriorityLock`` for the asyncio client."""
