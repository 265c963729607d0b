"""Transactions between actors while workers and a real node fail."""

import asyncio
import random
from contextlib import suppress

import pytest

from process.actors.stage import staged, until
from process.behaviour.test_actor_transactions import Account, TooPoor, balances

pytestmark = pytest.mark.process


@pytest.mark.usefixtures("short_log")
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
