"""The monotonic clock of real clients, which also counts the time of a system suspend."""

import sys
import time
from collections.abc import Callable
from functools import partial

_JUMP_MIN_NS = 100_000_000


class _WithWallJumps:
    """``time.monotonic``, plus every jump by which the wall clock has overtaken it.

    A wall clock that is set forward counts as a suspend, which can only end a hold early.
    """

    def __init__(self) -> None:
        self._state = (time.time_ns() - time.monotonic_ns(), 0)  # one value, as threads share it

    def __call__(self) -> int:
        last_ns, slept_ns = self._state
        wall_ns, now_ns = time.time_ns(), time.monotonic_ns()
        jump_ns = wall_ns - now_ns - last_ns
        if abs(jump_ns) >= _JUMP_MIN_NS and abs(time.time_ns() - wall_ns) < _JUMP_MIN_NS // 2:
            slept_ns += max(jump_ns, 0)
            self._state = (last_ns + jump_ns, slept_ns)
        return now_ns + slept_ns


def clock_of(platform: str) -> Callable[[], int]:
    """Choose a monotonic clock that runs on during a system suspend; it returns nanoseconds."""
    name = {"linux": "CLOCK_BOOTTIME", "darwin": "CLOCK_MONOTONIC"}.get(platform, "")
    if hasattr(time, name):
        return partial(time.clock_gettime_ns, getattr(time, name))
    return _WithWallJumps()


_now_ns = clock_of(sys.platform)


def now_ms() -> int:
    """Monotonic time that includes system suspends, from an arbitrary origin, in milliseconds."""
    return _now_ns() // 1_000_000
