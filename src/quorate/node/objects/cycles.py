"""Frees the reference cycles of users' code, which ``node/memory.py`` would freeze for good.

Nothing is frozen while a call runs, and what is not frozen is collected after it. A cyclic state is
frozen like any other, and may be dropped much later. If any state may be cyclic, everything is
collected once the process has grown by half for another reason than the growth of its tree; that
pause is as long as the tree is large.
"""

import asyncio
import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from quorate.node import memory
from quorate.node.admin.process_usage import resident_bytes

CHECK_SECONDS: Final = 1
GROWTH_MAX: Final = 1.5


class Size(NamedTuple):
    """Of the process. Blocks fall when garbage is freed; bytes also see a few large values."""

    blocks: int
    resident_bytes: int
    znodes: int


ZNODE: Final = Size(blocks=12, resident_bytes=1_500, znodes=1)
"""More than a znode with its log entry takes."""

OBJECT_ZNODES: Final = 6


def with_new_znodes(base: Size, last: Size, now: Size) -> Size:
    """``base`` plus as much of the growth since the last check as a larger tree explains."""
    added = max(0, now.znodes - base.znodes)
    grown = zip(base, last, now, ZNODE, strict=True)
    blocks, size_bytes, _ = (b + min(max(0, n - old), added * each) for b, old, n, each in grown)
    return Size(blocks, size_bytes, base.znodes + added)


class Cycles:
    """Collects on the node's loop, and so between calls.

    Args:
        is_calling: whether users' code runs now.
        count_znodes: the size of the tree, in which an object counts as ``OBJECT_ZNODES``.
        may_be_cyclic: whether a state may have had a cycle.
    """

    def __init__(
        self,
        is_calling: Callable[[], bool],
        count_znodes: Callable[[], int],
        may_be_cyclic: Callable[[], bool] = lambda: True,
    ) -> None:
        self._may_be_cyclic = may_be_cyclic
        self._is_calling, self._count_znodes = is_calling, count_znodes
        self._loop = asyncio.get_running_loop()
        self._is_due = False
        self._base = self._last = self._size()
        self._timer: asyncio.TimerHandle | None = None

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Take part in the collections that ``memory.begin_serving`` has set up."""
        self._check()
        try:
            with memory.freezing_only_if(self._may_freeze):
                yield
        finally:
            assert self._timer is not None
            self._timer.cancel()

    def _may_freeze(self) -> bool:
        if not self._is_due and self._is_calling():
            self._is_due = True
            self._loop.call_soon_threadsafe(self._collect)
        return not self._is_due

    def _collect(self) -> None:
        self._is_due = False
        gc.collect()  # visits only what is not frozen, and freezes the survivors

    def _size(self) -> Size:
        return Size(sys.getallocatedblocks(), resident_bytes() or 0, self._count_znodes())

    def _check(self) -> None:
        self._timer = self._loop.call_later(CHECK_SECONDS, self._check)
        now = self._size()
        base = self._base = with_new_znodes(self._base, self._last, now)
        self._last = now
        is_larger = now.resident_bytes > GROWTH_MAX * base.resident_bytes
        if (is_larger or now.blocks > GROWTH_MAX * base.blocks) and self._may_be_cyclic():
            gc.unfreeze()
            self._collect()
            self._base = self._last = self._size()
