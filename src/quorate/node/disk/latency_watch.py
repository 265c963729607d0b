"""The disk latency monitor: records the duration of WAL writes and detects stalls.

``DiskThread`` reports each write from the thread that makes it; ``check`` runs on the loop and sees
a write that has not ended. Writes slower than ``slow_disk`` are logged and counted. Whether a slow
disk costs this node its leadership is up to the engine.

Invariant: a slow write is logged once while it lasts and once when it ends.
"""

from time import monotonic

from quorate.events import DISK_RECOVERED, DISK_SLOW, DISK_STALLED
from quorate.node.admin.measures import Measures


class DiskWatch:
    """Records write durations in ``measures``; a write longer than ``slow_ms`` is a stall."""

    def __init__(self, measures: Measures, slow_ms: int) -> None:
        self._measures = measures
        self._slow_seconds = slow_ms / 1000
        self.started_seconds = 0.0  # set by the writer; 0: no write is in progress
        self._is_logged = False  # the current stall

    def record(self, seconds: float) -> None:
        """Record the duration of a write that has succeeded."""
        self.started_seconds = 0.0
        self._measures.disk_write.observe(seconds)
        if seconds > self._slow_seconds:
            self._measures.disk_stalls += 1
            DISK_SLOW.log(milliseconds=round(seconds * 1000))

    @property
    def busy_seconds(self) -> float:
        """Age of the write in progress; 0 if there is none."""
        started = self.started_seconds
        return max(0.0, monotonic() - started) if started else 0.0

    @property
    def is_stalled(self) -> bool:
        """Whether the write in progress is a stall."""
        return self.busy_seconds > self._slow_seconds

    def check(self) -> None:
        """Log the start and the end of a stall; call periodically on the loop."""
        busy = self.busy_seconds
        if busy > self._slow_seconds and not self._is_logged:
            self._is_logged = True
            DISK_STALLED.log(milliseconds=round(busy * 1000))
        elif self._is_logged and busy <= self._slow_seconds:
            self._is_logged = False
            DISK_RECOVERED.log()
