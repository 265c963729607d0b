"""Snapshots, commits and moves between groups that are far apart."""

import asyncio
from itertools import cycle, islice
from unittest.mock import patch

import pytest

import quorate
from quorate.client.core.groups import mover
from quorate.service.controls import SetLimits
from quorate.tree.groups import transfer_in
from quorate.tree.tree import Tree
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

far_apart = pytest.mark.parametrize("apart_ms", [150, 300])


def now():
    return asyncio.get_running_loop().time()


def waited_ms(cluster):
    return cluster.tree().state.commit_wait.total_ms


async def read_both(client, **options):
    async with client.snapshot(**options) as then:
        return [int((await then.get(path)).data or 0) for path in ("/a", "/b")]


async def place_both(client):
    await client.create("/a")
    await client.place("/b", group=2)


@pytest.mark.long
@far_apart
@in_virtual_time(groups=3, nodes=3)
async def test_snapshots_from_all_regions_show_writes_in_their_order(cluster, apart_ms):
    """Each comes within the default timeout, and the groups wait a tenth of the time at most."""
    cluster.sockets.apart_ms, written = apart_ms, 0

    async def take(group):
        async with cluster.connect(cluster.hosts(group)) as reader:
            for _ in range(4):
                before = written
                a, b = await read_both(reader)
                assert before <= b <= a <= b + 1

    async with cluster.connect() as near_a, cluster.connect(cluster.hosts(2)) as near_b:
        await place_both(near_a)
        readers = asyncio.gather(*map(take, [1, 2, 3, 1, 2]))
        while not readers.done():
            await near_a.set("/a", b"%d" % (written + 1))
            await near_b.set("/b", b"%d" % (written + 1))
            written += 1
            await asyncio.sleep(0.05)
        await readers
    assert waited_ms(cluster) < 100 * now()


@in_virtual_time(groups=2, apart_ms=150)
async def test_a_cut_waits_little_longer_than_the_round_trip(cluster, client):
    """A node that loads a snapshot file meanwhile waits as long."""
    await place_both(client)
    await read_both(client, timeout_ms=2_000)
    assert 165 < waited_ms(cluster) < 250
    loaded = Tree()
    loaded.restore(list(cluster.tree().snapshot()))
    assert 165 < loaded.state.commit_wait.take_timer() < 250
    assert loaded.digest() == cluster.tree().digest()


@in_virtual_time(groups=2)
async def test_one_stall_is_not_taken_for_distance(cluster, client):
    """The next cut would stop all groups for as long."""
    await place_both(client)
    await read_both(client)
    await asyncio.sleep(1)
    asyncio.get_running_loop().call_later(0.5, cluster.pause(cluster.leader(2)).end)
    await read_both(client)
    assert waited_ms(cluster) < 100


@pytest.mark.long
@far_apart
@in_virtual_time(groups=3, nodes=3)
async def test_commits_between_regions_are_not_taken_for_abandoned(cluster, apart_ms):
    """Not even a new client's first, which has to open its sessions, nor many in a queue."""
    cluster.sockets.apart_ms = apart_ms

    async def commit(client, number):
        async with client.transaction() as change:
            for path in ("/a", "/b", "/c"):
                change.create(f"{path}/{number}")

    async with cluster.connect() as client:
        await place_both(client)
        await client.place("/c", group=3)
    async with cluster.connect() as client:
        for number in range(5):
            await commit(client, number)
        await asyncio.gather(*(commit(client, number) for number in range(5, 20)))
    assert [cluster.tree(group).state.group.aborts for group in cluster.groups] == [0, 0, 0]


# ---- moves ---------------------------------------------------------------------------------------


async def move_under_writes(cluster, count, each_tenth):
    """Move znodes of 8 kB while they are rewritten; return the error, the pause and the time.

    No write may be lost, nor a hold in either region, with a session of 4 s.
    """
    async with (
        cluster.connect() as writer,
        cluster.connect(session_timeout_ms=4_000) as near,
        cluster.connect(cluster.hosts(2), session_timeout_ms=4_000) as far,
    ):
        paths = [f"/shop/data/{number}" for number in range(count)]
        await writer.ensure("/shop/data")
        await asyncio.gather(*(writer.create(path, bytes(8_000)) for path in paths))
        holds = [await near.lock("/shop/near").acquire(), await far.lock("/shop/far").acquire()]
        move, began = asyncio.create_task(far.move("/shop", group=2)), now()
        turns, pause, written = cycle(paths), 0, 0
        while not move.done():
            since, written = now(), written + each_tenth
            await asyncio.gather(*(writer.set(p, bytes(8_000)) for p in islice(turns, each_tenth)))
            pause = max(pause, now() - since)
            await asyncio.sleep(since + 0.1 - now())
        seconds = now() - began
        await asyncio.sleep(5)
        assert [hold.lost for hold in holds if not hold.is_sure] == []
        stats = await asyncio.gather(*map(writer.exists, paths))
        assert sum(stat.version for stat in stats) == written
        return move.exception(), pause, seconds


@pytest.mark.long
@far_apart
@in_virtual_time(groups=3)
async def test_a_busy_shard_moves_with_one_pause_of_a_few_round_trips(cluster, apart_ms):
    """12 MB under 1.6 MB/s. Most of the pause is the writer's first connection to the target."""
    cluster.sockets.apart_ms = apart_ms
    error, pause, seconds = await move_under_writes(cluster, 1_500, 20)
    assert (error, cluster.tree().state.group.aborts) == (None, 0)
    assert pause < 8 * apart_ms / 1_000
    assert seconds < 50 * apart_ms / 1_000


def seals_without_a_limit(patches):
    patches.put(mover, "TAIL_MS", 60_000)


def decides_with_slices_under_way(patches):
    patches.put(mover.Staging, "flush", lambda *_: ())


@pytest.mark.long
@catches(seals_without_a_limit, decides_with_slices_under_way)
@in_virtual_time(groups=2, apart_ms=150)
async def test_writers_that_outrun_the_link_are_slowed_by_short_pauses(cluster):
    """They write 0.8 MB/s, and the link carries 0.7."""
    cluster.limit_bandwidth(700_000)
    error, pause, _ = await move_under_writes(cluster, 400, 10)
    assert (error, pause < 2.5) == (None, True)


@pytest.mark.long
@in_virtual_time(groups=2, apart_ms=150)
async def test_a_move_that_cannot_gain_on_its_writers_is_given_up(cluster):
    """Its caller is told why, and the target drops its copy."""
    cluster.limit_bandwidth(300_000)
    error, pause, _ = await move_under_writes(cluster, 200, 20)
    assert (type(error), pause < 1) == (quorate.Refused, True)
    assert "written faster than it can be copied" in str(error)
    assert b"/shop" not in cluster.tree(2).znodes


@pytest.mark.long
@in_virtual_time(groups=2, apart_ms=80)
async def test_a_full_target_takes_no_part_of_a_value_for_a_slice(cluster, client):
    """It refuses the large first piece, and would accept the small last one."""
    await place_both(client)
    for number in range(61):
        await client.create(f"/a/{number}", bytes(50_000))
    await client.create("/a/large", b"\0\1" * 512_000)
    cluster.leader(2).call(lambda core: core.control(SetLimits(3, 4_000_000)))
    await asyncio.sleep(1)
    with (
        patch.object(transfer_in, "_import", wraps=transfer_in._import) as parse,
        pytest.raises(quorate.Refused, match="no room"),
    ):
        await client.move("/a", group=2)
    assert {call.args[-1][:4] for call in parse.call_args_list} == {bytes(4)}  # of a small zxid


@pytest.mark.long
@pytest.mark.parametrize("call", ["place", "move", "spread"])
@pytest.mark.parametrize("writes", ["sets", "children", "commits", "commits of children"])
@in_virtual_time(groups=3, apart_ms=150)
async def test_no_stream_of_writes_starves_a_placement(cluster, call, writes):
    """Not even transactions across groups that keep the path itself locked."""
    is_over = False

    async def write(number):
        async with cluster.connect() as writer, writer.lock(f"/b/{number}") as hold:
            for is_new in cycle([True, False]):
                if is_over:
                    return
                async with writer.transaction(
                    under=hold if "commits" in writes else None
                ) as change:
                    if "children" in writes:
                        (change.create if is_new else change.delete)(f"/a/{number}")
                    else:
                        change.set("/a", b"")
                await asyncio.sleep(0 if "commits" in writes else 0.03)

    async with cluster.connect(cluster.hosts(3)) as client:
        await place_both(client)
        writers = asyncio.gather(*map(write, range(3)))
        await asyncio.sleep(3)
        began = now()
        await getattr(client, call)("/a", **{} if call == "spread" else {"group": 3})
        is_over = True
        assert now() - began < 10
        await writers


@in_virtual_time(groups=2, apart_ms=150)
async def test_a_move_waits_for_a_transaction_that_deletes_its_path(cluster, client):
    """The delete may have been committed already."""
    await place_both(client)

    async def delete():
        async with client.lock("/b/lock") as hold, client.transaction(under=hold) as change:
            change.delete("/a")

    deleting = asyncio.create_task(delete())
    await until(lambda: cluster.tree().state.group.is_changing(b"/a"))
    with pytest.raises(quorate.NoNode):
        await client.move("/a", group=2)
    await deleting


@pytest.mark.long
@in_virtual_time(groups=2, nodes=3, apart_ms=300)
async def test_the_first_attempt_to_connect_to_a_far_group_is_given_its_time(cluster, client):
    """A hold that follows a move would not outlast a round of all nodes."""
    await place_both(client)
    async with cluster.connect(session_timeout_ms=4_000) as hasty:
        for _ in range(2):
            await hasty.set("/b", b"", timeout_ms=1_300)
            cluster.disconnect(hasty)
