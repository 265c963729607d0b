"""Calls, recipes and watches of a client whose map is overtaken, on real groups."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

import quorate
from quorate import EventKind
from support.groups import Groups
from support.harness import PATIENCE

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    with Groups(tmp_path_factory.mktemp("groups"), count=3) as started:
        started.start()
        yield started


def run(groups, scenario):
    """``admin`` blocks the event loop, so ``user`` has a stale map after each of its calls."""

    async def main(admin):
        async with asyncio.timeout(2 * PATIENCE), quorate.connect(groups[3].servers) as user:
            await scenario(user, admin)

    with quorate.connect_sync(groups[1].servers) as admin:
        asyncio.run(main(admin))


def test_overlapping_writes_happen_once_and_in_order(groups):
    """Each gets the next version, whether it was made with the old map or with the new."""

    async def scenario(user, admin):
        await user.create("/order")
        writes = []
        for group in (2, 3, 1, 2):
            admin.place("/order", group=group)
            for _ in range(50):
                writes.append(asyncio.create_task(user.set("/order", b"")))
                await asyncio.sleep(0)
            stats = await asyncio.gather(*writes)
            assert [stat.version for stat in stats] == list(range(1, len(writes) + 1))

    run(groups, scenario)


def test_a_lock_is_taken_wherever_its_path_is(groups):
    """A contender with a stale map does not notice the hand-over, and the fences rise."""

    async def scenario(user, admin):
        await user.create("/lock")
        fences = []
        for group in (2, 3, 1, 2):
            admin.place("/lock", group=group)
            async with user.lock("/lock") as hold:
                fences.append(hold.fence)
                admin.sync()
                assert len(admin.children("/lock")) == 1
        assert all(earlier < later for earlier, later in pairwise(fences))
        admin.spread("/lock")
        with pytest.raises(quorate.UsageError, match="key="):
            await user.lock("/lock").acquire()

    run(groups, scenario)


def test_a_listing_with_a_stale_map_has_all_children(groups):
    """The former owner's share of a spread path is not taken for the whole."""

    async def scenario(user, admin):
        await user.create("/listed")
        admin.spread("/listed")
        names = [admin.create(f"/listed/{number}")[-1] for number in range(9)]
        listed, count, stat = await asyncio.gather(
            user.children("/listed"), user.count("/listed"), user.exists("/listed")
        )
        assert (listed, count, stat.num_children) == (names, 9, 9)

    run(groups, scenario)


def test_a_watch_reports_the_changes_after_each_hand_over(groups):
    """It says MISSED when it has followed, and then has each change once."""

    async def scenario(user, admin):
        await user.create("/watched")
        async with user.watch("/watched") as events:
            for group in (2, 3, 1):
                admin.place("/watched", group=group)
                assert (await anext(events)).kind is EventKind.MISSED
                admin.set("/watched", b"")
                assert (await anext(events)).kind is EventKind.CHANGED
            admin.spread("/watched")
            assert [(await anext(events)).kind for _ in range(2)] == [EventKind.MISSED] * 2
            for number in range(9):
                admin.create(f"/watched/{number}")
                assert (await anext(events)).kind is EventKind.CHILDREN
            admin.set("/watched", b"")
            assert (await anext(events)).kind is EventKind.CHANGED

    run(groups, scenario)
