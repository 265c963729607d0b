"""Counters."""

from functools import partial

import pytest

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper", short="secured-asyncio")
async def test_a_counter_loses_no_addition(site, ann, bob):
    """Every caller gets a number of its own."""
    assert await ann.counter("/a/n").get() == 0
    adds = [partial(client.counter("/a/n").add, 1) for client in [ann, bob] * 15]
    sums = await site.together(*adds[:15])
    sums += (await site.together(site.move, *adds[15:]))[1:]
    assert sorted(sums) == list(range(1, 31))
    await ann.set("/a/n", b"text")
    with pytest.raises(quorate.UsageError, match="not a counter"):
        await ann.counter("/a/n").add(1)
