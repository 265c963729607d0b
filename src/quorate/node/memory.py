"""Garbage collector tuning for millions of long-lived objects.

CPython's cycle collector pauses the process while it walks a whole generation: 0.4 s for a million
znodes, repeatedly while the tree grows. Znodes, sessions and log entries have no cycles and are
freed by reference counting. So:

    while loading     collection is off
    before serving    all objects are frozen (moved to the permanent generation)
    while serving     young objects are collected often; survivors of a few collections are frozen

A collection then visits a few times ``LOT`` objects, whatever the tree's size. The cost: a
frozen cycle is never freed. Cycles either die young (exceptions and their frames) or are broken
explicitly (connections: ``tests/unit/node/test_memory.py``). For those of replicated classes there
is ``classes/cycles.py``.

Higher thresholds alone would make full collections rarer, but no shorter.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

LOT: Final = 5_000
"""Net allocations between collections of the youngest generation, which take about 0.5 ms."""

LOTS: Final = 1
"""Threshold of young collections whose survivors are collected once more and then frozen.

They are cold by then: in a tree of a million znodes, 70,000 of them take 27 ms.
"""

_conditions: list[Callable[[], bool]] = []


def begin_loading() -> None:
    """Disable collection while modules, the snapshot and the log are loaded."""
    gc.disable()


def begin_serving() -> None:
    """Freeze existing objects and start collecting new ones."""
    gc.freeze()
    gc.set_threshold(LOT, LOTS, 1)
    if _freeze_survivors not in gc.callbacks:
        gc.callbacks.append(_freeze_survivors)
    gc.enable()


@contextmanager
def loading() -> Iterator[None]:
    """Disable collection while a running node installs a snapshot, then freeze the result."""
    if _freeze_survivors not in gc.callbacks:  # embedded: the collector is the program's
        yield
        return
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.freeze()
            gc.enable()


@contextmanager
def freezing_only_if(condition: Callable[[], bool]) -> Iterator[None]:
    """Ask before the survivors of a collection are frozen."""
    _conditions.append(condition)
    try:
        yield
    finally:
        _conditions.remove(condition)


def _freeze_survivors(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] > 0 and all(each() for each in _conditions):
        gc.freeze()
