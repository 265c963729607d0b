"""Commands that await commands of other actors, in virtual time."""

import asyncio

import pytest

import quorate
from process.behaviour.test_actor_transactions import Account, TooPoor, balances, two_workers
from simulation.actors.stage import staged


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
