"""The classes whose answers ``test_behaviour.py`` compares; ``compared_calls.py`` calls them.

Every release with objects must accept this file. Importing it changes the ``decimal`` context, so
tests do that only in other processes.
"""

import bisect
import decimal
import hashlib
import heapq
import json
import math
import re
import statistics
from collections import Counter, deque
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import groupby
from uuid import UUID

import quorate

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
RATES = {"food": 7, "other": 19}


@dataclass
class Guarded:
    seats: int = 1

    def __post_init__(self):
        if self.seats < 0:
            raise ValueError("overbooked")

    def book(self, count: int) -> int:
        self.seats -= count
        return self.seats


@dataclass
class Converted:
    level: float = 0.0

    def reset(self, level: int) -> None:
        self.level = level

    def label(self) -> str:
        return f"{self.level} m"


@dataclass
class Rounded:
    def cents(self, price: str) -> Decimal:
        return Decimal(price).quantize(Decimal("0.01"))


@dataclass
class Lengthy:
    def report(self, rows: int) -> int:
        page = ""
        for row in range(rows):
            page += f"<tr><td>row {row}</td></tr>"
        return len(page)


@dataclass
class Numbers:
    seen: list[float] = field(default_factory=list)

    def add(self, number: float) -> tuple[float, float, int]:
        self.seen.append(number)
        return statistics.median(self.seen), math.fsum(self.seen), round(number)

    def primes(self, below: int) -> int:
        return sum(all(n % d for d in range(2, math.isqrt(n) + 1)) for n in range(2, below))


@dataclass
class Texts:
    text: str = ""

    def add(self, line: str) -> list[tuple[str, int]]:
        self.text += line
        return Counter(re.findall(r"\w+", self.text.casefold())).most_common(2)

    def digest(self) -> bytes:
        return hashlib.sha256(json.dumps(self.text).encode()).digest()[:4]


@dataclass
class Ordered:
    used: dict[str, int] = field(default_factory=dict)

    def touch(self, key: str) -> list[str]:
        self.used[key] = self.used.pop(key, 0) + 1
        return list(self.used)


@dataclass
class Heap:
    tasks: list[tuple[int, str]] = field(default_factory=list)
    ranks: list[int] = field(default_factory=list)

    def push(self, rank: int, name: str) -> dict[int, int]:
        heapq.heappush(self.tasks, (rank, name))
        bisect.insort(self.ranks, rank)
        return {key: len(list(same)) for key, same in groupby(self.ranks)}

    def pop(self) -> tuple[int, str]:
        return heapq.heappop(self.tasks)


@dataclass
class Sets:
    names: set[str] = field(default_factory=set)

    def toggle(self, names: list[str]) -> list[str]:
        self.names ^= set(names)
        return sorted(self.names)


class Stage(Enum):
    OPEN = "open"
    PAID = "paid"


@dataclass(frozen=True)
class Order:
    id: UUID
    price: Decimal
    stage: Stage = Stage.OPEN


@dataclass
class Nested:
    orders: dict[int, Order] = field(default_factory=dict)

    def open(self, number: int, price: str) -> Order:
        return self.orders.setdefault(number, Order(UUID(int=number), Decimal(price)))

    def pay(self, number: int) -> str:
        self.orders[number] = replace(self.orders[number], stage=Stage.PAID)
        return repr(asdict(self))

    def find(self, number: int) -> Order | None:
        return self.orders.get(number)


@dataclass
class Dates:
    due: datetime = datetime(2020, 2, 28, tzinfo=UTC)
    late: timedelta = timedelta(0)

    def delay(self, hours: int) -> tuple[datetime, timedelta]:
        self.late += timedelta(hours=hours)
        self.due += self.late
        return self.due, self.late


class TooMany(quorate.Refused): ...


@dataclass
class Undone:
    items: list[int] = field(default_factory=list)

    def add(self, item: int) -> list[int]:
        self.items.append(item)
        if item > 9:
            raise TooMany(item, "at most 9")
        if item < 0:
            raise ValueError(item)
        return [each // item for each in self.items]


@dataclass
class Arguments:
    def take(self, size: float, pair: tuple[int, int] = (1, 2), name: str | None = None) -> str:
        return repr((size, pair, name))


class Plain:
    def __init__(self):
        self.recent = deque(maxlen=2)
        self.kinds = {}

    def note(self, value):
        self.recent.append(value)
        self.kinds[len(self.kinds)] = type(value).__name__
        return [list(self.recent), self.kinds]


@dataclass
class Priced:
    net: int = 0

    @quorate.command
    def add(self, cents: int) -> int:
        self.net += cents
        return self.net


@dataclass
class Inherited(Priced):
    @property
    def _is_large(self) -> bool:
        return self.net > 500

    @quorate.command
    def add(self, cents: int) -> int:
        return super().add(cents - 10 * self._is_large)

    @quorate.query
    def tax(self, kind: str) -> int:
        return self.net * RATES[kind] // 100


@dataclass
class Large:
    rows: dict[str, list[int]] = field(default_factory=dict)

    def fill(self, count: int) -> int:
        for number in range(count):
            self.rows.setdefault(f"row {number}", []).append(number)
        return sum(map(sum, self.rows.values()))


@dataclass
class Clocked:
    last_ms: int = 0

    def tick(self) -> list[bool]:
        before, self.last_ms = self.last_ms, quorate.monotonic_ms()
        rng = quorate.random()
        return [before <= self.last_ms, quorate.now() == quorate.now(), rng.uuid() != rng.uuid()]
