"""Transactions, functions that read in one, and ``if_unchanged``."""

from contextlib import suppress

import pytest

import quorate
from support.behaviour import behaviour


@behaviour("zookeeper")
async def test_a_transaction_reports_what_it_created(site, ann):
    """The Stat is the one that a read gives."""
    await ann.ensure("/")
    async with ann.transaction() as change:
        made = [change.create("/a", b"abc"), change.create("/b", ephemeral=True)]
        change.set("/", b"dated")
    assert await ann.children_data("/") == {
        "a": (b"abc", made[0].value.stat),
        "b": (b"", made[1].value.stat),
    }
    await site.move()
    assert await ann.get("/a") == (b"abc", made[0].value.stat)


async def recreate(client, path, data=b"1"):
    await client.delete(path, recursive=True)
    return await client.create(path, data)


@behaviour()
async def test_a_recreated_znode_does_not_satisfy_a_condition(site, ann):
    """It has the same version and data, and yet no write with ``if_unchanged`` touches it."""
    await ann.create("/a", b"1", make_parents=True)
    old = await ann.get("/a")
    await site.move()
    new = await recreate(ann, "/a")
    await ann.create("/a/child")
    with pytest.raises(quorate.BadVersion, match=r"^set /a: it was changed") as refused:
        await ann.set("/a", b"2", if_unchanged=old)
    assert refused.value.part is None
    with pytest.raises(quorate.BadVersion, match=r"^delete /a: "):
        await ann.delete("/a", if_unchanged=old.stat, recursive=True)
    assert await ann.children("/a") == ["child"]
    stat = await ann.set("/a", b"2", if_unchanged=new.stat)
    with pytest.raises(quorate.NotEmpty, match=r"^delete /a: "):
        await ann.delete("/a", if_unchanged=stat)
    await ann.delete("/a", if_unchanged=stat, recursive=True)
    with pytest.raises(quorate.NoNode):
        await ann.set("/a", b"3", if_unchanged=stat)
    await ann.delete("/a", if_unchanged=stat, missing_ok=True)


@behaviour()
async def test_a_recursive_delete_spares_the_children_of_a_later_znode(site, ann, monkeypatch):
    """The znode is replaced after the first attempt has found it unchanged."""
    await ann.create("/a", b"1", make_parents=True)
    old, descendants = await ann.get("/a"), ann.descendants
    await ann.create("/a/child")

    async def listed_late(path, **options):
        monkeypatch.undo()
        await recreate(ann, "/a")
        await ann.create("/a/child")
        return await descendants(path, **options)

    await site.move()
    monkeypatch.setattr(ann, "descendants", listed_late)
    with pytest.raises(quorate.BadVersion):
        await ann.delete("/a", if_unchanged=old, recursive=True)
    assert await ann.children("/a") == ["child"]


@pytest.mark.parametrize("name", ["set", "delete", "check"])
@behaviour()
async def test_a_failed_condition_has_the_number_of_its_part(site, ann, name):
    """The guard, the reads and other conditions are not counted."""
    await ann.create("/a", b"1", make_parents=True)
    old, other = await ann.get("/a"), await ann.create("/b")
    await recreate(ann, "/a")
    async with ann.lock("/lock") as hold:
        change = ann.transaction(under=hold)
        await change.get("/b")
        change.set("/b", b"2", if_unchanged=other.stat)
        getattr(change, name)("/a", *[b"2"] * (name == "set"), if_unchanged=old)
        await site.move()
        with pytest.raises(quorate.BadVersion, match=f"^part 1, {name} /a: ") as refused:
            await change.commit()
    assert refused.value.part == 1
    assert (await ann.get("/b")).data == b""


@behaviour()
async def test_update_takes_data_that_fits_only_without_the_condition(site, ann):
    """It fits a plain ``set``, so programs may rely on it."""
    await ann.create("/a", b"1", make_parents=True)
    data = bytes(ann.request_bytes_max - len(site.root.encode()) - 49)
    await site.move()
    assert (await ann.update("/a", lambda _: data)).version == 1


async def caught(read, path):
    with suppress(quorate.NoNode):
        return await read(path)


async def data_of(change):
    return (await change.get("/a")).data


async def is_found(answer):
    return bool(await answer)


RACES = {
    "data": (data_of, lambda c: c.set("/a", b"2"), b"2"),
    "recreated": (data_of, lambda c: recreate(c, "/a", b"2"), b"2"),
    "deleted": (lambda t: t.exists("/a"), lambda c: c.delete("/a"), None),
    "absent": (lambda t: is_found(t.exists("/b")), lambda c: c.create("/b"), True),
    "caught": (lambda t: is_found(caught(t.get, "/b")), lambda c: c.create("/b"), True),
    "unlisted": (lambda t: caught(t.children, "/b"), lambda c: c.create("/b"), []),
    "phantom": (lambda t: t.children("/a"), lambda c: c.create("/a/x"), ["x"]),
}


@pytest.mark.parametrize("race", RACES)
@behaviour()
async def test_a_function_that_only_reads_runs_again_after_a_change(site, ann, race):
    """Within a run the read repeats; in a block the change raises Conflict."""
    await ann.create("/a", b"1", make_parents=True)
    (read, write, expected), runs = RACES[race], []
    block = ann.transaction()
    await read(block)
    block.create("/never")

    async def function(change):
        runs.append(await read(change))
        if len(runs) == 1:
            await site.move()
            await write(ann)
        assert await read(change) == runs[-1]
        return runs[-1]

    assert await ann.transact(function) == expected
    assert len(runs) == 2
    with pytest.raises(quorate.Conflict, match="has changed since"):
        await block.commit()
    assert await ann.exists("/never") is None


@behaviour()
async def test_reads_see_own_writes_as_the_commit_leaves_them(site, ann):
    """Conditions made from such reads hold, too."""
    await ann.create("/a", b"1", make_parents=True)

    async def function(change):
        change.set("/a", b"two")
        made = change.create("/a/x", b"x", ephemeral=True)
        seen = await change.get("/a")
        await site.move()
        change.set("/a", seen.data + b"!", version=seen.version, if_unchanged=seen)
        return (
            made,
            await change.get("/a"),
            await change.children("/a"),
            (await change.get("/a/x")).data,
        )

    made, seen, names, data = await ann.transact(function)
    znode = await ann.get("/a")
    assert (seen.data, names, data) == (znode.data, ["x"], b"x")
    assert seen.stat[4:10] == znode.stat[4:10]
    assert made.value.stat == await ann.exists("/a/x")


@behaviour()
async def test_an_exception_counts_only_if_the_reads_are_true(site, ann):
    """A function that saw a state which never existed runs again; then its exception is raised."""
    await ann.create("/a", b"1", make_parents=True)
    await ann.create("/b", b"1")
    runs = []

    async def function(change):
        a = (await change.get("/a")).data
        if not runs:
            await site.move()
            async with ann.transaction() as both:
                both.set("/a", b"2")
                both.set("/b", b"2")
        change.create("/never")
        runs.append((a, (await change.get("/b")).data))
        raise KeyError(runs[-1])

    with pytest.raises(KeyError, match="b'2', b'2'"):
        await ann.transact(function)
    assert runs == [(b"1", b"2"), (b"2", b"2")]
    assert await ann.exists("/never") is None


@behaviour()
async def test_a_lost_hold_is_no_conflict(site, ann):
    """The next holder's changes do not make the function run again."""
    await ann.create("/a", b"1", make_parents=True)
    hold, runs = await ann.lock("/lock").acquire(), []

    async def function(change):
        runs.append(await change.get("/a"))
        await site.move()
        await ann.delete(hold.path)
        await ann.set("/a", b"next")
        change.set("/a", b"late")

    with pytest.raises(quorate.HoldLostBefore):
        await ann.transact(function, under=hold)
    assert (len(runs), (await ann.get("/a")).data) == (1, b"next")


@behaviour("three_groups", short="moved-blocking")
async def test_transfers_across_groups_keep_the_sum(site, ann, bob):
    """Functions that read run again after a conflict, and an audit sees no half of a transfer."""
    await ann.place("/far", group=2)
    await ann.spread("/wide")
    paths = [await bob.create(path, b"0") for path in ("/far/a", "/near", "/wide/a", "/wide/b")]

    async def pay(change):
        for path, amount in zip(paths, (-3, 1, 1, 1), strict=True):
            change.set(path, b"%d" % (int((await change.get(path)).data) + amount))

    async def audit(change):
        wide = [f"/wide/{name}" for name in await change.children("/wide")]
        amounts = [int((await change.get(path)).data) for path in (*paths[:2], *wide)]
        return sum(amounts)

    calls = [lambda: ann.transact(pay), lambda: bob.transact(pay), lambda: bob.transact(audit)]
    assert (await site.together(site.move, *calls * 3))[1:] == [None, None, 0] * 3
    assert (await ann.transact(lambda change: change.get("/far/a"))).data == b"-18"
