"""Replicated classes with one planted bug each that registration misses, and a correct one."""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.objects import NotYet, Refused, command, monotonic_ms, query, random
from quorate.simulation.workloads.machines import machine_test_of


def never_negative(stock):
    return all(count >= 0 for count in stock.left.values())


class SoldOut(Refused):
    pass


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)
    price: float = 1

    @command
    def put(self, item: str, count: int = 1) -> tuple[int, int]:
        self.known.add(item)  # a refusal undoes it
        if count == 0:
            raise ValueError("nothing to put")
        self.left[item] = self.left.get(item, 0) + count
        return monotonic_ms(), random().randrange(100)

    @command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item)
        if self.left[item] < count:
            raise NotYet
        self.left[item] -= count
        return self.left[item]

    @query
    def worth(self) -> float:
        return self.price * sum(self.left.values())


CORRECT = {"Stock": machine_test_of(Stock, invariant=never_negative)}


@dataclass
class Oversells(Stock):
    def take(self, item: str, count: int = 1) -> int:
        if not self.left.get(item):
            raise NotYet
        self.left[item] -= count
        return self.left[item]


@dataclass
class TakesUnknownItem(Stock):
    def take(self, item: str, count: int = 1) -> int:
        return self.left[item]


@dataclass
class StoresFloat(Stock):
    def take(self, item: str, count: int = 1) -> None:
        self.left[item] = count / 2


@dataclass
class SharesReference(Stock):
    shown: dict[str, int] = field(default_factory=dict)

    @command
    def show(self) -> None:
        self.shown = self.left


def count_in(counts, item):
    return counts.setdefault(item, 0)


@dataclass
class ChangesInQuery(Stock):
    @query
    def count(self, item: str) -> int:
        return count_in(self.left, item)


def first(items):
    return next(iter(items), "")


@dataclass
class OffersAnyItem(Stock):
    @command
    def offer(self) -> str:
        return first(self.known)


WORDS = {
    Oversells: ["never_negative: does not hold", "do take('", "left['"],
    TakesUnknownItem: ["KeyError", "planted_classes.py:", "the command was take('"],
    StoresFloat: [".left has a value that does not fit its annotation"],
    SharesReference: ["encoding changes nothing", "shown['", "shared references"],
    ChangesInQuery: ["changed the object; make it a command", "left['"],
    OffersAnyItem: ["processes agree", "in first: return next(iter(items)", "the order of a set"],
}
PLANTED = {
    cls.__name__: (machine_test_of(cls, invariant=never_negative), words)
    for cls, words in WORDS.items()
}
