"""Locks and elections: exits in other tasks, foreign znodes, and the log."""

import asyncio
import logging

import pytest

from quorate import AclEntry, NoAuth, Permission
from quorate.client.core import requests
from support.virtual_time import in_virtual_time, until


@in_virtual_time()
async def test_a_cancelled_exit_releases_all_blocks_that_end_with_it(client):
    """Exits in other tasks match no block, so the last one ends them all."""
    permits = client.semaphore("/cancelled-exit", permits=2)

    async def enter():
        await permits.__aenter__()

    for _ in range(2):
        await asyncio.create_task(enter())
    await asyncio.create_task(permits.__aexit__(None, None, None))
    last = asyncio.create_task(permits.__aexit__(None, None, None))
    await asyncio.sleep(0)
    assert last.cancel()
    async with permits:
        assert await permits.acquire(timeout_ms=10_000) is not None


@in_virtual_time()
async def test_an_election_whose_work_raises_is_logged(client, caplog):
    """With its traceback, on a logger that Python prints without any configuration."""

    async def work(_term):
        return 1 / 0

    with pytest.raises(ZeroDivisionError):
        await client.election("/failing").run(work)
    (record,) = [each for each in caplog.records if each.levelno >= logging.ERROR]
    assert (record.name, record.exc_info[0]) == ("quorate.work", ZeroDivisionError)
    assert "/failing" in record.getMessage()
    assert not logging.getLogger("quorate.work").handlers + logging.getLogger("quorate").handlers


@in_virtual_time()
async def test_a_stray_child_does_not_change_a_contenders_name(client):
    """Behind a real contender of Curator it takes that label, which kazoo does not know."""
    await client.create("/l/row-lock-", sequential=True, make_parents=True)
    async with client.lock("/l") as hold:
        assert "__lock__" in hold.path


@pytest.mark.long
@in_virtual_time(nodes=3)
async def test_a_jump_of_the_date_shortens_no_lock_delay(cluster, ann, bob):
    """A caller that never waits gets the lock after the delay, on the log's time."""
    hold = await ann.lock("/l", delay_ms=40_000).acquire()
    with cluster.cut(ann):
        await until(lambda: hold.lost)
        while await bob.exists(hold.path):
            await asyncio.sleep(0.1)
        began = asyncio.get_running_loop().time()
        assert await bob.lock("/l").try_acquire() is None
        for host in cluster.groups[1].hosts.values():
            host.clock.jump(3_600_000)
        while not await bob.lock("/l").try_acquire():
            await asyncio.sleep(0.1)
        assert 40 <= asyncio.get_running_loop().time() - began < 40.5


@pytest.mark.parametrize("event", ["none", "reconnection", "move"])
@in_virtual_time(groups=2)
async def test_waiters_take_their_turns_without_a_listing(cluster, ann, bob, event, monkeypatch):
    """They keep their order, and the node keeps nothing of the queue afterwards."""
    fences = []

    async def wait():
        async with bob.lock("/app/l") as hold:
            fences.append(hold.fence)

    first = await ann.lock("/app/l").acquire()
    await bob.place("/app", group=1)
    listings, children = [], requests.children
    monkeypatch.setattr(requests, "children", lambda *at: listings.append(at) or children(*at))
    waiters = asyncio.gather(*(wait() for _ in range(20)))
    await asyncio.sleep(1)
    if event == "move":
        await ann.place("/app", group=2)
    elif event == "reconnection":
        cluster.disconnect(bob)
    await asyncio.sleep(1)
    assert not fences
    await first.release()
    await waiters
    assert (fences, listings) == (sorted(fences), [])
    assert not any(cluster.tree(group).watches.queues for group in (1, 2))


@in_virtual_time()
async def test_a_delay_goes_on_when_the_first_waiter_gives_up(cluster, ann, bob):
    """The next one has timed it too."""
    hold = await ann.lock("/l", delay_ms=10_000).acquire()
    waits = [bob.lock("/l").acquire(timeout_ms=each) for each in (9_000, 12_000)]
    outcomes = asyncio.gather(*waits, return_exceptions=True)
    await asyncio.sleep(0.1)
    await bob.delete(hold.path)
    lost_seconds = cluster.loop.time()
    assert (await outcomes)[1].is_sure
    assert cluster.loop.time() - lost_seconds >= 10


@pytest.mark.parametrize("reconnects", [False, True])
@in_virtual_time()
async def test_a_member_that_has_become_unreadable_is_seen_to_leave(cluster, ann, bob, reconnects):
    """Its own deletion is no event for the follower."""
    member, changes = await ann.members("/m").join("one").open(), bob.members("/m").changes()
    assert await changes.next() == [b"one"]
    if reconnects:
        cluster.disconnect(bob)
        await bob.exists("/m")
    (name,) = await ann.children("/m")
    await ann.set_acl(f"/m/{name}", [AclEntry(Permission.ADMIN, "world", "anyone")])
    await member.close()
    assert await changes.next(timeout_ms=1_000) == []
    await changes.close()
    await until(lambda: not cluster.tree().watches.recursive)


@in_virtual_time()
async def test_a_waiter_that_may_no_longer_read_the_lock_gets_no_grant(ann, bob):
    """It raises when its turn comes."""
    hold = await ann.lock("/l").acquire()
    waiter = asyncio.create_task(bob.lock("/l").acquire())
    await asyncio.sleep(0.1)
    await ann.set_acl("/l", [AclEntry(Permission.DELETE, "world", "anyone")])
    await hold.release()
    with pytest.raises(NoAuth):
        await waiter


@in_virtual_time(groups=2)
async def test_a_timeout_names_the_node_of_the_locks_group(cluster, client):
    """Not the one that the client first connected to."""
    await client.create("/app")
    await client.place("/app", group=2)
    await client.get("/app")
    with cluster.cut(client), pytest.raises(TimeoutError, match=cluster.hosts(2)):
        await client.lock("/app/l").acquire(timeout_ms=100)
