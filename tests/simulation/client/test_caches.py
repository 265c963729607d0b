"""Caches among outages, cancellations, moves and missing rights."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.client.core.recipes.cache_lock import lock_of
from support.virtual_time import in_virtual_time, until


async def from_memory(cache):
    """Wait until a read needs no time, and return it."""

    async def read():
        await cache.get()
        with suppress(quorate.TimedOut):
            return [await cache.get(timeout_ms=0) for _ in range(100)]

    return (await until(read))[0]


async def race(writing, caches, between=None):
    """Two tasks read each cache while numbers are written; none sees an outdated one."""
    written, last = 0, 24

    async def read(cache):
        while written < last:
            least = written
            assert int((await cache.get()).data) >= least
            await asyncio.sleep(0.002)

    async def write():
        nonlocal written
        for number in range(1, last + 1):
            if between:
                await between(number)
            await writing.set(b"%d" % number)
            written = number
            assert {int((await cache.get()).data) for cache in caches} == {number}

    await writing.set(b"0")
    await asyncio.gather(write(), *map(read, caches * 2))


@in_virtual_time()
async def test_ch_7_a_znode_and_its_absence_are_served_from_memory(cluster):
    """Even without a node, but only for the lease."""
    async with cluster.connect(session_timeout_ms=3_000, hangup_timeout_ms=0) as ann:
        here, missing = ann.cache("/a"), ann.cache("/b")
        await here.set(b"1")
        assert ((await from_memory(here)).data, await from_memory(missing)) == (b"1", None)
        cluster.stop()
        await asyncio.sleep(1)
        assert ((await here.get()).data, await missing.get()) == (b"1", None)
        await asyncio.sleep(2)
        with pytest.raises(quorate.Unreachable):
            await here.get(timeout_ms=50)
        with pytest.raises(quorate.Unreachable, match="/a was not written"):
            await here.set(b"2", timeout_ms=50)


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_caches_follow_their_znode_between_groups(cluster, ann):
    """The znode's parent is a spread path in the end."""

    async def move(number):
        if number % 4 == 0:
            await ann.move("/a", group=1 + number // 4 % 2)

    async with cluster.connect(cluster.hosts(2)) as bob:
        await race(ann.cache("/a/b"), [ann.cache("/a/b"), bob.cache("/a/b")], move)
        await ann.spread("/a")
        for path in ["/a", *(f"/a/{number}" for number in range(8))]:
            async with bob.cache(path) as cache:
                await (cache.get() if path == "/a" else from_memory(cache))
                await ann.cache(path).set(b"new")
                assert (await cache.get()).data == b"new"


@in_virtual_time()
async def test_a_cancelled_write_leaves_nothing_stale_and_nothing_behind(ann, bob):
    """It is cancelled later each time."""
    async with ann.cache("/cancelled") as cache:
        for number in range(40):
            with suppress(TimeoutError):
                await asyncio.wait_for(cache.set(b"%d" % number), number / 2_000)
            stat, znode = await ann.exists("/cancelled"), await cache.get()
            assert stat == (znode and znode.stat)
        await cache.set(b"last")
        while await bob.lock(lock_of(b"/cancelled")).contenders():
            await asyncio.sleep(0.01)


@in_virtual_time()
async def test_closing_the_client_ends_the_calls_that_wait(cluster):
    """They wait for a node."""
    async with cluster.connect() as ann:
        cluster.stop()
        cache = ann.cache("/a")
        calls = asyncio.gather(cache.get(), cache.set(b""), return_exceptions=True)
        await asyncio.sleep(0.1)
    assert [type(each) for each in await calls] == [quorate.ClientClosed] * 2
    with pytest.raises(quorate.ClientClosed):
        await cache.get()
