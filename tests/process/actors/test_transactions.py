"""Commands that await commands of other actors, on a real node."""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage, staged, until
from quorate.testing import QuorateServer

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def server():
    with QuorateServer() as server:
        yield server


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


@staged
async def test_both_actors_change_in_one_write_or_neither_does(on):
    """Also on two workers; until then, others see neither change."""
    _, a, _, b = await two_workers(on)
    ann = on.client.actor(a, Account)
    with pytest.raises(TooPoor):
        await ann.transfer(b, 101)
    call = asyncio.create_task(ann.transfer(b, 30, after="after"))
    await on.noted("after")
    waiting = asyncio.create_task(on.client.actor(b, Account).add(0))
    assert (await balances(on, a, b), waiting.done()) == ([100, 100], False)
    on.open("after")
    await call
    assert (await balances(on, a, b), await waiting) == ([70, 130], 130)
    assert len({(await on.znode(Account, key)).stat.mzxid for key in (a, b)}) == 1


@staged
async def test_chains_and_branches_join_too(on):
    """An actor may be called twice, and the command's queries see what it has changed."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    with pytest.raises(TooPoor):
        await ann.relay(["b", "c"], fails=True)
    await ann.relay(["b", "c"])
    assert await ann.scatter(["b", "c", "b"]) == [103, 102, 103]
    assert await balances(on, "ann", "b", "c") == [101, 103, 102]


@staged
async def test_a_callees_messages_and_reminders_are_saved_with_the_transaction(on):
    """Those of one that fails never run."""
    await on.worker(Account)
    with pytest.raises(TooPoor):
        await on.client.actor("ann", Account).delegate("bob", fails=True)
    assert await on.client.actor("bob", Account).add(0) == 100
    await on.client.actor("ann", Account).delegate("bob", fails=False)
    for folder in ("inbox", "alarms"):
        await on.emptied(Account, "bob", folder)
    assert await balances(on, "bob") == [111]


@staged
async def test_a_caught_error_undoes_its_command_or_else_the_transaction(on):
    """The latter if that command has called others, or was cancelled."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.tolerate("bob", "leaf")
    with pytest.raises(TooPoor):
        await ann.tolerate("bob", "branch")
    with pytest.raises(quorate.CallFailed, match="cancelled"):
        await ann.tolerate("bob", "cancelled")
    assert await on.client.actor("bob", Account).add(0) == 101
    assert await balances(on, "ann", "leaf") == [101, 100]


@staged
async def test_a_call_back_into_its_chain_fails_and_names_the_cycle(on):
    """To the actor itself, or through others."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    with pytest.raises(quorate.CallFailed, match="a cycle"):
        await ann.transfer("ann", 1)
    with pytest.raises(quorate.CallFailed, match=r"'ann'.* -> .*'b'.* -> .*'c'.* -> .*'ann'"):
        await ann.relay(["b", "c", "ann"])
    assert await balances(on, "ann", "b", "c") == [100] * 3


@pytest.mark.parametrize("keys", ["ab", "abc"])
@staged
async def test_gr_2_actors_that_wait_for_each_other_all_finish(on, keys):
    """The oldest runs once, a younger one runs again, and each changes the state once."""
    await on.worker(Account)
    calls = []
    for number, key in enumerate(keys):
        transfer = on.client.actor(key, Account).transfer
        calls.append(asyncio.create_task(transfer(keys[number - 1], number + 1, before=key)))
        await on.noted(key)
    on.open(*keys)
    await asyncio.gather(*calls)
    assert await balances(on, *keys) == [101] * (len(keys) - 1) + [101 - len(keys)]
    runs = [len(on.notes[key]) for key in keys]
    assert runs[0] == 1 < max(runs)


@pytest.mark.parametrize("victim", ["caller", "callee"])
@staged
async def test_a_transaction_whose_worker_ends_runs_again_as_a_whole(on, victim):
    """The callee has run when one of the workers ends, and still changes once."""
    first, a, second, b = await two_workers(on)
    call = asyncio.create_task(on.client.actor(a, Account).transfer(b, 30, after="after"))
    await on.noted("after")
    lost = first if victim == "caller" else second
    lost.abort()
    await lost.close()
    on.open("after")
    await call
    assert (await balances(on, a, b), len(on.notes["after"])) == ([70, 130], 2)


@staged
async def test_an_awaited_command_keeps_its_id_when_its_transaction_runs_again(on):
    """So it can be an idempotency key; that of another call differs."""
    first, ann = await on.worker(Account), on.client.actor("ann", Account)
    call = asyncio.create_task(ann.stall_twice("bob"))
    await on.noted("stall")
    first.abort()
    on.open("stall")
    await on.worker(Account)
    await call
    cut_short, again, second = (each.id for each in on.notes["stall"])
    assert cut_short == again != second


@staged
async def test_a_callee_that_hears_no_outcome_goes_on_and_forbids_the_commit(on):
    """Its connection breaks. It takes another command, which the transaction does not overwrite."""
    _, a, second, b = await two_workers(on)
    call = asyncio.create_task(on.client.actor(a, Account).transfer(b, 30, after="after"))
    await on.noted("after")
    for peer in list(second.core._peers):
        peer.close("the network has failed")
    assert await on.client.actor(b, Account).add(1) == 101
    on.open("after")
    await call
    assert await balances(on, a, b) == [70, 131]


@staged
async def test_a_drain_lets_a_command_finish_that_calls_into_its_own_partition(on):
    """It neither waits for ``drain_ms``, nor runs the command again."""
    on.partitions = 1
    worker = await on.worker(Account, drain_ms=600_000)
    call = asyncio.create_task(on.client.actor("a", Account).transfer("b", 30, before="before"))
    await on.noted("before")
    worker.core.partitions["Account", 0].drain()
    on.open("before")
    await asyncio.gather(call, worker.close())
    await on.worker(Account)
    assert (await balances(on, "a", "b"), len(on.notes["before"])) == ([70, 130], 1)


@staged
async def test_gr_10_transfers_are_exact_while_workers_and_the_node_fail(on):
    """Every balance is what the answered transfers make it."""
    workers, expected = [await on.worker(Account)], dict.fromkeys("abcdef", 100)
    done, is_over = [], False

    async def transfer(dice):
        while not is_over:
            (source, target), amount = dice.sample(sorted(expected), 2), dice.randint(1, 60)
            with suppress(TooPoor):
                await on.client.actor(source, Account).transfer(target, amount)
                expected[source] -= amount
                expected[target] += amount
                done.append(amount)

    callers = asyncio.gather(*(transfer(random.Random(seed)) for seed in range(6)))
    for fault in ("abort", "close", "expire", "restart", "abort"):
        workers.append(await on.worker(Account))
        done.clear()
        await until(lambda: len(done) >= 40 or callers.done())
        if fault == "restart":
            await asyncio.to_thread(on.server.restart)
        elif fault == "expire":
            await asyncio.to_thread(on.server.expire, workers[0]._client)
        else:
            if fault == "abort":
                workers[0].abort()
            await workers.pop(0).close()
    is_over = True
    await callers
    assert await balances(on, *expected) == list(expected.values())
