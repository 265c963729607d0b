"""Merging values."""

from dataclasses import dataclass

import pytest

import quorate
from quorate import merging
from support.behaviour import behaviour
from support.behaviour_site import WAIT_MS

PATH = "/usage/may"
WAIT = {"timeout_ms": WAIT_MS}


@dataclass
class Usage:
    total: merging.Count
    visitors: merging.Set[str]
    carts: merging.Map[str, merging.Versioned[list[str]]]


@dataclass
class Every(Usage):
    highest: merging.Max[int]
    lowest: merging.Min[int]
    is_over: merging.Flag
    pages: merging.Bag[str]


async def total_at(client, path):
    return (await client.merging(path, Usage).settled()).total.so_far()


async def overwrite(client, data):
    """Remove the znodes of the open replicas, which keep a plain write away, and set the value."""
    change = client.transaction()
    for name in await client.children(PATH):
        change.delete(f"{PATH}/{name}")
    change.set(PATH, data)
    await change.commit()


@behaviour(short="secured-asyncio")
async def test_a_seal_counts_each_update_of_an_open_replica_once(site, ann):
    """The replica keeps its number and its znode, also in another group."""
    async with ann.merging(PATH, Usage, every_ms=5) as usage:
        for _ in range(3):
            usage.state.total.add()
            await site.move()
            usage.state.total.add()
        assert (await ann.merging(PATH, Usage).seal(**WAIT)).total.so_far() == 6


@behaviour()
async def test_replicas_of_two_clients_converge_until_the_seal(site, ann, bob):
    """Each lattice merges the updates of both."""
    async with ann.merging(PATH, Every) as one, bob.merging(PATH, Every) as two:
        for number, state in enumerate((one.state, two.state), 1):
            state.total.add(number)
            state.visitors.add(str(number))
            state.carts[str(number)].write(["tea"])
            state.highest.offer(number)
            state.lowest.offer(number)
            state.pages.add("home")
        two.state.is_over.set()
        await one.flush()
        await site.move()
        await two.flush()
        await one.when(lambda it: it.total.at_least(3) and it.is_over.is_set(), **WAIT)
        final = await one.seal(**WAIT)
        assert await two.seal(**WAIT) == final
    assert [each.so_far() for each in (final.total, final.highest, final.lowest)] == [3, 2, 1]
    assert final.pages.so_far() == {"home": 2}
    assert (sorted(final.visitors), final.carts["2"].siblings()) == (["1", "2"], [["tea"]])


@behaviour()
async def test_a_deleted_value_begins_again(site, ann, caplog):
    """The replica says so, and shows what a new one would."""
    async with ann.merging(PATH, Usage) as usage:
        usage.state.total.add(7)
        usage.state.visitors.add("ada")
        await usage.flush()
        await site.move()
        await ann.delete(PATH, recursive=True)
        await site.until(lambda: "has gone back" in caplog.text)
        usage.state.total.add()
        with pytest.raises(merging.Incomplete, match="deleted") as raised:
            await usage.settled()
        assert raised.value.state == usage.state
        assert (usage.state.total.so_far(), len(usage.state.visitors)) == (1, 0)


@behaviour()
async def test_a_flush_after_a_reset_has_stored_its_updates(site, ann, caplog):
    """Also one that the old value had."""
    async with ann.merging(PATH, Usage) as usage:
        usage.state.visitors.add("ada")
        await usage.flush()
        await site.move()
        await overwrite(ann, b"")
        await site.until(lambda: "has gone back" in caplog.text)
        usage.state.visitors.add("ada")
        usage.state.total.add(5)
        saved = await usage.settled(accept_losses=True)
        assert (saved.total.so_far(), list(saved.visitors)) == (5, ["ada"])


@behaviour()
async def test_rows_out_of_order_are_refused_until_they_are_restored(site, ann):
    """The node would not find them."""
    async with ann.merging(PATH, Usage) as usage:
        await site.move()
        good = (await ann.get(PATH)).data
        await overwrite(ann, good + b"field a\tCount\n")
        usage.state.total.add()
        for call in (usage.flush, ann.merging(PATH, Usage).open):
            with pytest.raises(quorate.UsageError, match="was edited"):
                await call()
        await overwrite(ann, good)
    assert await total_at(ann, PATH) == 1


@behaviour()
async def test_what_does_not_fit_the_path_is_refused(site, ann):
    """Other data stays, and a changed lattice is named; a new field is welcome."""

    @dataclass
    class Changed:
        total: merging.Max[int]

    @dataclass
    class Wider(Usage):
        is_over: merging.Flag

    await ann.create(f"{PATH}-text", b"precious", make_parents=True)
    with pytest.raises(quorate.UsageError, match="no merging value"):
        await ann.merging(f"{PATH}-text", Usage).open()
    assert (await ann.get(f"{PATH}-text")).data == b"precious"
    async with ann.merging(PATH, Usage) as old, ann.merging(PATH, Wider) as new:
        with pytest.raises(quorate.InvalidClass, match=r"Changed\.total is a Max"):
            await ann.merging(PATH, Changed).open()
        await site.move()
        new.state.is_over.set()
        new.state.total.add()
        await old.when(lambda u: u.total.at_least(1), **WAIT)


@behaviour()
async def test_refused_updates_wait_for_the_permission(site, ann):
    """Without WRITE nothing is added or sealed, and nothing is lost."""
    no_write = quorate.Permission.ALL & ~quorate.Permission.WRITE
    async with ann.merging(PATH, Usage) as usage:
        await ann.set_acl(PATH, [quorate.AclEntry(no_write, "world", "anyone")])
        usage.state.total.add()
        for call in (usage.flush, usage.seal, ann.merging(PATH, Usage).open):
            with pytest.raises(quorate.NoAuth):
                await call()
        await site.move()
        assert await total_at(ann, PATH) == 0
        await ann.set_acl(PATH, quorate.OPEN_ACL)
    assert await total_at(ann, PATH) == 1
