# pyright: reportUnnecessaryTypeIgnoreComment=error
"""Calls of replicated objects, for ``test_types.py``; never run.

Both checkers report an ``ignore`` that suppresses nothing, so each one marks a refused call.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import assert_type

import quorate


class SoldOut(quorate.Refused):
    pass


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict[str, int])

    @quorate.command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item, count)
        if self.total() < count:
            raise quorate.NotYet
        return quorate.random().choice([1, 2])

    @quorate.query
    def total(self) -> int:
        return sum(self.left.values())


class SharedStock(Stock, quorate.Shared): ...


@quorate.upgrades(Stock)
@dataclass
class StockV2(Stock):
    sold: int = 0

    @quorate.query
    def total(self) -> int:
        return super().total() + self.sold


class Plain:
    def add(self, amount: int) -> str:
        return str(amount)


class LargerPlain(Plain):
    pass


class OtherPlain:
    def add(self, amount: int) -> str:
        return str(amount)


class Orders:
    @quorate.command
    def take(self, item: str) -> int:
        return len(item)


async def methods_of_the_class_only(client: quorate.Client) -> None:
    stock, plain = client.object("/stock", Stock), client.object("/plain", Plain)
    await stock.call(Orders.take, "apple")  # type: ignore[arg-type]
    await stock.call(Plain.add, 1)  # type: ignore[arg-type]
    await stock.call(StockV2.total)  # type: ignore[arg-type]
    await plain.call(OtherPlain.add, 1)  # type: ignore[arg-type]
    await plain.call(Stock.total)  # type: ignore[arg-type]
    await client.object("/stock", Stock).call(Orders.take, "apple")  # type: ignore[arg-type]
    await client.object("/plain", Plain).call(OtherPlain.add, 1)  # type: ignore[arg-type]

    newer = client.object("/stock", StockV2)
    assert_type(await newer.call(StockV2.take, "apple"), int)
    assert_type(await newer.call(Stock.take, "apple"), int)
    assert_type(await client.object("/plain", LargerPlain).call(Plain.add, 1), str)
    assert_type(await client.object("/plain", LargerPlain).call(LargerPlain.add, 1), str)


async def awaited(client: quorate.Client) -> None:
    stock = client.object("/stock", SharedStock, reads="local")
    assert_type(await stock.take("apple", count=2), int)
    assert_type(await stock.total(), int)
    await stock.take(1)  # type: ignore[arg-type]
    await stock.take()  # type: ignore[call-arg]
    await stock.take("apple", cuont=2)  # type: ignore[call-arg]
    await stock.tkae("apple")  # type: ignore[attr-defined]
    stock.take("apple")  # type: ignore[unused-coroutine]
    client.object("/stock", SharedStock, reads="fast")  # type: ignore[call-overload]

    assert_type(await client.object("/stock", Stock).call(Stock.take, "apple"), int)
    plain = client.object("/plain", Plain)
    assert_type(await plain.call(Plain.add, amount=1), str)
    await plain.call(Plain.add, "one")  # type: ignore[arg-type]
    await plain.call(str.isupper)  # type: ignore[arg-type]
    await client.object("/stock", Stock).call(Stock.take, 1)  # type: ignore[arg-type]


def blocking(client: quorate.SyncClient) -> None:
    stock = client.object("/stock", Stock)
    assert_type(stock.take("apple"), int)
    assert_type(client.object("/plain", Plain).add(1), str)
    stock.take("apple", "two")  # type: ignore[arg-type]
    len(stock.total())  # type: ignore[arg-type]


def without_a_cluster() -> None:
    assert_type(StockV2(sold=1).take("apple"), int)
