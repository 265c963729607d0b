"""Decides when a member in a busy program should stop leading.

A thread that computes gives up the GIL only after the switch interval, so every system call of the
node costs 5 ms. A follower then slows its own clients; a leader slows those of all nodes.

The caller supplies all times.

Invariants:
    * neither one pause nor the node's own load causes a transfer
    * if every member is busy, the pauses between transfers double up to ``PAUSE_MS_MAX``
"""

from collections import deque
from typing import Final

SAMPLE_MS: Final = 100
LATE_MS: Final = 3
"""Above the resolution of timers, below Python's default switch interval."""
SAMPLES: Final = 10
LATE_SAMPLES_MIN: Final = 6
PAUSE_MS_MIN: Final = 10_000
PAUSE_MS_MAX: Final = 600_000


class Lateness:
    """The recent delays of one event loop."""

    def __init__(self) -> None:
        self._samples: deque[bool] = deque(maxlen=SAMPLES)
        self._pause_ms = PAUSE_MS_MIN
        self._not_before_ms: float | None = None

    def observe(self, late_ms: float, loop_cpu_ms: float, other_cpu_ms: float) -> None:
        """Record a timer's delay, and the CPU time of this and all other threads since the last."""
        is_program_busy = other_cpu_ms > max(2 * loop_cpu_ms, LATE_MS)
        self._samples.append(late_ms >= LATE_MS and is_program_busy)

    def is_transfer_due(self, now_ms: float) -> bool:
        """Whether this member, if it leads, should transfer leadership."""
        if self._not_before_ms is not None and now_ms < self._not_before_ms:
            return False
        return sum(self._samples) >= LATE_SAMPLES_MIN

    def transferred(self, now_ms: float) -> None:
        """Begin a pause; a longer one if the last transfer did not help for long."""
        is_soon = self._not_before_ms is not None and now_ms < self._not_before_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, PAUSE_MS_MAX) if is_soon else PAUSE_MS_MIN
        self._not_before_ms = now_ms + self._pause_ms
