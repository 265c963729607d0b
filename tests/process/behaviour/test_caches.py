"""Caches."""

from contextlib import suppress

import pytest

import quorate
from quorate import CREATOR_ACL, READ_ACL
from support.behaviour import behaviour

PATH = "/app/value"


async def from_memory(site, cache):
    """Wait until a read needs no time, and return it. On ZooKeeper, every read asks."""
    znode = await cache.get()
    if cache._engine.core.is_foreign:
        return znode

    async def read():
        await cache.get()
        with suppress(quorate.TimedOut):
            return [await cache.get(timeout_ms=0) for _ in range(100)]

    return (await site.until(read))[0]


async def race(site, writing, caches):
    """Two callers read each cache while numbers are written; none sees an outdated one."""
    written, is_done = 0, False

    async def read(cache):
        while not is_done:
            least = written
            assert int((await cache.get()).data) >= least
            await site.sleep(0.001)

    await writing.set(b"0")
    readers = [site.start(read, cache) for cache in caches * 2]
    try:
        for number in range(1, 25):
            if number == 12:
                await site.move()
            await writing.set(b"%d" % number)
            written = number
            assert {int((await cache.get()).data) for cache in caches} == {number}
    finally:
        is_done = True
    for reader in readers:
        await site.result(reader)


@behaviour("zookeeper")
async def test_callers_chroots_and_caches_of_one_client_agree(site, ann, bob):
    """A lock beside them stays held."""
    inside = await site.connect(root=site.root + PATH)
    async with ann.lock(PATH + "-lock"):
        own = ann.cache(PATH)
        await race(site, inside.cache("/"), [own, bob.cache(PATH)])
        await race(site, own, [own, ann.cache(PATH), inside.cache("/")])
        assert await ann.children(PATH) == []


@behaviour("zookeeper", short="secured-blocking")
async def test_conditions_errors_and_plain_writes(site, ann, bob):
    """A refused write changes nothing, and a plain one is seen at once."""
    cache = ann.cache(PATH)
    await cache.delete(missing_ok=True)
    with pytest.raises(quorate.NoNode):
        await cache.set(b"", version=0)
    with pytest.raises(quorate.UsageError, match="bytes"):
        await cache.set("text")
    assert (await cache.set(b"1", version=(await cache.set(b"0")).version)).version == 1
    with pytest.raises(quorate.BadVersion):
        await cache.delete(version=0)
    assert (await from_memory(site, cache)).data == b"1"
    await site.move()
    await ann.set(PATH, b"own")
    assert (await cache.get()).data == b"own"
    await bob.delete(PATH)
    assert await cache.get() is None


@behaviour("zookeeper")
async def test_a_closed_or_dropped_cache_lets_go(site, ann, bob):
    """After its own end or its client's, it serves nothing."""
    await ann.ensure("/app")
    async with ann.cache(PATH) as closed:
        await from_memory(site, closed)
        await site.move()
    await ann.cache(PATH).get()
    await bob.create(PATH)
    with pytest.raises(quorate.ClientClosed):
        await closed.get()
    async with ann.cache(PATH) as cache:
        await from_memory(site, cache)
        await ann.close()
        for call in (cache.get, cache.delete):
            with pytest.raises(quorate.ClientClosed):
                await call()


@behaviour("zookeeper")
async def test_a_cache_gives_only_the_rights_of_the_acl(site, ann, bob):
    """READ is enough to keep a copy."""
    await ann.authenticate("digest", "ann:secret")
    await ann.cache(PATH, acl=[*READ_ACL, *CREATOR_ACL]).set(b"1")
    cache = bob.cache(PATH)
    assert (await from_memory(site, cache)).data == b"1"
    await site.move()
    with pytest.raises(quorate.NoAuth):
        await cache.set(b"2")
    await ann.set_acl(PATH, CREATOR_ACL)
    with pytest.raises(quorate.NoAuth):
        await cache.get()
