"""Locks and semaphores."""

import asyncio
import os
import pickle
import socket
from contextlib import suppress
from functools import partial

import pytest

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper", short="moved-blocking")
async def test_ch_2_fences_and_versions_only_grow(site, ann, bob):
    """Holders never overlap, and fences and versions rise, also after a path is recreated."""
    inside, fences = [], []

    async def work(lock):
        async with lock as hold:
            inside.append(hold)
            if len(fences) == 10:
                await site.move()
            await ann.sync()  # time for a second holder to come in
            assert inside == [hold]
            fences.append(inside.pop().fence)
        assert not hold.is_sure

    for _ in range(2):
        locks = [ann.lock("/a/b"), bob.lock("/a/b")] * 10
        await site.together(*(partial(work, lock) for lock in locks))
        await site.queued(ann, "/a/b", 0)
        await ann.delete("/a/b", missing_ok=True)
    assert len(fences) == 40
    assert fences == sorted(set(fences))
    for _ in range(2):
        fences.append((await ann.create("/a/b")).fence)
        for number, client in enumerate((ann, bob, ann), 1):
            assert (await client.set("/a/b", b"same")).version == number
            stat = await client.set_acl("/a/b", quorate.OPEN_ACL)
            assert (stat.czxid, stat.version, stat.aversion) == (fences[-1], number, number)
        await ann.delete("/a/b")
    assert fences == sorted(set(fences))
    for core in ann._engine.router.cores if ann._engine.router else [ann._engine.core]:
        assert len(core.watching) == len(core.participants) == 0


@behaviour("zookeeper")
async def test_ch_3_locks_are_shared_or_exclusive_and_advisory(site, ann, bob):
    """Readers hold together and do not overtake a writer; even they need CREATE permission."""
    async with ann.lock("/l", shared=True), bob.lock("/l", shared=True):
        assert await bob.lock("/l").try_acquire() is None
        writer = site.start(bob.lock("/l").acquire)
        await site.queued(ann, "/l", 3)
        await site.move()
        assert await ann.lock("/l", shared=True).try_acquire() is None
        assert not writer.done()
    assert (await site.result(writer)).is_sure
    for shared in (False, True):
        assert await ann.lock("/l", shared=shared).try_acquire() is None
    await ann.set("/l", b"advisory")
    await ann.create("/closed", acl=quorate.READ_ACL)
    for path in ("/closed", "/closed/below"):
        with pytest.raises(quorate.NoAuth):
            await ann.lock(path, shared=True).acquire()


@behaviour("zookeeper", short="secured-asyncio")
async def test_ch_4_a_late_write_of_the_old_holder_is_refused(site, ann, bob):
    """By the service, for the holder and for a third party, and by comparing fences."""
    old = await ann.lock("/l").acquire()
    async with ann.transaction(under=old) as change:
        change.create("/data", b"ann")
    await site.move()
    with pytest.raises(quorate.NoNode) as refused:
        async with ann.transaction(under=old) as change:
            change.delete("/missing")
    assert (refused.value.part, old.is_sure) == (0, True)
    late = ann.transaction(under=old)
    late.set("/data", b"late", version=7)
    # Tasks send both together, so that the service and not the client refuses it.
    deleting = site.start(ann.delete, old.path)
    if site.kind == "blocking":
        await site.result(deleting)
    with pytest.raises(quorate.HoldLostBefore):
        await site.together(late.commit)
    await site.result(deleting)
    async with bob.lock("/l") as new:
        assert new.fence > old.fence
        with pytest.raises(quorate.NoNode):
            async with bob.transaction() as change:
                change.check(old.path)
        with pytest.raises(quorate.UsageError, match="same client"):
            ann.transaction(under=new)
    with pytest.raises(quorate.HoldLostBefore, match="released"):
        async with bob.transaction(under=new) as change:
            change.set("/data", b"late")
    assert (await bob.get("/data")).data == b"ann"


@behaviour("zookeeper", only="asyncio")
async def test_a_cancelled_wait_leaves_nothing(site, ann, bob):
    """Whenever the cancellation or the timeout comes."""
    async with ann.lock("/l", note=b"ann") as hold:
        for step in range(20):
            waiter = site.start(bob.lock("/l").acquire)
            await site.sleep(step / 2_000)
            waiter.cancel()
            await asyncio.wait([waiter])
        await site.move()
        for timeout_ms in (0, 20.5):
            with pytest.raises(quorate.TimedOutBefore):
                await bob.lock("/l", timeout_ms=timeout_ms).acquire()
        await bob.sync()
        await site.queued(bob, "/l", 1)
        assert await bob.lock("/l").contenders() == [(b"ann", hold.fence)]


@behaviour("zookeeper")
async def test_foreign_and_deleted_znodes_block_nobody(site, ann, bob):
    """Znodes without an owner are ignored, and a deleted waiter queues again."""
    await ann.create("/l/readme", make_parents=True)
    await ann.create("/l/copied__lock__", sequential=True)
    async with ann.semaphore("/l", permits=2), ann.semaphore("/l", permits=2):
        pass
    async with ann.lock("/l"):
        waiter = site.start(bob.lock("/l").acquire)
        await site.queued(ann, "/l", 4)
        await site.move()
        await ann.delete(*await bob.ephemerals())
        await site.queued(ann, "/l", 4)
        assert not waiter.done()
    assert (await site.result(waiter)).is_sure


async def for_ever():
    await asyncio.Event().wait()


@behaviour("zookeeper", only="asyncio")
async def test_what_comes_out_of_a_lost_block(site, ann, bob):
    """The loss is always reported, and hides neither a bug nor a cancellation from outside."""

    async def swallows(_):
        with suppress(asyncio.CancelledError):
            await for_ever()

    async def fails(_):
        try:
            await for_ever()
        finally:
            raise KeyError("bug")

    async def is_cancelled_too(hold):
        hold.on_lost(asyncio.current_task().cancel)
        await for_ever()

    async def nests(_):
        async with ann.lock("/inner"), asyncio.TaskGroup() as group:
            group.create_task(for_ever())

    async def run(body, expected):
        with pytest.raises(expected):
            async with ann.lock("/l") as hold:
                await site.move()
                deleting = asyncio.create_task(bob.delete(hold.path))
                await body(hold)
        await deleting
        assert asyncio.current_task().cancelling() == (expected is asyncio.CancelledError)

    for body, expected in [
        (lambda _: for_ever(), quorate.HoldLostMeanwhile),
        (swallows, quorate.HoldLostMeanwhile),
        (nests, quorate.HoldLostMeanwhile),
        (fails, KeyError),
        (is_cancelled_too, asyncio.CancelledError),
    ]:
        await asyncio.create_task(run(body, expected))
    async with ann.lock("/inner") as hold:
        await hold.release()
    assert not hold.lost


@behaviour("zookeeper")
async def test_closing_ends_holds_and_waits(site, ann, bob):
    """No caller is left waiting, or believing that it holds."""
    hold = await ann.lock("/l").acquire()
    waiter = site.start(ann.lock("/l").acquire)
    await site.queued(bob, "/l", 2)
    await site.move()
    await ann.close()
    assert hold.lost == "the client was closed"
    for late in (waiter, site.start(ann.lock("/l").acquire)):
        with pytest.raises(quorate.ClientClosed):
            await site.result(late)
    await hold.release()


@behaviour("zookeeper", short="secured-blocking")
async def test_a_semaphore_admits_as_many_as_it_has_permits(site, ann, bob):
    """Any holder's release admits the next, and a different number is an error."""
    holds = [await ann.semaphore("/s", permits=3).acquire() for _ in range(3)]
    for leaving in (0, 2, 1):
        assert await bob.semaphore("/s", permits=3).try_acquire() is None
        waiter = site.start(bob.semaphore("/s", permits=3).acquire)
        await site.queued(ann, "/s", 4)
        await site.move()
        await holds.pop(leaving).release()
        holds.append(await site.result(waiter))
    with pytest.raises(quorate.UsageError, match="permits=3, not 4"):
        await bob.semaphore("/s", permits=4).acquire()
    await site.queued(bob, "/s", 3)


@behaviour()
async def test_a_lock_decorates_a_function(site, ann):
    """The function keeps its name, arguments and result, and runs under the lock."""
    lock = ann.lock("/l")

    @lock
    async def bill(amount, *, again=False):
        await site.move()
        return (
            await bill(amount)
            if again
            else (amount, [each.note for each in await lock.contenders()])
        )

    assert bill.__name__ == "bill"
    assert await bill(5) == (5, [f"{socket.gethostname()}:{os.getpid()}".encode()])
    with pytest.raises(quorate.UsageError, match="not reentrant"):
        await bill(5, again=True)
    assert await lock.contenders() == []


@behaviour()
async def test_any_text_names_a_lock(site, ann):
    """All are held at once, so no two share a znode, and none blocks the lock on their parent."""
    keys = ["", ".", "..", "a/b", "a%2Fb", "/", "\0\n", "ü😀", "\udc80", "x" * 9_999, "x" * 9_998]
    keys += ["a__lock__0000000000", "_c_a-lock-0000000000.delay9999"]
    holds = [await ann.lock("/l", key=key).try_acquire() for key in keys]
    await site.move()
    assert all(holds)
    assert await ann.lock("/l").try_acquire()
    assert not any([await ann.lock(f"/l/{quorate.escape(key)}").try_acquire() for key in keys])


@pytest.mark.parametrize("timeout_ms", [0, 300])
@behaviour()
async def test_a_busy_lock_names_its_holders(site, ann, timeout_ms):
    """All holders of a semaphore, and not the caller itself."""
    holds = [await ann.semaphore("/l", 2, note=note).acquire() for note in ("web-3", b"web-4")]
    await site.move()
    with pytest.raises(quorate.LockBusy, match="held by 'web-3', 'web-4'") as caught:
        await ann.semaphore("/l", 2).acquire(timeout_ms=timeout_ms)
    assert not isinstance(caught.value, quorate.Unreachable)
    holders = pickle.loads(pickle.dumps(caught.value)).holders
    assert [each.fence for each in holders] == [hold.fence for hold in holds]


@behaviour()
async def test_work_is_skipped_while_the_lock_is_held(site, ann, bob):
    """As a block and as a decorator."""
    lock = bob.lock("/l")

    @lock.if_free()
    async def report():
        assert await report() is None
        return len(await lock.contenders())

    async with ann.lock("/l").if_free() as hold:
        await site.move()
        assert hold.is_sure
        assert await report() is None
        async with lock.if_free() as none:
            assert none is None
        assert hold.is_sure
    assert await report() == 1
    assert await lock.contenders() == []
