"""Watches, and values that are followed."""

from unittest.mock import patch

import pytest

import quorate
from quorate import EventKind
from support.behaviour import behaviour
from support.behaviour_site import WAIT_MS


@behaviour("zookeeper", short="moved-blocking")
async def test_watches_report_everything_in_order(site, ann):
    """A znode's watch and a subtree's, side by side on one path (ZK-7)."""
    await ann.ensure("/w")
    znode, tree = ann.watch("/w"), ann.watch("/w", recursive=True)
    async with znode, tree:
        await site.move(znode, tree)
        await ann.create("/w/a")
        await ann.set("/w/a", b"1")
        await ann.set("/w", b"2")
        await ann.delete("/w/a")
        await ann.delete("/w")
        seen = [await anext(znode) for _ in range(4)]
        below = [await anext(tree) for _ in range(5)]
    assert [(event.kind.value, event.path) for event in below] == [
        ("created", "/w/a"), ("changed", "/w/a"), ("changed", "/w"),
        ("deleted", "/w/a"), ("deleted", "/w"),
    ]  # fmt: skip
    kinds = [event.kind.value for event in seen]
    assert kinds == ["children", "changed", "children", "deleted"]


@behaviour("zookeeper")
async def test_two_kinds_of_watch_on_a_path_report_each_change_once(site, ann):
    """Whether the service keeps both or replaces the first."""
    await ann.ensure("/w")
    async with ann.watch("/w") as flat, ann.watch("/w", recursive=True):
        await site.move(flat)
        await ann.create("/w/a")
        await ann.set("/w", b"end")
        assert [(await anext(flat)).kind.value for _ in range(2)] == ["children", "changed"]


@behaviour("zookeeper")
async def test_closing_a_watch_ends_who_waits_for_it(site, ann):
    """A task in ``async for`` is not left behind when another one closes the watch."""
    await ann.ensure("/other")
    watch = await ann.watch("/nothing-here").open()
    await site.move(watch)
    waiting = site.start(drain_all, watch)
    await site.sleep(0.01)  # it begins to wait
    await watch.close()
    assert await site.result(waiting) == []
    unopened = ann.watch("/nothing-here")
    await unopened.close()
    assert await drain_all(unopened) == []


@behaviour()
async def test_a_holders_watch_on_its_lock_reports_only_what_happens(site, ann):
    """It gets no event of the hold's own watch."""
    await ann.exists("/l")  # connects to the path's group, so that the node grants the lock
    async with ann.lock("/l"), ann.watch("/l") as events:
        await site.move(events)
        await ann.set("/l", b"")
        assert (await anext(events)).kind is EventKind.CHANGED


async def drain_all(watch):
    return [event async for event in watch]


@behaviour("zookeeper")
async def test_follow_never_shows_an_old_value(site, ann, bob):
    """It reports absence, deletion and recreation, and is silent while nothing changes."""
    async with ann.follow("/v") as values:
        assert await anext(values) is None
        written = await bob.update("/v", lambda old: repr(old).encode())
        assert await anext(values) == written == (b"None", written.stat)
        await site.move()
        await bob.create("/v/child")
        with pytest.raises(quorate.TimedOut):
            await values.next(timeout_ms=50)
        await bob.delete("/v", recursive=True)
        await bob.create("/v", b"again")
        await ann.sync()
        assert (await anext(values)).data == b"again"
        await bob.delete("/v")
        assert await anext(values) is None
    assert [value async for value in values] == []


@behaviour("zookeeper")
async def test_follow_never_goes_back_and_reaches_the_last_value(site, ann, bob):
    """While another client writes without a pause, versions only rise."""

    async def write():
        for number in range(40):
            await bob.set("/v", b"%d" % number)
            if number == 20:
                await site.move()

    async with ann.follow("/v") as values:
        await bob.ensure("/v")
        writing, versions = site.start(write), []
        while versions[-1:] != [40]:
            if (value := await anext(values)) is not None or versions:
                versions.append(value.stat.version)
        await site.result(writing)
    assert versions == sorted(set(versions))


@behaviour()
async def test_the_iterator_skips_a_bad_value(site, ann, caplog):
    """It goes on with the next good one, and with the default when the znode is deleted."""
    await ann.create("/iterated", b"1\n", make_parents=True)
    values = ann.follow("/iterated", int, default=0)
    assert await anext(values) == 1
    waiting = site.start(values.next)
    await site.move()
    await ann.set("/iterated", b"many")
    await site.until(lambda: "/iterated: version 1 is invalid" in caplog.text)
    await ann.set("/iterated", b"2")
    assert await site.result(waiting) == 2
    await ann.delete("/iterated")
    assert await anext(values) == 0


@behaviour()
async def test_get_reads_only_after_a_change_and_sees_the_callers_writes(site, ann):
    """Also when many callers share the setting."""
    setting = ann.follow("/got", decode=int, default=0)

    async def add():
        for _ in range(10):
            written = await ann.counter("/got").add()
            assert await setting.get(timeout_ms=WAIT_MS) >= written

    await site.together(*[add] * 4)
    await site.move()
    await ann.set("/got", b"7")
    assert await setting.get(timeout_ms=WAIT_MS) == 7
    await ann.set("/got", b"many")
    assert await setting.get(timeout_ms=WAIT_MS) == 7
    with patch.object(ann, "get", side_effect=AssertionError):
        assert await setting.get() == 7
    await ann.close()
    with pytest.raises(quorate.ClientClosed):
        await setting.get()
