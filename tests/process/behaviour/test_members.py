"""Groups of live processes."""

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper", short="secured-blocking")
async def test_ch_10_members_come_and_go_with_their_clients(site, ann, bob):
    """Observers hear of it, a deleted member returns, and a holder sees conflicting requests."""
    changes = ann.members("/web").changes()
    assert await anext(changes) == []
    async with ann.members("/web").join(b"a"), ann.lock("/l"):
        assert await anext(changes) == [b"a"]
        await bob.members("/web").join(b"b").open()
        assert await anext(changes) == [b"a", b"b"]
        await site.move()
        await bob.delete(*await ann.ephemerals("/web"))
        await site.queued(ann, "/web", 2)
        assert await anext(changes) == [b"b", b"a"]
        async with ann.watch("/l") as requests:
            await bob.lock("/l").try_acquire()
            assert (await requests.next()).kind is quorate.EventKind.CHILDREN
        await bob.close()
        assert await anext(changes) == [b"a"]
    assert await anext(changes) == []
