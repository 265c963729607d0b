"""Replicas whose enums differ share a merging value, among races, outages and seals."""

import asyncio
import enum
from dataclasses import make_dataclass

import pytest

import quorate
from quorate import merging
from quorate.protocol import merging_rows as rows
from support.virtual_time import in_virtual_time, until


def release(members, lattice=merging.Bag):
    kind = enum.IntEnum("Kind", members)
    return kind, make_dataclass("Sales", [("it", lattice[kind])])


def counts(state):
    return {getattr(key, "name", key): n for key, n in state.it.so_far().items()}


async def add(client, members, name, times=1):
    kind, cls = release(members)
    async with client.merging("/sales", cls) as replica:
        replica.state.it.add(kind[name], times)


@in_virtual_time()
async def test_replicas_that_want_one_code_get_one_each(ann, bob, client):
    """They join at once. The sealed value is then read by a release that never joined."""
    await asyncio.gather(add(ann, "A", "A"), add(bob, "B", "B", 2), add(client, "C A", "C", 3))
    for members in ("B C A", "D C B A"):
        final = await client.merging("/sales", release(members)[1]).seal()
        assert counts(final) == {"A": 1, "B": 2, "C": 3}


@pytest.mark.parametrize("has_joined", [False, True])
@in_virtual_time()
async def test_updates_of_an_outage_follow_the_table_found_later(cluster, ann, bob, has_joined):
    """The replica began in the outage, or another release has made the value anew."""
    kind, cls = release("B A")
    replica = bob.merging("/sales", cls)
    if has_joined:
        (await replica.ready()).it.add(kind.B, 5)
        await replica.flush()
    with cluster.cut(bob):
        await cluster.expire(bob)
        if has_joined:
            await ann.delete("/sales")
        await add(ann, "A B", "A", 5)
        await asyncio.sleep(15)
        (await replica.ready()).it.add(kind.A, 2)
        await asyncio.sleep(1)
    await until(lambda: counts(replica.state) == {"A": 7})
    assert counts(await replica.settled(accept_losses=has_joined)) == {"A": 7}


@in_virtual_time()
async def test_unsaved_updates_keep_their_members(cluster, ann, bob):
    """They were already spelled for the value."""
    await add(ann, "A B", "A")
    kind, cls = release("B A")
    async with bob.merging("/sales", cls) as late:
        with cluster.cut(bob):
            late.state.it.add(kind.A, 3)
            await ann.merging("/sales", cls).seal(accept_losses=True)
        with pytest.raises(merging.Sealed):
            await late.flush()
        assert counts(late.take_unsaved()) == {"A": 3}


@in_virtual_time()
async def test_a_refused_release_changes_nothing(client):
    """It can neither open the value nor read it."""
    async with client.merging("/sales", release("A B", merging.Max)[1]):
        before = (await client.get("/sales")).data
        edited = client.merging("/sales", release("C A B", merging.Max)[1])
        for call in (edited.open, edited.settled):
            with pytest.raises(quorate.InvalidClass, match="C has another rank"):
                await call()
        assert (await client.get("/sales")).data == before


@in_virtual_time()
async def test_an_earlier_value_without_room_for_a_table_goes_on(client):
    """Its keys still count."""
    stored = {b"field it": b"Bag", rows.FULL: b"1", b'set ["%b"]' % (b"x" * 10**6): b"1"}
    await client.create("/sales", rows.HEAD + rows.encode(stored | {b'sum ["it",2]': b"4"}))
    await add(client, "A B", "B")
    final = await client.merging("/sales", release("A B")[1]).seal(accept_losses=True)
    assert counts(final) == {"B": 5}
