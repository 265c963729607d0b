"""The replicated class of the ``objects`` workload, in three texts.

It does on purpose what is hardest to replicate: it raises after a change, and depends on the time,
on random numbers, on the order of a dict and on a shared reference. ``spin``, ``stare``,
``shaky`` and ``gaze`` break the rules for such classes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Self

from quorate.objects import (
    NotYet,
    Refused,
    behaviour,
    command,
    drops,
    monotonic_ms,
    query,
    random,
    upgrades,
    version,
)

EFFECTS: Final[dict[int, int | str]] = {}
"""By its tag, what the runner that runs now makes of a ``shaky`` command."""


class SoldOut(Refused):
    """The item was never in stock."""


def _run_away() -> None:
    while True:
        bytes(100_000)  # many steps in little real time


@dataclass
class StockV1:
    """Items by name, the most recently added last."""

    left: dict[str, int] = field(default_factory=dict)
    changes: int = 0
    stamp: int = 0
    held_until_ms: int = 0
    is_sealed: bool = False
    padding: bytes = b""
    tally: list[int] = field(default_factory=lambda: [0])
    alias: list[int] = field(default_factory=list)  # the same list, after a ``put``
    origin: int = 0  # tells apart the states that clients have set
    salt: int = 0  # drawn by the conversion

    def _count(self) -> int:
        self.changes += 1
        self.tally[0] += 1
        self.stamp = (31 * self.stamp + monotonic_ms() + random().randrange(1_000)) % 1_000_003
        return self.changes

    @command
    def put(self, item: str, count: int) -> int:
        """Add items."""
        self.left[item] = self.left.pop(item, 0) + count
        self.alias = self.tally
        return self._count()

    @command
    def take(self, item: str, count: int) -> int:
        """Refuse or wait before the first change."""
        if item not in self.left:
            raise SoldOut(item)
        if self.left[item] < count:
            raise NotYet
        self.left[item] -= count
        return self._count()

    @command
    def grab(self, item: str, count: int) -> int:
        """Fail with a KeyError, or wait, after the first change."""
        if count % 2:
            self.changes += 1
        else:  # makes the call opaque, so that undoing it needs a rebuild
            vars(self)["changes"] = self.changes + 1
        self.left[item] -= count
        if self.left[item] < 0:
            raise NotYet
        return self._count()

    @command
    def hold(self, duration_ms: int) -> int:
        """Wait until the previous hold has ended."""
        if monotonic_ms() < self.held_until_ms:
            raise NotYet(retry_ms=self.held_until_ms - monotonic_ms())
        self.held_until_ms = monotonic_ms() + duration_ms
        return self._count()

    @command
    def pad(self, size: int) -> int:
        """Set the size: at feature level 1 only a large object keeps calls beside its base."""
        self.padding = bytes(size)
        return self._count()

    @command
    def seal(self) -> int:
        """Make the conversion fail, or let it succeed again."""
        self.is_sealed = not self.is_sealed
        return self._count()

    @command
    def shaky(self, item: str, count: int, tag: int) -> int:
        """Take items, or put one if ``count`` is 0, unless this node does otherwise."""
        effect = EFFECTS.get(tag)
        if effect is None:
            return self.take(item, count) if count else self.put(item, 1)
        if isinstance(effect, int):
            self.stamp += effect
            return self.put(item, 1)
        if effect == "spin":
            _run_away()
        raise NotYet if effect == "wait" else SoldOut(item)

    @command
    def spin(self) -> int:
        """Change the object, and never return."""
        self.put("x", 1)
        _run_away()
        return 0

    @query
    def stare(self) -> int:
        """The same as a query."""
        return self.spin()

    @query
    def gaze(self, tag: int) -> tuple[int, str]:  # noqa: ARG002
        """Like ``look``; by its tag, the simulator has it take long, hang or crash."""
        return self.look()

    @query
    def look(self) -> tuple[int, str]:
        """The number of changes, and what a plain object has in common with a replicated one."""
        return self.changes, f"{type(self).__name__} {self.left} {self.stamp}"


@upgrades(StockV1)
@dataclass
class Stock(StockV1):
    """Adds one item more with each ``put``, and two of each at the conversion."""

    @command
    def put(self, item: str, count: int) -> int:
        """Add items."""
        return super().put(item, count + 1)

    @classmethod
    def upgrade(cls, old: StockV1) -> Self:
        """Convert an object; this changes the old one before it may fail."""
        old.left = {item: count + 2 for item, count in old.left.items()}
        if old.is_sealed:
            raise ValueError("sealed")
        new = cls(old.left, old.changes + 1, old.stamp + monotonic_ms(), old.held_until_ms)
        new.padding, new.origin, new.salt = old.padding, old.origin, random().randrange(1_000)
        return new


@behaviour(2)
@version(2)
@drops("tally", "alias", "salt")  # ``upgrade`` does not pass them on
@dataclass
class StockV3(Stock):
    """A plain edit of ``Stock``: another field, another ``put``, and ``upgrade`` left in place.

    It also asks for the latest behaviour, which a class that began at level 1 lacks until then.
    """

    note: str = ""

    @command
    def put(self, item: str, count: int) -> int:
        """Add items."""
        return super().put(item, count + 1)


TEXTS: Final = (StockV1, Stock, StockV3)
