"""Counts a node's work for its own clients; ``service/limits/turn_budget.py`` rations it.

Pure code has no clock, so work is estimated. The unit is one byte of a reply: a few nanoseconds.
The count is not state, and never influences how an entry is applied.

Work that cannot wait for a later turn calls ``pulse`` at each step. The driver may then send signs
of life (``consensus/raft/busy.py``). Nothing comes back, so the caller stays deterministic.
"""

from collections.abc import Callable
from typing import Final

REQUEST_WORK: Final = 1_024
"""A small request, a part of a multiRead, or a watch that is set or removed."""

NAME_WORK: Final = 64
"""A name that is listed or counted, a step of a query, or a byte of a request with many paths."""

TURN_WORK: Final = 4_096 * REQUEST_WORK
"""Far less than the time between two heartbeats, also on a node that is not compiled."""


class Work:
    """What is ``left`` to spend; a request that has begun may take it below zero."""

    __slots__ = ("left", "on_pulse")

    def __init__(self) -> None:
        self.left = 0
        self.on_pulse: Callable[[], None] | None = None

    def pulse(self) -> None:
        """Report a step of work that may be long."""
        if self.on_pulse is not None:
            self.on_pulse()
