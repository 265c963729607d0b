"""Plain and recursive watches of one client on the same path."""

import asyncio

import pytest

import quorate
from support.virtual_time import in_virtual_time

UNREADABLE = [quorate.AclEntry.digest("other", "secret")]


@in_virtual_time()
async def test_a_plain_watch_after_a_recursive_one_misses_no_child(ann, bob):
    """Its first event is no duplicate of what the client derived for the closed watch."""
    await ann.create("/m")
    for name, recursive in (("/m/a", True), ("/m/b", False)):
        async with bob.watch("/m", recursive=recursive) as watch:
            await ann.create(name)
            assert (await watch.next(timeout_ms=1_000)).path == (name if recursive else "/m")
        await asyncio.sleep(1)


async def events_of(watch):
    """The kinds of all events until a quiet second."""
    kinds = []
    with pytest.raises(quorate.TimedOut):
        while True:
            kinds.append((await watch.next(timeout_ms=1_000)).kind.name)
    return kinds


@pytest.mark.parametrize("is_plain_first", [False, True])
@in_virtual_time()
async def test_a_plain_watch_beside_a_recursive_one_hears_of_each_child(ann, bob, is_plain_first):
    """Once, and also of one that it may not read."""
    await ann.create("/m")
    plain, recursive = bob.watch("/m"), bob.watch("/m", recursive=True)
    first, second = (plain, recursive) if is_plain_first else (recursive, plain)
    async with first:
        await ann.create("/m/early")
        assert len(await events_of(first)) == 1
        async with second:
            await ann.create("/m/closed", acl=UNREADABLE)
            await ann.create("/m/open")
            assert await events_of(plain) == ["CHILDREN"] * 2
            assert await events_of(recursive) == ["CREATED"]


@in_virtual_time()
async def test_the_grant_of_a_lock_doubles_no_event_of_its_path(ann, bob):
    """The verdict arrives between the deletion and the event of the parent."""
    async with bob.watch("/l") as plain, bob.watch("/l", recursive=True):
        async with ann.lock("/l"):
            waiting = asyncio.create_task(bob.lock("/l").acquire())
            await events_of(plain)
        assert await events_of(plain) == ["CHILDREN"]
        await waiting


@in_virtual_time(watches_per_connection_max=4)
async def test_a_client_restores_no_more_watches_than_it_had(cluster, client):
    """Or a node's limit would keep it from ever connecting again."""
    kinds = [("/both", True), ("/both", False), ("/deep", True), ("/deep", True)]
    _kept = [await client.watch(path, recursive=recursive).open() for path, recursive in kinds]
    count = len(cluster.tree().watches)
    cluster.disconnect(client)
    await asyncio.sleep(1)
    await client.create("/x", timeout_ms=1_000)
    assert len(cluster.tree().watches) == count


@pytest.mark.parametrize("recursive", [False, True])
@in_virtual_time()
async def test_a_closed_watch_beside_another_kind_is_not_restored(cluster, client, recursive):
    """It may be the one that has passed a node's limit."""
    async with client.watch("/a", recursive=recursive):
        count = len(cluster.tree().watches)
        async with client.watch("/a", recursive=not recursive):
            assert len(cluster.tree().watches) > count
        cluster.disconnect(client)
        await asyncio.sleep(1)
        assert len(cluster.tree().watches) == count
        async with client.watch("/a", recursive=recursive):
            assert len(cluster.tree().watches) == count


def backlog(client):
    """More reads than the client keeps in flight."""
    return asyncio.gather(*[client.exists("/m") for _ in range(3_000)], return_exceptions=True)


@in_virtual_time()
async def test_a_plain_watch_that_opens_behind_expiring_requests_is_whole(cluster, ann):
    """It also hears of a child that it may not read."""
    await ann.create("/m")
    async with (
        cluster.connect(request_timeout_ms=1_000, session_timeout_ms=60_000) as bob,
        bob.watch("/m", recursive=True),
    ):
        with cluster.deafen(bob):
            reads = backlog(bob)
            await asyncio.sleep(0.9)
            opening = asyncio.create_task(bob.watch("/m").open())
            await asyncio.sleep(0.3)
        plain, _ = await asyncio.gather(opening, reads)
        await ann.create("/m/closed", acl=UNREADABLE)
        assert await events_of(plain) == ["CHILDREN"]


@in_virtual_time()
async def test_a_plain_watch_does_not_rely_on_one_that_was_cancelled(cluster, ann, bob):
    """That one was never sent, and the recursive watch omits an unreadable child."""
    await ann.create("/m")
    watches = [bob.watch("/m", recursive=each) for each in (False, True, False)]
    with cluster.deafen(bob):
        reads = backlog(bob)
        first, *others = [asyncio.create_task(watch.open()) for watch in watches]
        await asyncio.sleep(0.01)
        first.cancel()
        await asyncio.sleep(0.01)
    await asyncio.gather(reads, *others)
    await ann.create("/m/closed", acl=UNREADABLE)
    assert await events_of(watches[-1]) == ["CHILDREN"]
