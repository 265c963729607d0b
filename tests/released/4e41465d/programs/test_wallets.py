"""A user's tests of actors, with a deployment of new code, and a campaign."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

import quorate
from quorate.testing.campaigns import Outcome, ScenarioOptions, run_seeds

DAY_MS = 86_400_000
payments = []


class Empty(quorate.Refused): ...


@dataclass
class WalletV1:
    euros: int = 0

    async def __aenter__(self):
        self._key = quorate.this_call().key

    @quorate.command
    async def add(self, euros: int) -> int:
        self.euros += euros
        if self.euros < 0:
            raise Empty(self._key)
        return self.euros

    @quorate.command
    async def give(self, to: str, euros: int) -> None:
        await quorate.actor(to, WalletV1).add(euros)
        await self.add(-euros)

    @quorate.command
    async def subscribe(self) -> None:
        quorate.remind(self.charge, every_ms=DAY_MS)

    @quorate.command
    async def cancel(self) -> None:
        quorate.forget(self.charge)
        quorate.deactivate()

    @quorate.command
    async def charge(self) -> None:
        self.euros -= 1
        quorate.send(self.pay)

    @quorate.command
    async def pay(self) -> None:
        payments.append(quorate.this_call().id)

    @quorate.query
    async def get(self) -> int:
        return self.euros


@quorate.upgrades(WalletV1)
@dataclass
class Wallet:
    cents: int = 0

    @classmethod
    def upgrade(cls, old: WalletV1) -> "Wallet":
        return cls(100 * old.euros)

    @quorate.query
    async def get(self) -> int:
        return self.cents


def test_wallets(quorate_actors):
    """Money is kept through refusals, repeated runs, a crash and a new version."""

    async def scenario():
        async with quorate_actors([WalletV1], runs_twice=True) as actors:
            ann, bob = (actors.client.actor(key, WalletV1) for key in ("ann", "bob"))
            await actors.client.send(ann.add, 50)
            await actors.settle()
            await ann.give("bob", 20)
            with pytest.raises(Empty, match="ann"):
                await ann.give("bob", 31)
            with pytest.raises(quorate.CallFailed):
                await ann.give("ann", 1)
            await ann.subscribe()
            await actors.crash()
            await actors.advance(2 * DAY_MS + DAY_MS // 2)
            await ann.cancel()
            await actors.advance(2 * DAY_MS)
            assert (await ann.get(), await bob.get()) == (28, 20)
            assert len(payments) > len(set(payments)) == 2
        async with quorate_actors([Wallet]) as actors:
            assert await actors.client.actor("ann", Wallet).get() == 2_800

    asyncio.run(scenario())


def test_a_campaign():
    """Every seed has an outcome."""
    options = ScenarioOptions(workload="cells", duration_us=100_000)
    with ThreadPoolExecutor(1) as pool:
        answers = list(run_seeds(range(2), options, executor=pool))
    assert all(isinstance(answer, Outcome) and answer.digest for answer in answers)
    assert sorted(answer.seed for answer in answers) == [0, 1]
