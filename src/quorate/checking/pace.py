"""Interruption of long loops: reading, searching and shrinking all poll the caller's limits.

The checker reads no clock. Every loop whose length depends on the history reports its steps to a
``Pace``, which calls ``Budget.is_over`` at intervals and raises once that returns True.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

T = TypeVar("T")

STEPS: Final = 256
"""Steps between two polls; about a millisecond."""

_CHUNK_CHARS: Final = 1 << 16


class LimitReached(Exception):
    """The caller's limit of time or memory ended the work."""


class Pace:
    """Counts steps and raises LimitReached once ``is_over`` returns True; never without it."""

    def __init__(self, is_over: Callable[[], bool] | None = None) -> None:
        self._is_over = is_over
        self._left = STEPS

    def step(self, count: int = 1) -> None:
        """Report work."""
        self._left -= count
        if self._left <= 0:
            self._left = STEPS
            if self._is_over is not None and self._is_over():
                raise LimitReached

    def each(self, items: Iterable[T]) -> Iterator[T]:
        """The items, one step each."""
        rest = iter(items)
        while chunk := list(islice(rest, STEPS)):
            self.step(len(chunk))
            yield from chunk

    def lines(self, text: str) -> Iterator[str]:
        """The text split at line feeds, without holding all lines at once."""
        start = 0
        while (end := text.find("\n", start + _CHUNK_CHARS)) >= 0:
            yield from text[start:end].split("\n")
            self.step(STEPS)
            start = end + 1
        yield from text[start:].split("\n")
