"""The classes of a user whose objects ``stored_objects.py`` stores.

A copy of this file lies in the archive of each release. Tests give that copy to the nodes, so this
one may change.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

import quorate


class Unknown(quorate.Refused): ...


class Way(Enum):
    IN = "in"
    OUT = "out"


@dataclass
class Movement:
    way: Way
    item: str
    count: int
    at: float
    at_ms: int
    receipt: UUID
    draw: int


@dataclass
class Depot:
    """Has every kind of field. Its movements depend on the time and the seed of each call."""

    left: dict[str, int] = field(default_factory=dict)
    movements: list[Movement] = field(default_factory=list)
    items: set[str] = field(default_factory=set)
    rent: Decimal = Decimal(0)
    opened: datetime | None = None
    notice: timedelta = timedelta(days=30)
    place: tuple[float, float] = (52.5, 13.25)
    seal: bytes = b"\x00\xff"

    @quorate.command
    def lease(self, rent: Decimal, opened: datetime) -> None:
        self.rent, self.opened = self.rent + rent, opened

    @quorate.command
    def put(self, item: str, count: int = 1) -> int:
        self.items.add(item)
        return self._move(Way.IN, item, count)

    @quorate.command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.items:
            raise Unknown(item)
        if self.left[item] < count:
            raise quorate.NotYet
        return self._move(Way.OUT, item, -count)

    @quorate.command
    def share(self, item: str, among: int) -> None:
        """Among none, it fails after its first change."""
        self._move(Way.OUT, item, -1)
        self.left[item] //= among

    @quorate.query
    def count(self, item: str) -> int:
        return self.left.get(item, 0)

    def _move(self, way: Way, item: str, count: int) -> int:
        rng = quorate.random()
        at, at_ms = quorate.now(), quorate.monotonic_ms()
        self.movements.append(Movement(way, item, count, at, at_ms, rng.uuid(), rng.randrange(999)))
        self.left[item] = self.left.get(item, 0) + count
        return self.left[item]


class Diary:
    """A plain class: no decorators and no annotations."""

    def __init__(self):
        self.lines = []

    def write(self, line):
        self.lines.append(line)
        return len(self.lines)


@dataclass
class RollV1:
    names: list[str] = field(default_factory=list)

    @quorate.command
    def enter(self, name: str) -> int:
        self.names.append(name)
        return len(self.names)


@quorate.upgrades(RollV1)
@dataclass
class Roll(RollV1):
    founders: int = 0

    @classmethod
    def upgrade(cls, old: RollV1) -> "Roll":
        return cls(old.names, founders=len(old.names))

    @quorate.query
    def newcomers(self) -> int:
        return len(self.names) - self.founders
