"""The classes of ``threading`` as replicated objects: ``--objects quorate.objects.blocking:Lock``.

Callers name themselves, and nothing is released when one dies. Use ``client.lock`` or a shipped
class with leases where that matters.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.objects import NotYet, Refused, command, query


class NotAcquired(Refused):
    """The caller does not hold what it releases or waits on."""


@dataclass
class Lock:
    """One holder at a time, in the order of arrival."""

    owner: str | None = None

    @command
    def acquire(self, owner: str) -> None:
        """Wait until the lock is free, and take it."""
        if self.owner is not None:
            raise NotYet
        self.owner = owner

    @command
    def release(self, owner: str) -> None:
        """Free the lock."""
        self._require(owner)
        self.owner = None

    @query
    def locked(self) -> bool:
        """Whether the lock is held."""
        return self.owner is not None

    def _require(self, owner: str) -> None:
        if self.owner != owner:
            raise NotAcquired(owner)


@dataclass
class RLock(Lock):
    """A lock that its holder may acquire again."""

    depth: int = 0

    @command
    def acquire(self, owner: str) -> None:
        """Wait until no other owner holds the lock, and take it."""
        if self.owner not in (None, owner):
            raise NotYet
        self.owner = owner
        self.depth += 1

    @command
    def release(self, owner: str) -> None:
        """Undo one ``acquire``."""
        self._require(owner)
        self.depth -= 1
        if not self.depth:
            self.owner = None


@dataclass
class Condition(Lock):
    """A lock with notifications. A parked call changes nothing, so waiting takes two calls."""

    sleepers: list[str] = field(default_factory=list)

    @command
    def sleep(self, owner: str) -> None:
        """Release the lock and join the sleepers; ``wait`` must follow."""
        self.release(owner)
        self.sleepers.append(owner)

    @command
    def wait(self, owner: str) -> None:
        """Wait for a notification since ``sleep``, and take the lock again."""
        if owner in self.sleepers or self.owner is not None:
            raise NotYet
        self.owner = owner

    @command
    def notify(self, owner: str, count: int | None = 1) -> None:
        """Wake the oldest sleepers; all of them if ``count`` is None."""
        self._require(owner)
        del self.sleepers[:count]


@dataclass
class BoundedSemaphore:
    """Permits that cannot be released more often than they were acquired."""

    taken: int = 0

    @command
    def acquire(self, permits: int = 1) -> None:
        """Wait until fewer than ``permits`` are taken, and take one."""
        if self.taken >= permits:
            raise NotYet
        self.taken += 1

    @command
    def release(self) -> None:
        """Return a permit."""
        if not self.taken:
            raise NotAcquired("no permit is taken")
        self.taken -= 1


@dataclass
class Barrier:
    """A reusable barrier: ``barrier.wait(barrier.arrive(parties=3))``."""

    arrived: int = 0
    rounds: int = 0

    @command
    def arrive(self, parties: int) -> int:
        """Join the current round, and return its number."""
        number = self.rounds
        self.arrived += 1
        if self.arrived >= parties:
            self.arrived, self.rounds = 0, number + 1
        return number

    @command
    def wait(self, number: int) -> None:
        """Wait until all parties of this round have arrived."""
        if number >= self.rounds:
            raise NotYet
