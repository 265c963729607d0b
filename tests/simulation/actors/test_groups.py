"""Actors on several groups, in virtual time."""

from dataclasses import dataclass

import quorate
from process.actors.stage import stage
from quorate.protocol.actor_layout import FOLDERS
from simulation.actors.stage import staged_in_two_groups


@dataclass
class Account:
    balance: int = 0

    @quorate.command
    async def add(self, amount: int) -> None:
        self.balance += amount

    @quorate.command
    async def transfer(self, to: str, amount: int) -> None:
        await quorate.actor(to, Account).add(amount)
        quorate.send(quorate.actor(to, Account).add, 1_000)
        self.balance -= amount
        await stage().gate("transfer")
        if amount > 100:
            raise quorate.Refused("too much")

    @quorate.command
    async def remind(self, after_ms: int) -> None:
        quorate.remind(self.double, after_ms=after_ms)

    @quorate.command
    async def double(self) -> None:
        self.balance *= 2

    @quorate.query
    async def get(self) -> int:
        return self.balance


async def keys_by_group(on):
    """A key in group 1, and one in group 2."""
    found = {}
    for key in map(str, range(30)):
        found[await on.client.group_of((await on.place(Account, key)).path("state"))] = key
    return found[1], found[2]


async def balances(on, *keys):
    for key in keys:
        await on.emptied(Account, key, "inbox")
    return [await on.client.actor(key, Account).get() for key in keys]


@staged_in_two_groups
async def test_partitions_are_spread_whole_and_keep_what_was_sent_before(on):
    """The first worker moves them, with the messages that are waiting."""
    keys = list(map(str, range(12)))
    for key in keys:
        await on.client.send(on.client.actor(key, Account).add, 1)
    await on.worker(Account)
    groups = {
        frozenset([await on.client.group_of(f"/actors/Account/{number}/{it}") for it in FOLDERS])
        for number in range(64)
    }
    assert groups == {frozenset([1]), frozenset([2])}
    assert await balances(on, *keys) == [1] * 12


@staged_in_two_groups
async def test_actors_follow_their_partitions_to_another_group(on):
    """State, messages and reminders work after the move, with the same worker."""
    on.partitions = 8
    worker = await on.worker(Account)
    key, _ = await keys_by_group(on)
    ann = on.client.actor(key, Account)
    await ann.add(1)
    await ann.remind(3_600_000)
    await on.client.move("/actors/Account", group=2, ranges=range(256))
    assert await on.client.group_of((await on.place(Account, key)).path("state")) == 2
    await ann.add(1)
    await on.client.send(ann.add, 1)
    assert await balances(on, key) == [3]
    on.skip(worker, 3_600_000)
    await on.emptied(Account, key, "alarms")
    assert await ann.get() == 6
