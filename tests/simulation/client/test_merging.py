"""``client.merging`` among outages, seals and limits of size."""

import asyncio

import pytest

import quorate
from process.behaviour.test_merging import PATH, Usage
from quorate import merging
from support.virtual_time import in_virtual_time


async def total_of(client):
    return (await client.merging(PATH, Usage).settled()).total.so_far()


@in_virtual_time()
async def test_bl_8_updates_skip_the_log(client):
    """Many updates are a few writes, and an idle replica sends nothing."""
    async with client.merging(PATH, Usage, every_ms=60_000) as usage:
        for _ in range(10_000):
            usage.state.total.add()
    assert (await total_of(client), (await client.get(PATH)).version) == (10_000, 3)
    async with client.merging(PATH, Usage, every_ms=1):
        await asyncio.sleep(0.3)
        sent = client._engine.core.traffic.xid
        await asyncio.sleep(0.3)
        assert client._engine.core.traffic.xid == sent


@in_virtual_time()
async def test_the_value_does_not_grow_with_its_replicas(client):
    """Neither counts nor vector clocks keep those that have left."""
    sizes = []
    for _ in range(40):
        async with client.merging(PATH, Usage) as usage:
            usage.state.total.add()
            usage.state.carts["ada"].write(["tea"])
        sizes.append(len((await client.get(PATH)).data))
    assert (sizes[-1], await client.children(PATH)) == (sizes[10], [])


@in_virtual_time()
async def test_bl_9_concurrent_writes_are_siblings_until_one_replaces_them(cluster, client, other):
    """A map of vector clocks converges, after a replica was cut off and its session expired."""
    async with client.merging(PATH, Usage) as one, other.merging(PATH, Usage) as two:
        with cluster.cut(other):
            await cluster.expire(other)
            two.state.carts["ada"].write(["milk"])
            two.state.total.add(5)
            await two.when(lambda u: u.total.at_least(5), timeout_ms=0)
            with pytest.raises(quorate.TimedOutMeanwhile, match="not durable yet"):
                await two.flush(timeout_ms=50)
            one.state.carts["ada"].write(["tea"])
        for each in (one, two):
            await each.when(lambda u: u.carts["ada"].siblings() == [["milk"], ["tea"]])
        one.state.carts["ada"].write(["milk", "tea"])
        await two.when(lambda u: u.carts["ada"].siblings() == [["milk", "tea"]])
    await cluster.restart()
    assert await total_of(client) == 5


@in_virtual_time()
async def test_updates_that_miss_the_seal_are_returned(cluster, client, other):
    """The seal waits for a replica until its session ends."""
    async with other.merging(PATH, Usage) as late:
        late.state.visitors.add("ada")
        await late.flush()
        with cluster.cut(other):
            late.state.total.add(3)
            late.state.visitors.add("ada")
            with pytest.raises(quorate.TimedOutMeanwhile, match="seal"):
                await client.merging(PATH, Usage).seal(timeout_ms=300)
            await cluster.expire(other)
            final = await client.merging(PATH, Usage).seal(accept_losses=True)
            assert final.total.so_far() == 0
        for _ in range(2):
            with pytest.raises(merging.Sealed, match="take_unsaved"):
                await late.flush()
        unsaved = late.take_unsaved()
        assert (unsaved.total.so_far(), len(unsaved.visitors)) == (3, 0)


@in_virtual_time()
async def test_a_full_value_returns_what_did_not_fit_and_goes_on_counting(client):
    """Two replicas fill it before either knows of the other."""
    names = [f"{number:01000}" for number in range(1_200)]
    async with (
        client.merging(PATH, Usage, every_ms=1e6) as one,
        client.merging(PATH, Usage, every_ms=1e6) as two,
    ):
        for replica, part in ((one, names[:600]), (two, names[600:])):
            replica.state.total.add()
            for name in part:
                replica.state.visitors.add(name)
        await one.flush()
        with pytest.raises(merging.Full):
            await two.flush()
        unsaved = two.take_unsaved()
        with pytest.raises(merging.Full):
            two.state.visitors.add("new")
        two.state.total.add()
        with pytest.raises(merging.Incomplete, match="full") as raised:
            await two.settled()
        saved = raised.value.state
    assert sorted([*saved.visitors, *unsaved.visitors]) == names
    assert saved.total.so_far() == 3


@in_virtual_time(frame_bytes_max=16 << 10)
async def test_a_large_value_passes_a_small_request_max(client):
    """An item that cannot is returned. A replica opens with all rows, over several turns."""
    async with client.merging("/u", Usage) as usage:
        usage.state.total.add()
        usage.state.visitors.add("x" * 16_380)
        for number in range(3_000):
            usage.state.visitors.add(str(number))
        with pytest.raises(quorate.Refused, match="request_max"):
            await usage.flush()
        assert len(usage.take_unsaved().visitors) == 1
    async with client.merging("/u", Usage) as usage:
        assert (len(usage.state.visitors), usage.state.total.so_far()) == (3_000, 1)


@in_virtual_time()
async def test_a_seal_in_an_outage_has_its_callers_updates(cluster, other):
    """Its session has expired, so nothing else would hold the seal back."""
    async with other.merging(PATH, Usage) as usage:
        with cluster.cut(other):
            await cluster.expire(other)
            for number in range(3_000):  # more than one delta
                usage.state.visitors.add(f"{number:030}")
            sealing = asyncio.create_task(usage.seal())
            await asyncio.sleep(0.3)
        assert len((await sealing).visitors) == 3_000
