"""Calls, recipes and watches of a client that has not heard of the latest map.

The user enters through group 3, and is deaf while the other client changes the map.
"""

import asyncio
from itertools import pairwise

import pytest

import quorate
from quorate import EventKind
from support.virtual_time import in_virtual_time


@in_virtual_time(groups=3)
async def test_overlapping_writes_happen_once_and_in_order(cluster, other):
    """Each gets the next version, whether it was made with the old map or with the new."""
    async with cluster.connect(cluster.hosts(3)) as user:
        await user.create("/order")
        writes = []
        for group in (2, 3, 1, 2):
            with cluster.deafen(user):
                await other.place("/order", group=group)
            for _ in range(50):
                writes.append(asyncio.create_task(user.set("/order", b"")))
                await asyncio.sleep(0.000_1)  # the new map arrives among these writes
            stats = await asyncio.gather(*writes)
            assert [stat.version for stat in stats] == list(range(1, len(writes) + 1))


@in_virtual_time(groups=3)
async def test_a_lock_is_taken_wherever_its_path_is(cluster, other):
    """A contender with a stale map does not notice the hand-over, and the fences rise."""
    async with cluster.connect(cluster.hosts(3)) as user:
        await user.create("/lock")
        fences = []
        for group in (2, 3, 1, 2):
            with cluster.deafen(user):
                await other.place("/lock", group=group)
            async with user.lock("/lock") as hold:
                fences.append(hold.fence)
                await other.sync()
                assert len(await other.children("/lock")) == 1
        assert all(earlier < later for earlier, later in pairwise(fences))
        with cluster.deafen(user):
            await other.spread("/lock")
        with pytest.raises(quorate.UsageError, match="key="):
            await user.lock("/lock").acquire()


@in_virtual_time(groups=3)
async def test_a_listing_with_a_stale_map_has_all_children(cluster, other):
    """The former owner's share of a spread path is not taken for the whole."""
    async with cluster.connect(cluster.hosts(3)) as user:
        await user.create("/listed")
        with cluster.deafen(user):
            await other.spread("/listed")
            names = [(await other.create(f"/listed/{number}"))[-1] for number in range(9)]
        listed, count, stat = await asyncio.gather(
            user.children("/listed"), user.count("/listed"), user.exists("/listed")
        )
        assert (listed, count, stat.num_children) == (names, 9, 9)


@in_virtual_time(groups=3)
async def test_a_watch_reports_the_changes_after_each_hand_over(cluster, other):
    """It says MISSED when it has followed, and then has each change once."""
    async with cluster.connect(cluster.hosts(3)) as user:
        await user.create("/watched")
        async with user.watch("/watched") as events:
            for group in (2, 3, 1):
                with cluster.deafen(user):
                    await other.place("/watched", group=group)
                assert (await anext(events)).kind is EventKind.MISSED
                await other.set("/watched", b"")
                assert (await anext(events)).kind is EventKind.CHANGED
            with cluster.deafen(user):
                await other.spread("/watched")
            assert [(await anext(events)).kind for _ in range(2)] == [EventKind.MISSED] * 2
            for number in range(9):
                await other.create(f"/watched/{number}")
                assert (await anext(events)).kind is EventKind.CHILDREN
            await other.set("/watched", b"")
            assert (await anext(events)).kind is EventKind.CHANGED
