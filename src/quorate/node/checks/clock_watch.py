"""Detects clock skew, date corrections and feature level changes for the event log.

Pure: compares successive health reports, about a second apart. The leader knows all clocks and a
follower its own, so a skewed clock appears in two logs. Two thresholds prevent flapping.

Invariant: ``clock_wrong`` and ``clock_right`` alternate for each node.
"""

from typing import Any

from quorate.events import CLOCK_RIGHT, CLOCK_WRONG, DATE_CORRECTED, LEVEL_RAISED, Event

WRONG_MS = 1_000
RIGHT_MS = 500
CHECKS_MIN = 5
"""How many checks in a row must see a skew. After an election the date may await a correction."""

_UNITS = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"))


def describe_span(span_ms: int) -> str:
    """Format the absolute value of a duration: ``400 d``, ``3.5 h``."""
    span_ms = abs(span_ms)
    size_ms, unit = next((pair for pair in _UNITS if span_ms >= pair[0]), _UNITS[-1])
    return f"{span_ms / size_ms:.1f}".removesuffix(".0") + f" {unit}"


class ClockWatch:
    """Remembers the skewed clocks, date offset and feature level of the previous check."""

    def __init__(self) -> None:
        self._wrong: set[str] = set()
        self._sightings: dict[str, int] = {}  # checks in a row with a skew, by node
        self._offset_ms: int | None = None
        self._level: int | None = None

    def check(self, status: dict[str, Any]) -> list[tuple[Event, dict[str, Any]]]:
        """Return the events for what changed in the server's ``health()``."""
        found: list[tuple[Event, dict[str, Any]]] = []
        errors_ms = status["clock_errors_ms"]
        # A node that is behind may not have applied the latest correction of the date.
        is_current = not status["behind_entries"]
        self._sightings = {
            node: self._sightings.get(node, 0) + is_current
            for node, error_ms in errors_ms.items()
            if abs(error_ms) >= WRONG_MS
        }
        for node, error_ms in errors_ms.items():
            if node not in self._wrong and self._sightings.get(node, 0) >= CHECKS_MIN:
                self._wrong.add(node)
                side = "ahead of" if error_ms > 0 else "behind"
                fields = {"member": node, "by": describe_span(error_ms), "side": side}
                found.append((CLOCK_WRONG, fields))
            elif node in self._wrong and abs(error_ms) <= RIGHT_MS:
                self._wrong.discard(node)
                found.append((CLOCK_RIGHT, {"member": node}))
        offset_ms, level = status["date_offset_ms"], status["feature_level"]
        change_ms = 0 if self._offset_ms is None else offset_ms - self._offset_ms
        if change_ms and status["failures_tolerated"] is not None:  # only the leader logs it
            way = "forward" if change_ms > 0 else "back"
            found.append((DATE_CORRECTED, {"by": describe_span(change_ms), "way": way}))
        if self._level is not None and level > self._level:
            release = status["feature_level_since"]
            found.append((LEVEL_RAISED, {"level": level, "release": release}))
        self._offset_ms, self._level = offset_ms, level
        return found
