"""Commands that await commands of other actors."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, staged_behaviour, until


class TooPoor(quorate.Refused): ...


@dataclass
class Account:
    balance: int = 100

    @quorate.command
    async def add(self, amount: int) -> int:
        self.balance += amount
        if self.balance < 0:
            raise TooPoor(self.balance)
        return self.balance

    @quorate.command
    async def transfer(self, to: str, amount: int, before: str = "", after: str = "") -> None:
        if before:
            await stage().gate(before)
        await quorate.actor(to, Account).add(amount)
        if after:
            await stage().gate(after)
        await self.add(-amount)

    @quorate.command
    async def relay(self, chain: list[str], *, fails: bool = False) -> None:
        self.balance += 1
        if chain:
            await quorate.actor(chain[0], Account).relay(chain[1:])
        if fails:
            raise TooPoor

    @quorate.command
    async def tolerate(self, other: str, how: str) -> None:
        self.balance += 1
        handle = quorate.actor(other, Account)
        with suppress(TooPoor, TimeoutError):
            if how == "leaf":
                await handle.add(1)
                await handle.add(-1_000)
            elif how == "branch":
                await handle.relay(["leaf"], fails=True)
            else:
                await asyncio.wait_for(handle.stall(), 0.05)

    @quorate.command
    async def stall(self) -> None:
        self.balance += 1
        await stage().gate("stall")

    @quorate.command
    async def stall_twice(self, other: str) -> None:
        for _ in range(2):
            await quorate.actor(other, Account).stall()

    @quorate.command
    async def scatter(self, keys: list[str]) -> list[int]:
        await asyncio.gather(*(quorate.actor(key, Account).add(1) for key in keys))
        return [await quorate.actor(key, Account).get() for key in keys]

    @quorate.command
    async def delegate(self, to: str, *, fails: bool) -> None:
        await quorate.actor(to, Account).promise()
        if fails:
            raise TooPoor

    @quorate.command
    async def promise(self) -> None:
        quorate.send(self.add, 10)
        quorate.remind(self.keep, after_ms=0)

    @quorate.command
    async def keep(self) -> None:
        self.balance += 1

    @quorate.query
    async def get(self) -> int:
        return self.balance


async def balances(on, *keys):
    return [await on.client.actor(key, Account).get() for key in keys]


async def two_workers(on):
    """Each with a key that it has."""
    first, second = await on.worker(Account), await on.worker(Account)
    await until(lambda: len(first.core.partitions) == len(second.core.partitions))
    return first, await on.key_at(Account, first), second, await on.key_at(Account, second)


@staged_behaviour(short="secured-asyncio")
async def test_chains_and_branches_join_too(on):
    """An actor may be called twice, and the command's queries see what it has changed."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    with pytest.raises(TooPoor):
        await ann.relay(["b", "c"], fails=True)
    await ann.relay(["b", "c"])
    await on.move()
    assert await ann.scatter(["b", "c", "b"]) == [103, 102, 103]
    assert await balances(on, "ann", "b", "c") == [101, 103, 102]


@staged_behaviour()
async def test_a_callees_messages_and_reminders_are_saved_with_the_transaction(on):
    """Those of one that fails never run."""
    await on.worker(Account)
    with pytest.raises(TooPoor):
        await on.client.actor("ann", Account).delegate("bob", fails=True)
    assert await on.client.actor("bob", Account).add(0) == 100
    await on.move()
    await on.client.actor("ann", Account).delegate("bob", fails=False)
    for folder in ("inbox", "alarms"):
        await on.emptied(Account, "bob", folder)
    assert await balances(on, "bob") == [111]


@pytest.mark.parametrize("keys", ["ab", "abc"])
@staged_behaviour()
async def test_gr_2_actors_that_wait_for_each_other_all_finish(on, keys):
    """The oldest runs once, a younger one runs again, and each changes the state once."""
    await on.worker(Account)
    calls = []
    for number, key in enumerate(keys):
        transfer = on.client.actor(key, Account).transfer
        calls.append(asyncio.create_task(transfer(keys[number - 1], number + 1, before=key)))
        await on.noted(key)
    await on.move()
    on.open(*keys)
    await asyncio.gather(*calls)
    assert await balances(on, *keys) == [101] * (len(keys) - 1) + [101 - len(keys)]
    runs = [len(on.notes[key]) for key in keys]
    assert runs[0] == 1 < max(runs)
