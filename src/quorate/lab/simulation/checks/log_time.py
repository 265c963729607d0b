"""Checks that the log's time, on which leases of objects and TTLs run, never runs ahead."""

from __future__ import annotations

from collections.abc import Callable

from quorate.consensus.entry import Entry
from quorate.lab.simulation.model.clocks import DRIFT_PPM_MAX
from quorate.lab.simulation.properties import safety
from quorate.replication.batch import decode_entry, note_in
from quorate.replication.log_state import LEVEL_WITH_DATES, LogState

_ROUNDING_US = 2_000


class LogTimeChecker:
    """Compares the times of consecutive entries with the true times of their proposals."""

    def __init__(self, now_us: Callable[[], int]) -> None:
        self._now_us = now_us
        self._proposed_us: dict[tuple[int, int], int] = {}  # by epoch and entry time
        self._state = LogState()
        self._last_us: int | None = None

    def on_propose(self, epoch: int, payload: bytes) -> None:
        """A leader makes an entry."""
        self._proposed_us.setdefault((epoch, decode_entry(payload)[0]), self._now_us())

    def on_delivered(self, entry: Entry) -> None:
        """An entry with a time is delivered for the first time."""
        state, time_ms = self._state, decode_entry(entry.payload)[0]
        true_us = self._proposed_us.get((entry.epoch, time_ms))
        if state.level >= LEVEL_WITH_DATES and true_us is not None and self._last_us is not None:
            self.log_time_never_runs_ahead(entry, time_ms - state.time_ms, true_us - self._last_us)
        state.time_ms, self._last_us = time_ms, true_us
        if note := note_in(entry.payload):
            state.take(note)

    @safety("docs/guarantees.md")
    def log_time_never_runs_ahead(self, entry: Entry, logged_ms: int, true_us: int) -> str | None:
        """No more log time passes between two entries than a clock can have counted."""
        if logged_ms * 1_000 <= true_us + true_us * DRIFT_PPM_MAX // 1_000_000 + _ROUNDING_US:
            return None
        return f"entry {entry.index} is {logged_ms} ms after the one before, not {true_us // 1_000}"
