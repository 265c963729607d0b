"""Watches, settings and recipes when a session is refused, suspended or ended."""

import asyncio
import logging

import pytest

import quorate
from quorate import AuthFailed
from quorate.replication.log_state import LEVEL_MAX
from quorate.service.controls import SetLimits
from support.caches import NO_COPY, served
from support.virtual_time import in_virtual_time, until


@in_virtual_time()
async def test_a_blocked_event_loop_knows_that_its_hold_is_over(cluster):
    """Before any timer has run; the block reports the loss although it never awaited."""
    async with cluster.connect(session_timeout_ms=5_000) as client:
        with pytest.raises(quorate.HoldLostMeanwhile):
            async with client.lock("/blocked") as hold:
                cluster.block(5.1)
                assert (hold.is_sure, client.state) == (False, quorate.State.SUSPENDED)
        async with client.lock("/blocked") as later:
            assert later.fence > hold.fence


@in_virtual_time()
async def test_recipes_go_on_in_the_next_session(cluster, caplog):
    """A leader stands again and a member returns; a party is told. The log shows both."""
    caplog.set_level(logging.INFO, "quorate.client")

    async with cluster.connect(session_timeout_ms=900_000) as client:
        first = client.session.id
        party = asyncio.create_task(client.barrier("/party", parties=2).wait())

        async def work(_):
            if client.session.id == first:
                try:
                    await asyncio.shield(cluster.expire(client))
                    await asyncio.Event().wait()
                finally:
                    raise ExceptionGroup("of a task group", [quorate.HoldLostBefore()])
            return "second term"

        async with client.members("/group").join(b"me"):
            assert await client.election("/again").run(work) == "second term"
            async for members in client.members("/group").changes():
                if members == [b"me"]:
                    break
            with pytest.raises(quorate.SessionExpired):
                await party

    for expected in (
        "connected to",
        "instead of 900000",
        "disconnected",
        "has expired",
        "hold on /again",
    ):
        assert expected in caplog.text


@in_virtual_time()
async def test_get_outlasts_an_outage_and_its_session(cluster, client):
    """Without a known value it raises, because the default might be wrong."""
    await client.create("/kept", b"1")
    known, unknown = client.follow("/kept", int), client.follow("/kept", int, default=0)
    assert await known.get() == 1
    await client.set("/kept", b"2")
    with cluster.pause():
        assert await known.get(timeout_ms=20) == 1
        with pytest.raises(quorate.TimedOut):
            await unknown.get(timeout_ms=20)
    assert (await known.get(), await unknown.get()) == (2, 2)
    await cluster.expire(client)
    async with cluster.connect() as other:
        await other.set("/kept", b"3")
    await asyncio.sleep(1)
    assert await known.get() == 3


@in_virtual_time()
async def test_an_iterator_that_is_dropped_stops_watching(client):
    """Leaving a plain ``async for`` is enough: neither memory nor a watch on the node is left."""

    async def first_event():
        async for event in client.watch("/dropped"):
            return event
        raise AssertionError("the iterator ended")

    await client.ensure("/dropped")
    watching = client._engine.core.watching
    assert not watching
    waiting = asyncio.create_task(first_event())
    await until(lambda: watching)
    while watching:
        await client.set("/dropped", b"")
        await asyncio.sleep(0.01)
    assert (await waiting).path == "/dropped"


@in_virtual_time()
async def test_unknown_credentials_are_refused_at_once(client):
    """A scheme that the service does not know is an error of its own, not a broken connection."""
    with pytest.raises(AuthFailed):
        await client.authenticate("nonsense", "x")
    await client.exists("/")


@in_virtual_time(nodes=3)
async def test_a_writer_waits_for_a_cache_whose_connection_was_reset(cluster, ann, bob):
    """The cache may serve its copy while it cannot reconnect, since its session lives on."""
    await bob.create("/c", b"old")
    cache = ann.cache("/c")
    await cache.get()
    assert served(cache) == b"old"
    with cluster.cut(ann):
        cluster.disconnect(ann)
        write = asyncio.create_task(bob.cache("/c").set(b"new"))
        await asyncio.sleep(2)
        assert (served(cache), write.done()) == (b"old", False)
    await write
    assert served(cache) == NO_COPY


@in_virtual_time(nodes=3)
async def test_resets_cost_no_hold(cluster, ann):
    """The client resumes its session each time."""
    hold = await ann.lock("/l").acquire()
    for _ in range(5):
        await asyncio.sleep(1.33)
        cluster.disconnect(ann)
    await asyncio.sleep(1)
    assert hold.sure_for_ms > 500


@in_virtual_time(nodes=3)
async def test_a_node_that_dies_while_the_loop_is_blocked_costs_no_hold(cluster, ann):
    """Its close is no reset, and starts no timer."""
    hold = await ann.lock("/l").acquire()
    await asyncio.sleep(0.1)
    cluster.stop(cluster.sockets.hosts[cluster.sockets.key_of(ann._entry.endpoint)])
    cluster.block(3)
    assert hold.is_sure
    await ann.create("/after")
    assert hold.sure_for_ms > 500


@in_virtual_time(nodes=3)
async def test_writes_behind_syncs_wait_for_no_tick_far_below_the_cap(cluster, client):
    """A long backlog does not count as near the cap, since each write is checked at its turn."""
    for node in cluster.nodes():
        node.core.control(SetLimits(LEVEL_MAX, 4 << 20))
    await asyncio.sleep(1)
    await client.create("/a")
    pairs = [(client.sync(), client.set("/a", bytes(10_000))) for _ in range(150)]
    async with asyncio.timeout(0.25):
        await asyncio.gather(*[call for pair in pairs for call in pair])
