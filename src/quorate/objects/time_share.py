"""Bounds the share of a node's time that one method can take.

A budget bounds one call, but callers can send thousands at once. So steps also cost log time, and a
method that is too far in debt *rests*: its calls are answered LATER without being run.
"""

from __future__ import annotations

from typing import Final

FREE_STEPS: Final = 300
"""A call of this size costs little more than any other write."""

HEAVY_STEPS: Final = 50_000
STEPS_PER_US: Final = 10
HEAVY_FACTOR: Final = 6
"""Calls above ``HEAVY_STEPS`` get a sixth of the time; lighter ones all of it, in short bursts."""

DEBT_US_MAX: Final = 50_000
ALL_DEBT_US_MAX: Final = 200_000
"""Of all methods together, so that many of them cannot fill one entry with heavy calls."""

_ALL: Final = b""


class Rests:
    """By method, the log time in microseconds at which its debt is paid."""

    def __init__(self) -> None:
        self.until_us: dict[bytes, int] = {}

    def left_ms(self, method: bytes, time_ms: int) -> int:
        """How long this method still rests; 0 if it may run."""
        own_us = self._debt_us(method, time_ms) - DEBT_US_MAX
        return (max(0, own_us, self._debt_us(_ALL, time_ms) - ALL_DEBT_US_MAX) + 999) // 1000

    def _debt_us(self, method: bytes, time_ms: int) -> int:
        debt_us = self.until_us.get(method, 0) - time_ms * 1000
        if debt_us <= 0:
            self.until_us.pop(method, None)
        return debt_us

    def charge(self, method: bytes, steps: int, time_ms: int) -> None:
        """Count the steps of a call."""
        if steps > FREE_STEPS:
            factor = HEAVY_FACTOR if steps > HEAVY_STEPS else 1
            for key, cost in ((method, steps * factor), (_ALL, steps)):
                since_us = max(self.until_us.get(key, 0), time_ms * 1000)
                self.until_us[key] = since_us + cost // STEPS_PER_US
