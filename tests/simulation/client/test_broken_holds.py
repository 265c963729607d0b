"""A lock stays closed after somebody has deleted its holder's znode."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.tree import lock_queue
from support.mutants import catches
from support.virtual_time import in_virtual_time, until


async def delete_plainly(client, path):
    await client.delete(path)


async def delete_in_a_transaction(client, path):
    async with client.transaction() as transaction:
        transaction.delete(path)


async def delete_as_a_participant(client, path):
    async with client.transaction() as transaction:
        transaction.set("/far", b"")
        transaction.delete(path)


async def delete_as_the_home(client, path):
    async with client.transaction() as transaction:
        transaction.delete(path)
        transaction.set("/far", b"")


DELETES = delete_plainly, delete_in_a_transaction, delete_as_a_participant, delete_as_the_home


@pytest.mark.parametrize("delete", DELETES)
@pytest.mark.parametrize("is_own", [False, True], ids=["by another", "by its client"])
@in_virtual_time(groups=2)
async def test_the_next_contender_waits_for_the_block_of_a_deleted_hold(ann, bob, delete, is_own):
    """The holder is told at once, and a second delete does not open the lock either."""
    await ann.create("/far")
    await ann.move("/far", group=2)
    deleter, may_end, holds = ann if is_own else bob, asyncio.Event(), []

    async def work():
        with suppress(quorate.HoldLost):
            async with ann.lock("/l") as hold:
                holds.append(hold)
                try:
                    await may_end.wait()
                finally:
                    await may_end.wait()

    block = asyncio.create_task(work())
    (hold,) = await until(lambda: holds)
    waiter = asyncio.create_task(bob.lock("/l").acquire())
    for _ in range(2):
        await delete(deleter, hold.path)
        await asyncio.sleep(1)
        assert (hold.lost, waiter.done()) == ("its znode was deleted", False)
    may_end.set()
    await block
    async with asyncio.timeout(0.1):
        await waiter


@in_virtual_time()
async def test_a_holder_that_deletes_its_znode_has_lost_with_the_reply(client):
    """It needs no further round trip to learn that."""
    hold = await client.lock("/l").acquire()
    await client.delete(hold.path)
    assert hold.lost


@in_virtual_time()
async def test_a_refused_transaction_breaks_no_hold(ann, bob):
    """The znode would stay, so its parent cannot go in the same transaction."""
    async with ann.lock("/l") as hold:
        before = await bob.exists(hold.path)
        with pytest.raises(quorate.NotEmpty):
            async with bob.transaction() as transaction:
                transaction.delete(hold.path)
                transaction.delete("/l")
        assert await bob.exists(hold.path) == before


@in_virtual_time()
async def test_a_holder_that_was_away_finds_its_znode_broken(cluster, ann, bob):
    """It has missed the event, and reads the mark when it is back."""
    hold = await ann.lock("/l").acquire()
    with cluster.cut(ann):
        await bob.delete(hold.path)
        cluster.disconnect(ann)
    await ann.exists("/")
    await asyncio.sleep(0.1)
    assert hold.lost == "its znode was deleted"


@pytest.mark.parametrize("name", ["0123__lock__", "-__WRIT__-0123-d0__lock__", "-q-row-"])
@in_virtual_time()
async def test_other_ephemeral_znodes_are_deleted_at_once(ann, bob, name):
    """Contenders of kazoo and of release 0.3.0 would never leave a broken znode."""
    path = await ann.create(f"/l/{name}", ephemeral=True, sequential=True, make_parents=True)
    await bob.delete(path)
    assert await bob.children("/l") == []


def hides_shared_holders_from_kazoo(patches):
    patches.put(lock_queue, "FOR_KAZOO", "")


@catches(hides_shared_holders_from_kazoo)
@in_virtual_time()
async def test_shared_holders_have_the_ending_that_kazoo_waits_for(ann, bob):
    """They still share, and still exclude an exclusive contender."""
    async with ann.lock("/l", shared=True) as one, bob.lock("/l", shared=True) as other:
        assert one.path[:-10].endswith("__lock__")
        assert other.path[:-10].endswith("__lock__")
        assert await bob.lock("/l").try_acquire() is None


@in_virtual_time(groups=2)
async def test_a_placed_lock_cannot_be_deleted_before_its_holder_has_left(ann, bob):
    """That delete also changes the shard map."""
    await ann.create("/l")
    await ann.move("/l", group=2)
    hold = await ann.lock("/l").acquire()
    await bob.delete(hold.path)
    with pytest.raises(quorate.NotEmpty):
        await bob.delete("/l")
    assert await bob.lock("/l").try_acquire() is None
    await hold.release()
    await bob.delete("/l")
