"""Actors on several groups, of one real node each."""

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, staged, until
from quorate.protocol.actor_layout import FOLDERS
from support.configurations import Relayed

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    """In place of the shared node."""
    with ExitStack() as stack:
        yield {"relayed": Relayed(tmp_path_factory.mktemp("groups"), stack, groups=2)}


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


@staged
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


@staged
async def test_gr_10_a_command_and_its_message_commit_across_groups(on):
    """Or neither does; also when the callee's group restarts before the save."""
    on.partitions = 8
    await on.worker(Account)
    a, b = await keys_by_group(on)
    call = asyncio.create_task(on.client.actor(a, Account).transfer(b, 5))
    await on.noted("transfer")
    await asyncio.to_thread(on.server.groups[2].restart)
    on.open("transfer")
    await call
    with pytest.raises(quorate.Refused, match="too much"):
        await on.client.actor(a, Account).transfer(b, 500)
    assert await balances(on, a, b) == [-5, 1_005]


@staged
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


@staged
async def test_another_worker_stands_in_for_one_that_is_cut_off_from_a_group(on):
    """That one stays a member in the other group. It gets its share back afterwards."""
    on.partitions = 64
    await on.worker(Account)
    cut_off = await on.worker(Account, client=await on.connect(session_timeout_ms=2_000))
    others = 3 - await on.client.group_of("/actors/Account/workers")

    def held():
        holds = [it.lock for it in cut_off.core.partitions.values() if it.is_serving]
        return [hold for hold in holds if hold.core.group == others]

    await until(lambda: sum(it.is_serving for it in cut_off.core.partitions.values()) == 32)
    share = len(held())
    with on.server.groups[others].cut(held()[0].core.session.id):
        await until(lambda: not held())
        await asyncio.gather(*(on.client.actor(str(n), Account).add(1) for n in range(200)))
    await until(lambda: len(held()) == share)
