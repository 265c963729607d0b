"""Checks that the log's time, on which leases of objects and TTLs run, never runs ahead."""

from quorate.consensus.entry import Entry
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.world import World
from quorate.replication.batch import decode_entry, note_in
from quorate.replication.log_state import LogState

_ROUNDING_US = 2_000


class LogTimeChecker:
    """Compares the times of consecutive entries with the true times of their proposals."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._proposed_us: dict[tuple[int, int], int] = {}  # by epoch and entry time
        self._state = LogState()
        self._last_us: int | None = None
        self._last_epoch = 0
        self._elected_us: dict[int, int] = {}  # by epoch

    def on_elected(self, epoch: int) -> None:
        """A leader is elected. It may send its time long before its first entry."""
        self._elected_us.setdefault(epoch, self._world.now_us)

    def on_propose(self, epoch: int, payload: bytes) -> None:
        """A leader makes an entry."""
        self._proposed_us.setdefault((epoch, decode_entry(payload)[0]), self._world.now_us)

    def on_delivered(self, entry: Entry) -> None:
        """An entry with a time is delivered for the first time."""
        state, time_ms = self._state, decode_entry(entry.payload)[0]
        true_us = self._proposed_us.get((entry.epoch, time_ms))
        if true_us is not None and self._last_us is not None:
            self.log_time_never_runs_ahead(entry, time_ms - state.time_ms, true_us - self._last_us)
        state.time_ms, self._last_us, self._last_epoch = time_ms, true_us, entry.epoch
        if note := note_in(entry.payload):
            state.take(note)

    @safety("docs/reference/guarantees.md")
    def log_time_never_runs_ahead(self, entry: Entry, logged_ms: int, true_us: int) -> str | None:
        """Between two entries, the log's time advances by no more than the true time."""
        ahead_us, drifting_us = logged_ms * 1_000 - true_us - _ROUNDING_US, true_us
        if entry.epoch != self._last_epoch:  # since the new leader last heard the old one's time
            drifting_us += 2 * (self._world.now_us - self._elected_us.get(self._last_epoch, 0))
        drift_us = drifting_us * self._world.drift_ppm // 1_000_000
        if ahead_us <= 0 or Exemption.DRIFTING_CLOCKS.excuses(ahead_us <= drift_us):
            return None
        return f"entry {entry.index} is {logged_ms} ms after the one before, not {true_us // 1_000}"
