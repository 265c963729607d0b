"""Throttles expensive methods, so that none can take all of a node's time.

The step budget bounds one call, but callers can send thousands at once. So each call's steps are
converted to a debt of time, which is paid off as log time passes. While a method's debt is too
high, its calls are answered LATER without being run.
"""

from typing import Final

FREE_STEPS: Final = 300
"""Calls of up to this many steps add no debt: they cost little more than any other write."""

HEAVY_STEPS: Final = 50_000
STEPS_PER_US: Final = 10
HEAVY_FACTOR: Final = 6
"""Calls above ``HEAVY_STEPS`` get a sixth of the time; lighter ones all of it, in short bursts."""

DEBT_US_MAX: Final = 50_000
ALL_DEBT_US_MAX: Final = 200_000
"""The limit on the total debt, so that many methods cannot fill one entry with heavy calls."""

_ALL: Final = b""


class Throttle:
    """A leaky bucket per method: ``until_us`` is the log time at which its debt is paid off."""

    def __init__(self) -> None:
        self.until_us: dict[bytes, int] = {}

    def left_ms(self, method: bytes, time_ms: int, *, is_alone: bool = False) -> int:
        """Return how long calls of this method remain throttled; 0 if they may run now.

        With ``is_alone``, the debts of other methods do not count.
        """
        own_us = self._debt_us(method, time_ms) - DEBT_US_MAX
        all_us = self._debt_us(_ALL, time_ms) - ALL_DEBT_US_MAX
        return (max(0, own_us, 0 if is_alone else all_us) + 999) // 1000

    def _debt_us(self, method: bytes, time_ms: int) -> int:
        debt_us = self.until_us.get(method, 0) - time_ms * 1000
        if debt_us <= 0:
            self.until_us.pop(method, None)
        return debt_us

    def charge(self, method: bytes, steps: int, time_ms: int) -> None:
        """Add the cost of a call to the debt of its method and to the total debt."""
        if steps > FREE_STEPS:
            factor = HEAVY_FACTOR if steps > HEAVY_STEPS else 1
            for key, cost in ((method, steps * factor), (_ALL, steps)):
                since_us = max(self.until_us.get(key, 0), time_ms * 1000)
                self.until_us[key] = since_us + cost // STEPS_PER_US
