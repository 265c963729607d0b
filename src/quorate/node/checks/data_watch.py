"""Detects for the event log that the data has reached its cap, and that there is space again.

Pure: compares successive health reports. Invariant: the two events alternate.
"""

from typing import Any

from quorate.events import DATA_FULL, DATA_HAS_SPACE, Event

SPACE_PERCENT = 90
"""Data below this part of the cap has space again; the gap prevents flapping."""


class DataWatch:
    """Remembers whether writes were being refused."""

    def __init__(self) -> None:
        self._is_full = False
        self._refused = 0

    def check(self, health: dict[str, Any]) -> list[tuple[Event, dict[str, Any]]]:
        """Return the events for what changed in the server's ``health()``."""
        size, cap = health["data_used_bytes"], health["data_max_bytes"]
        refused, self._refused = self._refused, health["writes_over_data_max"]
        was_full = self._is_full
        if self._refused > refused or 0 < cap <= size:
            self._is_full = True
        elif not cap or 100 * size < SPACE_PERCENT * cap:
            self._is_full = False
        if self._is_full == was_full:
            return []
        if self._is_full:
            member = health["data_max_member"]
            return [(DATA_FULL, {"data_bytes": size, "max_bytes": cap, "member": member})]
        return [(DATA_HAS_SPACE, {"data_bytes": size})]
