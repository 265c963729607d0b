"""Barriers."""

from functools import partial

import pytest

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper", short="secured-asyncio")
async def test_a_barrier_opens_for_whole_groups_again_and_again(site, ann, bob):
    """A party that gave up does not count, and no party gets a round ahead."""
    for _ in range(3):
        with pytest.raises(TimeoutError):
            await ann.barrier("/b", parties=3).wait(timeout_ms=50)
        await site.until(lambda: not ann._engine.core.participants)
    arrivals = []

    async def party(client):
        for number in range(5):
            arrivals.append(number)
            async with client.barrier("/b", parties=3):
                assert arrivals.count(number) == 3

    await site.together(*(partial(party, client) for client in (ann, bob, bob)))
    await site.together(*(ann.barrier("/b", parties=3).wait for _ in range(9)))
    await site.queued(ann, "/b", 0)
    first = site.start(ann.barrier("/b", parties=2).wait)
    await site.queued(bob, "/b", 1)
    await site.move()
    with pytest.raises(quorate.UsageError, match="parties=2, not 3"):
        await bob.barrier("/b", parties=3).wait()
    await site.queued(bob, "/b", 1)
    await bob.barrier("/b", parties=2).wait()
    await site.result(first)
