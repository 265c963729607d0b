"""Shards move between groups while clients use them, and what clients have there follows."""

import asyncio

import pytest

import quorate
from quorate import EventKind
from quorate.objects.classes import register
from quorate.objects.shipped import Queue
from simulation.client.test_outcomes import queued
from support.virtual_time import in_virtual_time, until

ROUTE = (2, 3, 1)
OBJECTS = (register(Queue),)


@in_virtual_time(groups=3)
async def test_a_lock_stays_held_and_its_waiters_keep_their_places(ann, bob):
    """Through three moves the hold guards writes, and afterwards the fences go on rising."""
    granted, waits = [], []

    async def wait(name):
        async with bob.lock("/held/lock") as hold:
            granted.append((name, hold.fence))

    async def write(change):
        change.set("/held/data", b"x")

    async with ann.lock("/held/lock") as hold:
        await ann.create("/held/data")
        for name in ("first", "second"):
            waits.append(asyncio.create_task(wait(name)))
            await queued(ann, "/held/lock", 1 + len(waits))
        queue = await ann.children("/held/lock")
        for group in ROUTE:
            await bob.move("/held", group=group)
            await ann.transact(write, under=hold)
            assert await ann.ephemerals("/held") == [hold.path]
            assert (hold.is_sure, granted, await ann.children("/held/lock")) == (True, [], queue)
    await asyncio.gather(*waits)
    async with ann.lock("/held/lock") as later:
        assert [name for name, _ in granted] == ["first", "second"]
        assert hold.fence < granted[0][1] < granted[1][1] < later.fence


@in_virtual_time(groups=3)
async def test_ephemerals_live_as_long_as_their_client(cluster, ann):
    """A plain one and a member's are claimed in each group, and go when the client closes."""
    async with cluster.connect() as service:
        await service.create("/registry/plain", ephemeral=True, make_parents=True)
        async with service.members("/registry/web").join(b"here"):
            paths = await service.ephemerals("/registry")
            for group in ROUTE[:2]:
                await ann.move("/registry", group=group)
                await service.sync("/registry")
                await asyncio.sleep(0.1)
                assert await service.ephemerals("/registry") == paths
    await ann.sync("/registry")
    assert not await ann.exists("/registry/plain")


@in_virtual_time(groups=3, objects=OBJECTS)
async def test_a_parked_call_takes_effect_once_or_is_withdrawn(ann, bob):
    """One taker gets the one item after the moves; another times out there and takes nothing."""
    taking = asyncio.ensure_future(bob.object("/calls/queue", Queue).take())
    await queued(ann, "/calls/queue", 1)
    leaving = asyncio.ensure_future(bob.object("/calls/queue", Queue, timeout_ms=4_000).take())
    for group in ROUTE[:2]:
        await ann.move("/calls", group=group)
    assert not leaving.done()
    with pytest.raises(quorate.TimedOutBefore):
        await leaving
    queue = ann.object("/calls/queue", Queue)
    await queue.put(b"one")
    await queue.put(b"two")
    assert (await taking).data == b"one"
    assert (await queue.take()).data == b"two"
    await queued(ann, "/calls/queue", 0)


@pytest.mark.long
@in_virtual_time(groups=3, objects=OBJECTS)
async def test_calls_that_are_answered_around_a_move_take_effect_once(ann, bob):
    """Takers wait at an empty queue that keeps moving, and get each item once, without an error."""
    ours, theirs = (each.object("/busy/queue", Queue) for each in (ann, bob))
    items, taken = [], []

    async def take():
        while (item := (await theirs.take()).data) != b"end":
            taken.append(item)

    async def put():
        while not moving.done():
            items.append(b"%d" % len(items))
            await ours.put(items[-1])
            await asyncio.sleep(0.005)
        for _ in range(3):
            await ours.put(b"end")

    async def move():
        for group in ROUTE * 3:
            await bob.move("/busy", group=group)

    await ann.ensure("/busy")
    moving = asyncio.create_task(move())
    await asyncio.gather(moving, put(), take(), take(), take())
    assert sorted(taken) == sorted(items)
    assert len(items) > 9


@in_virtual_time(groups=3)
async def test_watches_and_settings_go_on_after_missed(ann, bob):
    """A watch in the shard and one above it report the next change, in each group."""
    await ann.create("/seen/shard/value", b"0", make_parents=True)
    setting = bob.follow("/seen/shard/value", int)
    async with bob.watch("/seen/shard/value") as inner, bob.watch("/seen", recursive=True) as outer:
        for group in ROUTE:
            await ann.move("/seen/shard", group=group)
            for watch in (inner, outer):
                assert (await watch.next()).kind is EventKind.MISSED
            await ann.set("/seen/shard/value", b"%d" % group)
            for watch in (inner, outer):
                event = await watch.next()
                assert (event.kind, event.path) == (EventKind.CHANGED, "/seen/shard/value")
            assert await setting.get() == group


@in_virtual_time(groups=3)
async def test_pipelined_writes_keep_their_order(client):
    """Each names the version that the one before it makes, while their znode moves."""
    await client.create("/ordered/cell", make_parents=True)
    version = 0
    for group in ROUTE:
        moving, writes = asyncio.create_task(client.move("/ordered", group=group)), []
        while not moving.done():
            writes.append(asyncio.create_task(client.set("/ordered/cell", b"", version=version)))
            version += 1
            await asyncio.sleep(0.002)
        await asyncio.gather(moving, *writes)
    assert (await client.get("/ordered/cell")).version == version


@in_virtual_time(groups=3)
async def test_a_setting_is_current_while_its_new_group_connects(cluster, other):
    """That is no outage, so after ``sync`` it does not give the last known value."""
    for path in map("/flag-{}".format, range(5)):
        await other.create(path, b"1")
        async with cluster.connect() as reader:
            setting = reader.follow(path, decode=int, default=0)
            assert await setting.get() == 1
            with cluster.deafen(reader):
                await other.move(path, group=2)
                await other.set(path, b"2")
            await reader.sync("/")
            assert await setting.get(timeout_ms=60_000) == 2


async def counting(client, paths, work):
    """Raise each counter in pipelined steps until ``work`` is done; return how often, by path."""

    async def raise_one(path):
        step = 0
        while not working.done():
            writes = [client.set(path, b"%d" % (step + n + 1), version=step + n) for n in (0, 1)]
            await asyncio.gather(*writes)
            step += 2
            assert (await client.get(path)).data == b"%d" % step
        return step

    working = asyncio.create_task(work)
    counts = await asyncio.gather(*map(raise_one, paths))
    await working
    return dict(zip(paths, counts, strict=True))


async def fill(client, top, size):
    paths = [f"{top}/{number}" for number in range(size)]
    await client.create(top)
    for at in range(0, size, 500):
        async with client.transaction() as change:
            for path in paths[at : at + 500]:
                change.create(path, b"0")
    return paths


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_sp_9_a_directory_moves_in_the_background_while_clients_write(
    cluster, client, ann, bob
):
    """They see no error, a value near ``request_max`` arrives, and the source forgets it all."""
    paths, large = await fill(client, "/shop", 2_000), bytes(1_040_000)
    await client.create("/shop/0/large", large)
    fence = (await client.get(paths[-1])).stat.czxid
    counts = await counting(ann, paths[::250], bob.move("/shop", group=2))
    await client.sync()
    assert (await client.group_of("/shop"), (await client.get("/shop/0/large")).data) == (2, large)
    znodes = await client.children_data("/shop")
    found = {f"/shop/{name}": int(znode.data) for name, znode in znodes.items()}
    assert found == dict.fromkeys(paths, 0) | counts
    assert min(counts.values()) > 0
    assert (await client.set("/shop", b"")).mzxid > fence
    await until(lambda: len(cluster.tree(1).znodes) < 20)


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_rc_9_a_table_is_split_and_its_ranges_migrate_under_load(client, ann, bob):
    """Every conditional write succeeds once and in order, and every read shows the last one."""

    async def split_and_migrate():
        await bob.spread("/table")
        await bob.move("/table", group=2, ranges=range(64))
        await bob.move("/table", group=1, ranges=range(32, 192))

    paths = await fill(client, "/table", 500)
    counts = await counting(ann, paths[::25], split_and_migrate())
    await client.sync()
    assert {path: (await client.get(path)).stat.version for path in counts} == counts
    assert {await client.group_of(path) for path in counts} == {1, 2}
    assert len(await client.children("/table")) == 500
    assert (await client.exists("/table")).num_children == 500


@in_virtual_time(groups=2, replica={"data_bytes_max": 4 << 20})
async def test_a_full_target_refuses_a_move(cluster, client):
    """The caller learns why, and the target drops what it has staged."""
    await client.place("/there", group=2)
    for number in range(28):
        for top in ("/here", "/there"):
            await client.create(f"{top}/{number}", bytes(100_000), make_parents=True)
    with pytest.raises(quorate.Refused, match="group 2 has no room"):
        await client.move("/here", group=2)
    assert len(await client.children("/here")) == 28
    await until(lambda: len(cluster.tree(2).znodes) < 35)
