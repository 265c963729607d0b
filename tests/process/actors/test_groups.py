"""Actors on two groups of one real node each, when a group restarts or is out of reach."""

import asyncio
from contextlib import ExitStack

import pytest

import quorate
from process.actors.stage import staged, until
from simulation.actors.test_groups import Account, balances, keys_by_group
from support.configurations import Relayed

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    """In place of the shared node."""
    with ExitStack() as stack:
        yield {"relayed": Relayed(tmp_path_factory.mktemp("groups"), stack, groups=2)}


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
