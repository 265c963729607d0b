"""Transactions that read, ``if_unchanged``, and the calls for groups, on a single cluster."""

import asyncio

import pytest

import quorate
from support.virtual_time import in_virtual_time


@in_virtual_time()
async def test_update_does_not_overwrite_a_recreated_znode(cluster, ann, bob):
    """Its function is called again with the new data."""
    seen = []
    await ann.create("/a", b"1")
    with cluster.deafen(ann):
        update = asyncio.create_task(ann.update("/a", lambda old: seen.append(old) or old + b"!"))
        await asyncio.sleep(0.01)
        await bob.delete("/a")
        await bob.create("/a", b"new")
    assert ((await update).data, seen) == (b"new!", [b"1", b"new"])


@in_virtual_time()
async def test_a_condition_that_waits_for_the_session_is_refused_where_it_is_unknown(
    cluster, monkeypatch
):
    """The calls behind it go on."""
    monkeypatch.setattr("quorate.tree.requests.LEVEL_WITH_GROUPS", 99)
    async with cluster.connect(wait=False) as client:
        stat = quorate.Stat(*[0] * len(quorate.Stat._fields))
        made = client.set("/", b"", if_unchanged=stat), client.exists("/missing")
        refusal, later = await asyncio.gather(*made, return_exceptions=True)
    assert (type(refusal), later) == (quorate.Unsupported, None)


@in_virtual_time()
async def test_a_condition_keeps_its_place_among_calls_that_wait_for_the_session(cluster, client):
    """Later calls do not overtake it."""
    seen = await client.get(await client.create("/a", b"1"))
    async with cluster.connect(wait=False) as own:
        made = own.set("/a", b"2", if_unchanged=seen), own.get("/a"), own.set("/a", b"3")
        assert (await asyncio.gather(*made))[1].data == b"2"


@in_virtual_time()
async def test_endless_conflicts_end_in_words(cluster, client):
    """Without ``timeout_ms``, the limit is ``request_timeout_ms``."""

    async def function(change):
        await change.get("/a")
        await client.set("/a", b"2")

    await client.create("/a")
    with pytest.raises(quorate.Conflict, match=r"within timeout_ms; run \d+: /a has changed"):
        await asyncio.wait_for(client.transact(function, timeout_ms=1_000), 1.1)
    async with cluster.connect(request_timeout_ms=2_000) as hasty:
        with pytest.raises(quorate.Conflict, match="within request_timeout_ms"):
            await asyncio.wait_for(hasty.transact(function), 2.1)


@in_virtual_time()
async def test_a_single_cluster_is_the_only_group(cluster, client):
    """``spread`` and ``place`` only create the path, so a program for groups runs on it."""
    await client.spread("/shop/accounts")
    await client.place("/shop/orders", group=3)
    assert await client.children("/shop") == ["accounts", "orders"]
    assert await client.group_of("/shop/accounts/ann") == 1
    assert await client.groups() == ({1: cluster.hosts()}, {}, {}, 0, 0)
