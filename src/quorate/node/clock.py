"""A node's monotonic clock and wall clock.

Elections and leases use ``CLOCK_BOOTTIME``, which cannot be set and advances during suspend: a
lease must not last longer because its leader slept. On macOS ``CLOCK_MONOTONIC_RAW`` is such a
clock, and ``time.monotonic`` is not. The wall clock only contributes to the cluster's date
(``replication/log_clock.py``).

For tests only, ``QUORATE_TEST_CLOCK`` names a file that holds a wall clock offset in milliseconds.
"""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorate.events import CLOCK_PRETENDED

CLOCK_VARIABLE = "QUORATE_TEST_CLOCK"

_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC_RAW", 0))


class Clock:
    """Monotonic and wall time in whole milliseconds."""

    def now_ms(self) -> int:
        """Monotonic time, suspension included."""
        return time.clock_gettime_ns(_CLOCK) // 1_000_000

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""
        return time.time_ns() // 1_000_000


class WrongClock(Clock):
    """A wall clock skewed by the offset in a file; a missing or empty file means no skew."""

    def __init__(self, offset: Path) -> None:
        self._offset = offset

    def wall_ms(self) -> int:
        """Milliseconds since 1970, plus the offset."""
        try:
            ahead_ms = int(self._offset.read_text(encoding="ascii") or 0)
        except FileNotFoundError:
            ahead_ms = 0
        return super().wall_ms() + ahead_ms


def clock_of(environ: Mapping[str, str]) -> Clock:
    """The clock of this process."""
    path = environ.get(CLOCK_VARIABLE)
    if not path:
        return Clock()
    CLOCK_PRETENDED.log(variable=CLOCK_VARIABLE, path=path)
    return WrongClock(Path(path))
