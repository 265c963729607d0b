"""Counts the work that a node does for its own clients; ``service/turn_budget.py`` rations it.

Pure code has no clock, so work is estimated. The unit is one byte of a reply: a few nanoseconds.
The count is not state, and never influences how an entry is applied.
"""

from __future__ import annotations

from typing import Final

REQUEST_WORK: Final = 1_024
"""A small request, a part of a multiRead, or a watch that is set or removed."""

NAME_WORK: Final = 64
"""A name that is listed or counted, a step of a query, or a byte of a request with many paths."""

TURN_WORK: Final = 4_096 * REQUEST_WORK
"""Far less than the time between two heartbeats, also on a node that is not compiled."""


class Work:
    """What is ``left`` to spend; a request that has begun may take it below zero."""

    __slots__ = ("left",)

    def __init__(self) -> None:
        self.left = 0
