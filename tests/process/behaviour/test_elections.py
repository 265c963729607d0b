"""Elections."""

import threading

import pytest

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper", short="secured-blocking")
async def test_ch_11_a_primary_is_elected_announced_and_replaced(site, ann, bob):
    """Observers learn each leader's address and fence; a deposed leader stands again."""
    terms, resign = [], threading.Event()

    async def work(term):
        terms.append(term)
        # A deposed task is cancelled; a thread must look for itself.
        await site.until(lambda: resign.is_set() or (site.kind == "blocking" and term.lost))
        return term.fence

    leaders = bob.election("/e").leaders()
    assert await anext(leaders) is None
    first = site.start(ann.election("/e", note=b"ann:80").run, work)
    term = await site.until(lambda: terms and terms.pop(0))
    assert await anext(leaders) == quorate.Contender(b"ann:80", term.fence)
    second = site.start(bob.election("/e", note=b"bob:80").run, work)
    await site.queued(ann, "/e", 2)
    await site.move()
    await bob.delete(term.path)
    assert await anext(leaders) == (
        b"bob:80",
        (await site.until(lambda: terms and terms.pop(0))).fence,
    )
    await term.wait_over()  # her node may tell her later than his tells him
    await site.queued(ann, "/e", 2)
    resign.set()
    assert term.fence < await site.result(second) < await site.result(first)


@behaviour("zookeeper")
async def test_work_that_fails_resigns_and_raises(site, ann):
    """Even if the error is the loss of some other hold."""

    async def work(_):
        await site.move()
        raise quorate.HoldLostMeanwhile("another lock")

    with pytest.raises(quorate.HoldLost, match="another lock"):
        await ann.election("/e").run(work)
    if site.kind == "asyncio":
        with pytest.raises(quorate.UsageError, match="async def"):
            await ann.election("/e").run(lambda _: None)
    assert await ann.election("/e").leader() is None
