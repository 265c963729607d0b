"""Replicated classes for tests; nodes import this file with ``--objects``."""

from __future__ import annotations

from dataclasses import dataclass, field

import quorate


class SoldOut(quorate.Refused):
    pass


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)

    @quorate.command
    def put(self, item: str, count: int = 1) -> int:
        self.left[item] = self.left.get(item, 0) + count
        if count < 0:
            raise ValueError("count is negative", count)
        return self.left[item]

    @quorate.command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item, count)
        if self.left[item] < count:
            raise quorate.NotYet
        self.left[item] -= count
        return self.left[item]

    @quorate.query
    def total(self) -> int:
        return sum(self.left.values())


class SharedStock(Stock, quorate.Shared):
    pass


@quorate.upgrades(Stock)
@dataclass
class StockV2(Stock):
    before: int = 0

    @classmethod
    def upgrade(cls, old: Stock) -> StockV2:
        left = old.left
        left["gift"] = left.get("gift", 0) + 1
        if "poison" in left:
            raise ValueError("poisoned")
        return cls(left, before=sum(left.values()) - 1)

    @quorate.query
    def total_before(self) -> int:
        return self.before


@dataclass
class Job:
    tries: int = 0


@dataclass
class Awkward:
    """Has what is hard to replicate: shared references, sets, time, randomness and bugs."""

    padding: bytes = b""
    jobs: list[Job] = field(default_factory=list)
    tags: set[str] = field(default_factory=set)
    number: int = 0

    @quorate.command
    def grow(self, size: int) -> int:
        self.padding = bytes(len(self.padding) + size)
        return len(self.padding)

    @quorate.command
    def share(self) -> None:
        self.jobs = [Job()] * 2

    @quorate.command
    def retry(self) -> list[Job]:
        self.jobs[0].tries += 1
        return self.jobs

    @quorate.command
    def tag(self, tags: set[str]) -> set[str]:
        self.tags |= tags
        return self.tags

    @quorate.command
    def draw(self) -> tuple[int, float, int]:
        self.number = quorate.random().randrange(2**60)
        return self.number, quorate.now(), quorate.monotonic_ms()

    @quorate.command
    def divide(self, by: int) -> None:
        self.tags.add("dividing")
        self.number /= by

    @quorate.command
    def recurse(self) -> None:
        self.number += 1
        self.recurse()

    @quorate.command
    def blob(self, size: int) -> bytes:
        self.number += 1
        return bytes(size)

    @quorate.command
    def until(self, time_ms: int) -> int:
        if quorate.monotonic_ms() < time_ms:
            raise quorate.NotYet(retry_ms=time_ms - quorate.monotonic_ms())
        return quorate.monotonic_ms()

    @quorate.command
    def spin(self) -> None:
        while True:
            self.number += 1

    @quorate.query
    def meddle(self) -> int:
        jobs = self.jobs
        jobs.append(Job())
        return self.number
