"""The log's monotonic clock, and majority agreement on wall-clock time.

An entry's *time* is the previous entry's plus what elapsed on the leader's monotonic clock. So no
wall clock can shorten or extend a duration. A follower's estimate is never ahead of its leader's
time, so a leader change can only lose time, usually one message delay. The *date* follows the wall
clocks of a majority of voters (``agreed_clock``). It is corrected only after a sustained error
(``Correction``), so a brief clock jump has no effect.

The caller supplies clock readings; ``timekeeper.py`` collects those of other members.

Invariants:
    * the log time is never below the time of an entry applied on this node
    * a wrong minority never moves the date: the median of the reported clocks counts only if a
      majority of all voters are within the tolerance of it
"""

from collections.abc import Iterable
from typing import Final

TOLERANCE_MS: Final = 500
"""Clocks within this distance agree. Message delay skews a reading by up to half of it."""

HOLD_MS: Final = 10_000
"""How long the date must be wrong before it is corrected."""


class LogClock:
    """This node's estimate of the current log time.

    Attributes:
        now_ms: this node's monotonic clock at the last reading.
        wall_ms: its wall clock then.
        time_ms: the log time.
    """

    def __init__(self) -> None:
        self.now_ms = self.wall_ms = self.time_ms = 0
        self._is_running = False

    def tick(self, now_ms: int, wall_ms: int, applied_ms: int) -> None:
        """Advance the clock; ``applied_ms`` is the time of the last applied entry."""
        passed_ms = now_ms - self.now_ms if self._is_running else 0
        self._is_running = True
        self.now_ms, self.wall_ms = now_ms, wall_ms
        self.set(self.time_ms + passed_ms, applied_ms)

    def observe(self, now_ms: int) -> None:
        """Advance the clock between ticks: the process may have been paused since the last one."""
        if now_ms > self.now_ms:
            self.tick(now_ms, self.wall_ms + now_ms - self.now_ms, 0)

    def follow(self, time_ms: int, applied_ms: int) -> None:
        """Adopt the leader's time. It runs from the next reading: the last may be long past."""
        self._is_running = False
        self.set(time_ms, applied_ms)

    def set(self, time_ms: int, applied_ms: int) -> None:
        """Set the log time, but not below ``applied_ms``."""
        self.time_ms = max(time_ms, applied_ms)


def agreed_clock(clocks: Iterable[int], voters: int) -> int | None:
    """The median of ``clocks`` if a majority of all ``voters`` agree with it, else None.

    The values need a common reference: here, each wall clock's offset from one monotonic clock.
    """
    ordered = sorted(clocks)
    if not ordered:
        return None
    middle = ordered[(len(ordered) - 1) // 2]
    supporters = sum(abs(clock - middle) <= TOLERANCE_MS for clock in ordered)
    return middle if 2 * supporters > voters else None


class Correction:
    """Decides when to correct the date.

    Just after an election or upgrade it is corrected at once, because the previous leader may have
    been unable to. Otherwise the error must last for ``HOLD_MS``.
    """

    def __init__(self) -> None:
        self.begin(0)

    def begin(self, now_ms: int) -> None:
        """Start a period in which a correction needs no waiting."""
        self._soon_until_ms = now_ms + HOLD_MS
        self._wrong_since_ms: int | None = None

    def is_due(self, error_ms: int | None, now_ms: int) -> bool:
        """Whether to correct the date now.

        Args:
            error_ms: the date's distance from the agreed clock; None if the clocks disagree.
            now_ms: monotonic time.
        """
        if error_ms is None:
            self._wrong_since_ms = None
            return False
        if abs(error_ms) <= TOLERANCE_MS:
            self._wrong_since_ms = None
            self._soon_until_ms = now_ms
            return False
        if self._wrong_since_ms is None:
            self._wrong_since_ms = now_ms
        is_soon = now_ms < self._soon_until_ms
        if not is_soon and now_ms - self._wrong_since_ms < HOLD_MS:
            return False
        self._soon_until_ms = now_ms
        self._wrong_since_ms = None
        return True
