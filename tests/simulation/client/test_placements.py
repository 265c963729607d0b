"""A placement stays as it was asked for, and can be undone."""

import asyncio
from functools import partial

import pytest

import quorate
from quorate.client.core.groups import roster
from quorate.client.core.requests import ProcedureRequest
from quorate.lab.simulation.workloads.groups.namespace import SECRET
from quorate.protocol.groups import SUPERVISOR_SCHEME
from support.virtual_time import in_virtual_time, until

ALL = range(256)
NAMES = [f"n{number}" for number in range(10)]


async def fill(client, path):
    for name in NAMES:
        await client.create(f"{path}/{name}", make_parents=True)


async def shards_of(client):
    groups = await client.groups()
    return groups.placed, groups.spread


async def remove(cluster, group):
    async with cluster.connect() as operator:
        await operator.authenticate(SUPERVISOR_SCHEME, SECRET.decode())
        await operator.groups()
        work = partial(roster.remove_group, number=group)
        await operator._engine.call(ProcedureRequest("groups", work))


@pytest.mark.sampled
@pytest.mark.parametrize("route", [(1,), (2, 1)])
@in_virtual_time(groups=2)
async def test_a_placed_path_stays_until_it_is_moved_to_its_parent(client, route):
    """Also if it was placed in the group that its parent had."""
    for group in route:
        await client.place("/teams/bob", group=group)
    await client.move("/teams", group=2)
    assert await client.group_of("/teams/bob") == 1
    await client.move("/teams", group=1)
    await client.move("/teams/bob", group=1)
    assert await shards_of(client) == ({}, {})


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_a_pin_comes_before_a_spread_that_was_asked_for_earlier(cluster, ann, bob):
    """Both wait for a group that is down, and ``place`` has returned meanwhile."""
    await fill(ann, "/p")
    with cluster.stop(cluster.leader(3)):
        spreading = asyncio.create_task(ann.spread("/p"))
        for name in NAMES[:4]:
            await bob.place(f"/p/{name}", group=1)
    await spreading
    assert {await ann.group_of(f"/p/{name}") for name in NAMES[:4]} == {1}


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_a_reversed_spread_counts_on_as_one_cluster_would(client):
    """The group that gave the first sequence numbers has neither the path nor a range by then."""
    await client.create("/q/item-", sequential=True, make_parents=True)
    for turn in (1, 2):
        await client.spread("/q")
        await fill(client, "/q")
        await asyncio.gather(*(client.delete(f"/q/{name}") for name in NAMES))
        await client.move("/q", group=1 + turn)
        await client.move("/q", group=1 + turn, ranges=ALL)
        assert await client.create("/q/item-", sequential=True) == f"/q/item-{11 * turn:010}"
        assert (await client.exists("/q")).cversion == 1 + 21 * turn


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_a_group_leaves_whatever_the_names_and_its_counts_stay(cluster, client):
    """Names that end in ten digits are no contenders, and the path stays spread."""
    await client.create("/p/4915112345678", ephemeral=True, make_parents=True)
    await client.spread("/p")
    for number in range(10):
        await client.create(f"/p/user-{number:010}", ephemeral=True)
    await remove(cluster, 2)
    assert await shards_of(client) == ({}, {"/p": {1: 256}})
    stat = await client.exists("/p")
    assert (stat.num_children, stat.cversion) == (11, 11)


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_a_recursive_delete_takes_its_shards_along(cluster, client):
    """No group keeps anything of them."""
    await client.place("/a/far", group=2)
    await client.place("/a/near", group=1)
    await client.spread("/a/far")
    await client.place("/a/far/n1/deep", group=3)
    await client.delete("/a", recursive=True, if_unchanged=await client.get("/a"))
    assert await shards_of(client) == ({}, {})
    await until(lambda: all(b"/a" not in cluster.tree(group).znodes for group in cluster.groups))


@in_virtual_time(groups=2)
async def test_a_refused_delete_leaves_the_placement(client):
    """It raises what one cluster would."""
    await client.place("/a/p", group=2)
    old = await client.get("/a/p")
    await client.set("/a/p", b"new")
    for condition in ({"version": 0}, {"if_unchanged": old}):
        with pytest.raises(quorate.BadVersion):
            await client.delete("/a/p", **condition)
    await client.create("/a/p/child")
    with pytest.raises(quorate.NotEmpty):
        await client.delete("/a/p")
    await client.delete("/a/p/child")
    await client.set_acl("/a", quorate.READ_ACL)
    with pytest.raises(quorate.NoAuth):
        await client.delete("/a/p")
    assert await shards_of(client) == ({"/a/p": 2}, {})


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_a_path_that_was_placed_back_is_deleted_like_any_other(cluster, client):
    """That needs no other group, and ``place`` creates it again."""
    await client.place("/p", group=2)
    await client.place("/p", group=1)
    with cluster.stop(cluster.leader(2)):
        async with client.transaction() as change:
            change.delete("/p")
        await client.place("/p", group=1)
        await client.delete("/p")
    await until(lambda: not cluster.tree().state.group.shards.placed)


CHANGES = {
    "move": lambda client: client.move("/p", group=2),
    "ranges": lambda client: client.move("/p", group=2, ranges=range(9)),
    "spread": lambda client: client.spread("/p"),
    "even": lambda client: client.spread("/p", even=True),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", CHANGES)
@in_virtual_time(groups=3)
async def test_a_cancelled_change_stays_cancelled(cluster, ann, bob, kind):
    """Its caller is told, also after a disconnection, and no later start resumes it."""
    await fill(ann, "/p")
    await ann.place("/p", group=1)
    if kind == "even":
        await ann.move("/p", group=2, ranges=ALL)
    before = await shards_of(ann)
    with cluster.pause(cluster.leader(3)):
        waiting = asyncio.create_task(CHANGES[kind](ann))
        await asyncio.sleep(0.3)
        cluster.disconnect(ann)
        cancelling = asyncio.create_task(bob.move("/p", group=1))
        await asyncio.sleep(0.3)
    await cancelling
    with pytest.raises(quorate.Refused, match="cancelled"):
        await waiting
    if kind == "even":
        await ann.spread("/p")
    await asyncio.sleep(2)
    assert await shards_of(ann) == before


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_a_spread_is_undone_while_it_runs(cluster, ann, bob):
    """Its caller has seen nothing of it, and does not ask again."""
    await fill(ann, "/p")
    waiting = asyncio.create_task(ann.spread("/p"))
    group = cluster.tree().state.group
    await until(lambda: group.reshards)
    with cluster.cut(ann):
        await until(lambda: group.shards.spread)
        await bob.move("/p", group=1, ranges=ALL)
    await asyncio.gather(waiting, asyncio.sleep(2), return_exceptions=True)
    assert await shards_of(ann) == ({}, {})


async def start(client):
    for group in (1, 2, 3):
        await client.place(f"/in{group}", group=group)
    await client.spread("/in1")
    await client.spread("/uneven")


@pytest.mark.long
@pytest.mark.parametrize("fault", ["stop", "pause"])
@pytest.mark.parametrize("down", [1, 3])
@in_virtual_time(groups=3)
async def test_a_program_starts_while_a_group_is_down(cluster, client, down, fault):
    """Its paths are as it asks, including those of that group."""
    await start(client)
    await client.move("/uneven", group=3, ranges=range(9))
    before = await client.groups()
    with getattr(cluster, fault)(cluster.leader(down)):
        async with cluster.connect(cluster.hosts(2)) as program, asyncio.timeout(2.5):
            await start(program)
    assert await client.groups() == before


@pytest.mark.long
@in_virtual_time(groups=3)
async def test_programs_that_start_together_do_not_cancel_each_other(cluster, client):
    """Afterwards a path can be placed back and deleted."""

    async def program(number):
        await asyncio.sleep(number / 20)
        async with cluster.connect() as own:
            await start(own)

    await fill(client, "/in1")
    await asyncio.gather(*map(program, range(10)))
    await client.place("/in2", group=1)
    await client.delete("/in2")
    await client.delete("/in3")
    assert (await client.groups()).placed == {"/in1": 1}


@pytest.mark.long
@pytest.mark.parametrize("is_spread", [False, True])
@in_virtual_time(groups=3)
async def test_two_groups_are_removed_at_once(cluster, client, is_spread):
    """Each is the other's emptiest target, so they could hand a path back and forth for ever."""
    await fill(client, "/p")
    for number in range(4):
        await client.place(f"/full-{number}", group=1)
    await (client.spread("/p") if is_spread else client.move("/p", group=2))
    await client.place("/q", group=3)
    async with asyncio.timeout(60):
        await asyncio.gather(remove(cluster, 2), remove(cluster, 3))
    await client.sync()
    assert sorted(await client.children("/p")) == sorted(NAMES)
    assert {await client.group_of(path) for path in ("/q", *(f"/p/{it}" for it in NAMES))} == {1}
