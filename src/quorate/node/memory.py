"""The memory of a process with millions of long-lived values: collecting it and giving it back.

CPython's cycle collector pauses the process while it walks a whole generation: 0.4 s for a million
znodes, repeatedly while the tree grows. Znodes, sessions and log entries have no cycles and are
freed by reference counting. So:

    while loading     collection is off
    before serving    all objects are frozen (moved to the permanent generation)
    while serving     young objects are collected often; survivors of a few collections are frozen

A collection then visits a few times ``LOT`` objects, whatever the tree's size. The cost: a
frozen cycle is never freed. Freezing waits for the end of the loop's callback, which spares the
cycles that libraries make within a call. All that live longer must be broken explicitly;
``tests/process/operation/test_churn.py`` looks for them. For those of replicated classes there is
``objects/cycles.py``.

Higher thresholds alone would make full collections rarer, but no shorter.

The pages of the tree (``tree/store/page.py``) come from the C library, and glibc returns only the
top of its heap unless it is asked for the rest. A node asks when its tree or its connections have
changed in size, when it comes to rest after many writes, and now and then while writes go on.
That request does not reach the tops of the heaps that glibc makes for further threads, so all
threads share one heap. They allocate under the GIL anyway.
"""

import asyncio
import gc
import time
from asyncio import selector_events
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, Final
lazy import ctypes

from quorate.transports.reading import untie

LOT: Final = 5_000
"""Net allocations between collections of the youngest generation, which take about 0.5 ms."""

LOTS: Final = 1
"""Threshold of young collections whose survivors are collected once more and then frozen.

They are cold by then: in a tree of a million znodes, 70,000 of them take 27 ms.
"""

TRIM_CHECK_SECONDS: Final = 0.25

TRIM_BYTES_MIN: Final = 16 << 20
TRIM_SHARE: Final = 16
"""A change of the tree's size by this part of it, and by at least so many bytes, causes a trim."""

TRIM_WRITES_MIN: Final = 50_000
"""After so many writes, a node at rest returns what their entries and snapshots have used."""

TRIM_SECONDS: Final = 0.2
TRIM_TIME_SHARE: Final = 2000
"""A busy node trims at each check, or so rarely that trims take only this part of its time.

Otherwise it would keep the most that it has ever needed, as for a transfer of a snapshot. Between
trims, malloc touches one returned hole after another, which adds megabytes within seconds.
"""

CONNECTION_BYTES: Final = 32 << 10
"""What a connection counts towards that size: about what OpenSSL allocates for it."""

_M_ARENA_MAX: Final = -8

_conditions: list[Callable[[], bool]] = []


def begin_loading() -> None:
    """Disable collection while modules, the snapshot and the log are loaded; keep to one heap."""
    gc.disable()
    with suppress(ImportError, AttributeError, OSError):
        _c_library().mallopt(_M_ARENA_MAX, 1)


def begin_serving() -> None:
    """Return what loading has freed, freeze existing objects and start collecting new ones."""
    trim()
    _untie_transports()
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
    if was_enabled:
        gc.collect()  # or the garbage since the last collection would be frozen too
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


@contextmanager
def giving_back(
    size_bytes: Callable[[], int], zxid: Callable[[], int], is_saving: Callable[[], bool]
) -> Iterator[None]:
    """Return free memory to the system after writes, and when the tree has shrunk or grown.

    Growth counts because values that grow leave holes too.
    """
    loop = asyncio.get_running_loop()
    trimmed_bytes = size_bytes()
    trimmed_zxid = seen_zxid = rested_zxid = zxid()
    due, last_seconds = loop.time() + TRIM_SECONDS, 0.0
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer, trimmed_bytes, trimmed_zxid, seen_zxid, rested_zxid, due, last_seconds
        timer = loop.call_later(TRIM_CHECK_SECONDS, check)
        now_bytes = size_bytes()
        is_resting, seen_zxid = zxid() == seen_zxid and not is_saving(), zxid()
        if abs(now_bytes - trimmed_bytes) >= max(TRIM_BYTES_MIN, trimmed_bytes // TRIM_SHARE):
            trimmed_bytes = now_bytes
        elif is_resting and seen_zxid - rested_zxid >= TRIM_WRITES_MIN:
            rested_zxid = seen_zxid
        elif seen_zxid == trimmed_zxid or loop.time() < due:
            return
        begin = time.thread_time()
        trim()
        trimmed_zxid = seen_zxid
        seconds = time.thread_time() - begin
        # One slow trim, as on a stalled virtual machine, must not suspend trims for minutes.
        due = loop.time() + max(TRIM_SECONDS, TRIM_TIME_SHARE * min(seconds, last_seconds))
        last_seconds = seconds

    timer = loop.call_later(TRIM_CHECK_SECONDS, check)
    try:
        yield
    finally:
        timer.cancel()


def trim() -> None:
    """Return the free parts of the C heap to the system, if the C library has a way to."""
    with suppress(ImportError, AttributeError, OSError):
        _c_library().malloc_trim(0)


@cache  # each ``CDLL`` is a cycle
def _c_library() -> Any:
    return ctypes.CDLL(None)


def _freeze_survivors(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] > 0 and all(each() for each in _conditions):
        # A callback that lasts until a second such collection is building something large.
        if info["generation"] == 1 and gc.get_count()[2] == 1:
            with suppress(RuntimeError):  # this thread has no loop
                asyncio.get_running_loop().call_soon_threadsafe(gc.collect)
                return
        gc.freeze()


@cache
def _untie_transports() -> None:
    """Have asyncio's transports drop their own bound methods when the connection is lost.

    Without uvloop, every connection would leave a cycle; so would those of a supervisor.
    """
    kind: Any = getattr(selector_events, "_SelectorSocketTransport", None)
    if (original := getattr(kind, "_call_connection_lost", None)) is None:
        return

    def call_connection_lost(transport: object, *given: object) -> None:
        original(transport, *given)
        untie(transport)

    kind._call_connection_lost = call_connection_lost  # noqa: SLF001 - there is no public hook
