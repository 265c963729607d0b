"""Replicated objects."""

import asyncio
import inspect
from functools import partial

import pytest

import quorate
from support.behaviour import behaviour
from support.plain_counter import Counter, Tables, TenCounter
from support.shop import Awkward, SharedStock, SoldOut, Stock


@behaviour(short="plain-blocking")
async def test_or_1_an_unmodified_class_is_served_by_three_processes(site, ann):
    """Its handle has the same methods with the same signatures."""
    one, ten = ann.object("/counters/one", Counter), ann.object("/counters/ten", TenCounter)
    for counter in (one, ten):
        await counter.increment()
        await counter.call(Counter.increment)
        await site.move()
        await counter.decrement()
    assert (await one.getvalue(), await ten.getvalue()) == (1, 19)
    assert inspect.signature(ann.object("/t", Tables).put) == inspect.signature(Tables().put)
    with pytest.raises(AttributeError, match="with a query"):
        _ = one.value
    with pytest.raises(AttributeError, match="only a command"):
        one.value = 5
    with pytest.raises(quorate.CallFailed, match="is a Counter"):
        await ann.object("/counters/one", Stock).put("apple")
    with pytest.raises(quorate.CallFailed, match="add it to --objects"):
        await ann.object("/other", type("Other", (Counter,), {})).increment()


@behaviour(short="secured-asyncio")
async def test_calls_wait_time_out_and_are_cancelled(site, ann):
    """A call that its caller gave up never happens."""
    stock = ann.object("/stock", SharedStock)
    async with ann.watch("/stock") as events:
        await stock.put("apple", 0)
        kinds = [(await events.next(timeout_ms=30_000)).kind for _ in range(2)]
        assert kinds == [quorate.EventKind.CREATED, quorate.EventKind.CHANGED]
    with pytest.raises(SoldOut):
        await stock.take("pear")
    with pytest.raises(quorate.TimedOut):
        await ann.object("/stock", SharedStock, timeout_ms=300).take("apple")
    # Only a task can be cancelled: before the call is sent, in flight, and parked.
    for seconds in (0, 0.001, 0.2) if site.kind == "asyncio" else ():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(stock.take("apple"), seconds)
    takers = []
    await ann.sync()
    for number in range(1, 4):
        takers.append(site.start(stock.take, "apple"))
        if site.kind == "blocking":  # tasks start in order, and threads do not
            await site.queued(ann, "/stock", number)

    async def are_parked():
        return len(await ann.children("/stock")) >= 3

    await site.until(are_parked)
    await site.move()
    await stock.put("apple", 10)
    assert ([await site.result(each) for each in takers], await stock.total()) == ([9, 8, 7], 7)
    awkward = ann.object("/awkward", Awkward)
    due_ms = (await awkward.call(Awkward.draw))[2] + 300
    assert await awkward.call(Awkward.until, due_ms) >= due_ms
    blobs = await site.together(*[partial(awkward.blob, 60_000)] * 30)
    assert blobs == [bytes(60_000)] * 30  # more than the session may keep at once
    assert await ann.children("/stock") == []


@behaviour(short="secured-asyncio")
async def test_or_9_a_caller_without_the_objects_credentials_is_refused(site, ann, bob):
    """Commands need WRITE, and queries READ."""
    await ann.authenticate("digest", "shop:token")
    await ann.object("/guarded", Stock, acl=quorate.CREATOR_ACL).put("apple")
    await site.move()
    stranger = bob.object("/guarded", Stock)
    with pytest.raises(quorate.NoAuth):
        await stranger.total()
    await ann.set_acl("/guarded", [*quorate.CREATOR_ACL, *quorate.READ_ACL])
    with pytest.raises(quorate.NoAuth):
        await stranger.take("apple")
    assert await stranger.total() == 1
