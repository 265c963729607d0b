"""What a client keeps when it is opened again, and drops when a test gives it another cluster."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from process.behaviour.test_merging import PATH, Usage
from quorate.client.client import Client
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time


async def lose_updates(cluster, client, usage, *, is_entered):
    """Closing raises during an outage, with one delta on its way and 100 more updates."""
    await client.open()
    await (usage.open() if is_entered else usage.ready())
    with cluster.cut(client):
        usage.state.total.add(1)
        await asyncio.sleep(1)
        usage.state.total.add(100)
        with pytest.raises(quorate.QuorateError, match="take_unsaved"):
            await client.close()
    assert client.state is quorate.State.CLOSED


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("was_entered", "is_entered"), [(False, False), (False, True), (True, True)]
)
@in_virtual_time()
async def test_lost_updates_are_reported_until_they_are_taken(cluster, was_entered, is_entered):
    """The value works meanwhile."""
    client = cluster.connect()
    usage = client.merging(PATH, Usage)
    await lose_updates(cluster, client, usage, is_entered=was_entered)
    for _ in range(2):
        async with client:
            with pytest.raises(quorate.QuorateError, match="take_unsaved"):
                await usage.flush()
            await (usage.open() if is_entered else usage.ready())
            usage.state.total.add(1_000)
            with pytest.raises(quorate.QuorateError, match="take_unsaved"):
                await usage.flush()
    async with client:
        assert usage.take_unsaved().total.so_far() in (100, 101)
        assert (await usage.settled(accept_losses=True)).total.so_far() in (2_000, 2_001)


@pytest.mark.parametrize("is_same", [False, True])
@in_virtual_time()
async def test_a_later_block_does_not_hide_lost_updates(cluster, is_same):
    """Neither a block of another handle, nor an earlier block of the same one."""
    client = cluster.connect()
    usage, viewer = client.merging(PATH, Usage), client.merging(PATH, Usage)
    async with client:
        await viewer.ready()
    await lose_updates(cluster, client, usage, is_entered=is_same)
    async with client:
        with suppress(quorate.QuorateError):
            async with usage if is_same else viewer:
                pass
        await (usage.open() if is_same else usage.ready())
        with pytest.raises(quorate.QuorateError, match="take_unsaved"):
            await usage.flush()
        assert usage.take_unsaved().total.so_far() in (100, 101)


@catches(rewritten(Client.close, "raise loss", "pass"))
@in_virtual_time()
async def test_a_shared_replica_begins_again_after_a_close_that_reports_a_loss(cluster):
    """The loss is still reported afterwards."""
    client = cluster.connect()
    usage = client.merging(PATH, Usage)
    await lose_updates(cluster, client, usage, is_entered=False)
    async with client:
        for _ in range(2):
            (await usage.ready()).total.add(1)
            with pytest.raises(quorate.QuorateError, match="take_unsaved"):
                await usage.close()
            await asyncio.sleep(1)


@in_virtual_time()
async def test_a_replica_that_is_closed_and_opened_in_an_outage_keeps_an_earlier_loss(cluster):
    """The closed one cannot leave yet, so it is not over when the next one begins."""
    client = cluster.connect()
    usage = client.merging(PATH, Usage)
    await lose_updates(cluster, client, usage, is_entered=True)
    async with client:
        await usage.open()
        cut = cluster.cut(client)
        with pytest.raises(quorate.QuorateError):
            await usage.close(timeout_ms=500)
        await usage.open()
        cut.end()
        await asyncio.sleep(5)
        with pytest.raises(quorate.QuorateError, match="take_unsaved"):
            await usage.flush()
        assert usage.take_unsaved().total.so_far() == 100


@in_virtual_time()
async def test_a_value_that_was_sealed_after_a_loss_can_be_read(cluster, bob):
    """Its replica is over at once, and still has the state and the loss."""
    client = cluster.connect()
    usage = client.merging(PATH, Usage)
    await lose_updates(cluster, client, usage, is_entered=False)
    await bob.merging(PATH, Usage).seal(accept_losses=True, timeout_ms=60_000)
    async with client:
        state = await usage.ready()
        await asyncio.sleep(1)
        assert usage.state is state
        with pytest.raises(quorate.QuorateError, match="take_unsaved"):
            await usage.flush()


@in_virtual_time()
async def test_identities_are_kept(cluster):
    """Those of ``authenticate`` join the one of ``auth=``."""
    client = cluster.connect(auth=("bob", "secret"))
    async with client:
        await client.authenticate("digest", "ann:secret")
        first = await client.whoami()
    async with client:
        assert await client.whoami() == first
    assert ("digest", "ann") in first


@in_virtual_time()
async def test_the_next_test_inherits_neither(cluster):
    """The fixture makes even a closed client start over."""
    client = cluster.connect()
    usage = client.merging(PATH, Usage)
    async with client:
        await client.authenticate("digest", "ann:secret")
    await lose_updates(cluster, client, usage, is_entered=False)
    client._engine.start_over()
    async with client:
        await usage.flush()
        assert ("digest", "ann") not in await client.whoami()
