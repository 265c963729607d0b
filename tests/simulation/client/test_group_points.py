"""What Spanner, RAMCloud and Chubby promise (docs/internals/groups-protocol.md)."""

import asyncio
import random

import pytest

import quorate
from quorate.tree.groups.listings import PAGE_BYTES
from support.virtual_time import in_virtual_time

COUNT = 3


async def spread_table(client):
    """Spread /table, and return a missing child of it in each group."""
    await client.spread("/table")
    paths = [f"/table/{number}" for number in range(30)]
    found = {await client.group_of(path): path for path in paths}
    assert len(found) == COUNT
    return list(found.values())


@pytest.mark.long
@in_virtual_time(groups=COUNT)
async def test_sp_3_contending_transactions_all_end_and_lose_no_update(cluster, client):
    """Twelve callers read and write the same znodes, each time in another order."""
    keys, rng = await spread_table(client), random.Random(0)
    for key in keys:
        await client.create(key, b"0")

    async def add_to_all(change):
        order = rng.sample(keys, len(keys))
        values = [int((await change.get(key)).data) for key in order]
        for key, value in zip(order, values, strict=True):
            change.set(key, b"%d" % (value + 1))
        return values

    async def caller():
        async with cluster.connect(cluster.hosts(2)) as own:
            return [await own.transact(add_to_all) for _ in range(5)]

    results = await asyncio.gather(*(caller() for _ in range(12)))
    seen = [values for each in results for values in each]
    assert sorted(seen) == [[value] * COUNT for value in range(60)]


@in_virtual_time(groups=COUNT)
async def test_sp_3_writes_stay_in_the_client_until_the_commit(cluster, client):
    """Another client neither sees them nor waits for them."""
    keys = await spread_table(client)

    async def create_all(change):
        for key in keys:
            change.create(key)
        await other.sync()
        return await change.children("/table"), await other.children("/table")

    async with cluster.connect() as other:
        own, others = await client.transact(create_all)
        assert (len(own), others) == (COUNT, [])
        await other.sync()
        assert await other.children("/table") == own


@in_virtual_time(groups=COUNT)
async def test_sp_12_a_row_and_all_below_it_are_in_one_group(cluster, client):
    """A transaction on them has one zxid, and no other group hears of it."""
    for key in await spread_table(client):
        paths = [key, f"{key}/orders", *(f"{key}/orders/{number}" for number in range(9))]
        home = await client.group_of(key)
        before = cluster.tree(home).state.group.commits
        async with client.transaction() as change:
            created = [change.create(path) for path in paths]
        assert {await client.group_of(path) for path in paths} == {home}
        assert len({each.value.fence for each in created}) == 1
        assert cluster.tree(home).state.group.commits == before


@in_virtual_time(groups=COUNT)
async def test_rc_1_reject_rules_and_a_version_that_survives_a_delete(client):
    """Each key is refused when present, when absent, and when changed."""
    for key in await spread_table(client):
        with pytest.raises(quorate.NoNode):
            await client.set(key, b"0")
        stats = [(await client.create(key, b"0")).stat]
        with pytest.raises(quorate.NodeExists):
            await client.create(key)
        stats.append(await client.set(key, b"1", if_unchanged=stats[0]))
        with pytest.raises(quorate.BadVersion):
            await client.delete(key, if_unchanged=stats[0])
        await client.delete(key, if_unchanged=stats[1])
        assert [await client.counter(key).add(5), await client.counter(key).add(-2)] == [5, 3]
        stats.append((await client.get(key)).stat)
        assert stats[0].mzxid < stats[1].mzxid < stats[2].mzxid


@in_virtual_time(groups=COUNT)
async def test_ch_1_every_call_with_a_former_instance_fails(client):
    """The new znode has the same path, data and version."""
    key, other, _ = await spread_table(client)
    await client.create(key, b"same")
    handle = await client.get(key)
    await client.delete(key)
    await client.create(key, b"same")
    assert (await client.get(key)).version == handle.version

    async def across_groups():
        async with client.transaction() as change:
            change.create(other)
            change.check(key, if_unchanged=handle)

    for call in (
        lambda: client.set(key, b"", if_unchanged=handle),
        lambda: client.delete(key, if_unchanged=handle),
        across_groups,
    ):
        with pytest.raises(quorate.BadVersion):
            await call()
    assert ((await client.get(key)).data, await client.exists(other)) == (b"same", None)


@pytest.mark.long
@in_virtual_time(groups=COUNT)
async def test_rc_10_a_long_listing_has_each_untouched_child_once(ann, bob):
    """Meanwhile other children come and go, and untouched ones and ranges change their group."""
    names = [f"{number:04}".ljust(1_000, "x") for number in range(3 * COUNT * PAGE_BYTES // 1_000)]
    wanderers = [f"wanderer-{number}" for number in range(6)]

    async def churn(client):
        for turn, name in enumerate(2 * wanderers):
            paths = [f"/table/{turn}-{number}" for number in range(50)]
            await asyncio.gather(*map(client.create, paths))
            owner = await client.group_of(f"/table/{name}")
            await client.place(f"/table/{name}", group=owner % COUNT + 1)
            await client.move("/table", group=turn % COUNT + 1, ranges=range(turn, 256, 32))
            await asyncio.gather(*map(client.delete, paths))

    await ann.spread("/table")
    await asyncio.gather(*(ann.create(f"/table/{name}") for name in names + wanderers))
    await bob.sync()
    churning, count = asyncio.create_task(churn(ann)), 0
    while not churning.done():
        listed = await bob.children("/table")
        assert len(listed) == len(set(listed))
        assert set(listed) >= {*names, *wanderers}
        count += 1
        await asyncio.sleep(0.06)  # a listing takes much CPU time, but hardly any virtual time
    await churning
    assert count > len(wanderers)
