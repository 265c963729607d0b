"""``client.feed()``."""

import pytest

import quorate
from support.behaviour import behaviour
from support.behaviour_site import WAIT_MS
from support.configurations import Moved


async def next_data(feed):
    batch = await feed.next(timeout_ms=WAIT_MS)
    return batch.is_reset, {path: znode and znode.data for path, znode in batch.znodes.items()}


@behaviour(short="secured-blocking")
async def test_a_feed_has_the_subtree_and_then_each_transaction(site, ann, bob):
    """Another client continues from its cursor. Only a move to another group resets it."""
    await ann.create("/routes/a", b"1", make_parents=True)
    async with ann.feed("/routes") as feed:
        assert await next_data(feed) == (True, {"/routes": b"", "/routes/a": b"1"})
        async with bob.transaction() as change:
            change.delete("/routes/a")
            change.create("/routes/b", b"2")
            change.create("/elsewhere")
        assert await next_data(feed) == (False, {"/routes/a": None, "/routes/b": b"2"})
        with pytest.raises(quorate.TimedOut):
            await feed.next(timeout_ms=10)
    await bob.set("/routes/b", b"3")

    again = await site.connect("ann")
    async with again.feed("/routes", after=feed.cursor) as resumed:
        assert await next_data(resumed) == (False, {"/routes/b": b"3"})
        await site.move()
        if isinstance(site.cluster, Moved):
            assert await next_data(resumed) == (True, {"/routes": b"", "/routes/b": b"3"})
        await bob.delete("/routes/b")
        assert await next_data(resumed) == (False, {"/routes/b": None})
