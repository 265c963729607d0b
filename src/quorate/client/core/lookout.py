"""Lets the jobs that one session leads take turns at reading the clocks, which may have jumped.

Reading the cluster's date takes a write, so one job reads it for all that wait for an occurrence.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

POLL_MS: Final = 5_000
"""How often a session with waiting leaders reads the clocks."""

DRIFT_MS: Final = 2_000
"""How far ``offset_ms`` may move while a job sleeps."""


class Lookout:
    """The leaders that wait in one session. The one that has waited longest has the next turn.

    Attributes:
        offset_ms: the date minus the client's clock, by the latest reading.
    """

    def __init__(self) -> None:
        self.offset_ms = self._announced_ms = self._turn_ms = 0
        self._since_ms: OrderedDict[Callable[[], None], int] = OrderedDict()

    def note(self, offset_ms: int) -> None:
        """Take a reading, and wake all jobs if the date has jumped."""
        self.offset_ms = offset_ms
        if abs(offset_ms - self._announced_ms) > DRIFT_MS // 2:
            self._announced_ms = offset_ms
            for wake in self._since_ms:
                wake()

    @contextmanager
    def waiting(self, wake: Callable[[], None], now_ms: int) -> Iterator[None]:
        """During this block, call ``wake`` if the date jumps or the job gets the next turn."""
        self._since_ms[wake] = now_ms
        try:
            yield
        finally:
            was_next = self.turn_ms(wake) is not None
            del self._since_ms[wake]
            if was_next and self._since_ms:
                next(iter(self._since_ms))()

    def turn_ms(self, wake: Callable[[], None]) -> int | None:
        """When this job must read the clocks; None if another is next."""
        if wake is not next(iter(self._since_ms)):
            return None
        return max(self._turn_ms, self._since_ms[wake]) + POLL_MS

    def take_turn(self, now_ms: int) -> None:
        """Record that the job whose turn it is reads the clocks now."""
        self._turn_ms = now_ms
