"""Workers with two versions of a class share its actors, in virtual time."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from simulation.actors.stage import staged


@dataclass
class Cart:
    items: int = 0

    async def add(self) -> int:
        self.items += 1
        return self.items


@quorate.upgrades(Cart)
@dataclass
class CartV2:
    halves: int = 0

    @classmethod
    def upgrade(cls, old):
        return cls(2 * old.items)

    async def add(self) -> int:
        self.halves += 2
        return self.halves


@staged
async def test_the_highest_version_gets_every_partition(on):
    """Each actor converts once, and the older code then refuses it without changing it."""
    on.partitions = 64
    client, old = on.client, await on.worker(Cart, client=on.client)
    carts = [client.actor(str(number), Cart) for number in range(20)]
    assert {await cart.add() for cart in carts} == {1}
    async with quorate.worker(client, [CartV2], listen="127.0.0.1:8000"):
        while old.core.partitions:
            await asyncio.sleep(0.01)
        assert {await cart.add() for cart in carts} == {4}
    with pytest.raises(quorate.CallFailed, match="has version 2"):
        await carts[0].add()
    await old.close()
    async with quorate.worker(client, [CartV2], listen="127.0.0.1:8000"):
        assert await carts[0].add() == 6
