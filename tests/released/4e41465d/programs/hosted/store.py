"""The classes of a shop, as the nodes host them."""

from dataclasses import dataclass, field
from decimal import Decimal

import quorate


class SoldOut(quorate.Refused): ...


@dataclass
class Sale:
    item: str
    price: Decimal
    at: float
    lot: int


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)

    @quorate.command
    def put(self, item: str, count: int = 1) -> None:
        self.left[item] = self.left.get(item, 0) + count

    @quorate.command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item)
        if self.left[item] < count:
            raise quorate.NotYet
        self.left[item] -= count
        return self.left[item]

    @quorate.command
    def divide(self, item: str, among: int) -> None:
        self.left[item] += 1000
        self.left[item] //= among

    @quorate.query
    def total(self) -> int:
        return sum(self.left.values())


@dataclass
class Till:
    sales: list[Sale] = field(default_factory=list)

    @quorate.command
    def sell(self, item: str, price: Decimal) -> Sale:
        self.sales.append(Sale(item, price, quorate.now(), quorate.random().randint(1, 10**9)))
        return self.sales[-1]

    @quorate.query
    def all(self) -> list[Sale]:
        return self.sales


class Visits:
    """Without decorators, every public method is a command."""

    def __init__(self):
        self.count = 0

    def increment(self):
        self.count += 1
        return self.count
