"""The client's clock, and the deadlines of calls that have a ``timeout_ms``."""

from __future__ import annotations

import time
from functools import partial

from quorate.client.address import milliseconds

# The monotonic clock stops while the machine is suspended; the session's timeout does not.
_now_ns = (
    partial(time.clock_gettime_ns, time.CLOCK_BOOTTIME)
    if hasattr(time, "CLOCK_BOOTTIME")
    else time.monotonic_ns
)


def now_ms() -> int:
    """The time since an arbitrary moment."""
    return _now_ns() // 1_000_000


def due(timeout_ms: float | None) -> int | None:
    """The deadline of a call that begins now."""
    return None if timeout_ms is None else now_ms() + milliseconds("timeout_ms", timeout_ms, 0)


def left(due_ms: int | None) -> int | None:
    """The timeout for the next step of a call with this deadline."""
    return None if due_ms is None else max(due_ms - now_ms(), 0)
