"""``client.snapshot()``."""

import random
import threading
from functools import partial

import pytest

import quorate
from support.behaviour import behaviour
from support.shop import Stock

ACCOUNTS = [f"/bank/{number}" for number in range(12)]


async def fill(client):
    await client.spread("/bank")
    for path in ACCOUNTS:
        await client.create(path, b"100")


def total(znodes):
    return sum(int(znode.data) for znode in znodes.values())


@behaviour("three_groups", short="moved-asyncio")
async def test_every_read_answers_as_it_would_have_at_the_cut(site, ann):
    """Later sets, creates, deletes, ACLs and a new shard change no answer."""
    await fill(ann)

    async def everything(reader):
        reads = (reader.get, reader.children, reader.children_data, reader.descendants)
        reads += (reader.count, reader.get_acl, reader.exists)
        answers = [
            await read(path) for read in reads for path in ("/", "/bank", "/bank/1", "/late")
        ]
        return [*answers, await reader.exists("/bank/new")]

    await ann.create("/late", b"early")
    before = await everything(ann)
    async with ann.snapshot() as then:
        await ann.set("/bank/2", b"0")
        await ann.delete("/bank/1")
        await site.move()
        await ann.create("/bank/new/below", make_parents=True)
        await ann.set_acl("/bank", quorate.READ_ACL)
        await ann.place("/late", group=2)
        await ann.set("/late", b"late")
        assert await everything(then) == before
        with pytest.raises(quorate.NoNode, match="get /bank/new"):
            await then.get("/bank/new")


@behaviour("three_groups")
async def test_an_object_answers_queries_as_of_the_cut_and_takes_no_command(site, ann):
    """Its later commands are not seen."""
    await fill(ann)
    stock = ann.object("/bank/stock", Stock)
    await stock.put("apple", 3)
    async with ann.snapshot() as then:
        await stock.put("apple", 4)
        await site.move()
        assert (await then.object("/bank/stock", Stock).total(), await stock.total()) == (3, 7)
        with pytest.raises(quorate.UsageError, match="runs no command"):
            await then.object("/bank/stock", Stock).put("pear", 1)


@behaviour("three_groups")
async def test_a_snapshot_is_read_only_in_its_block(site, ann):
    """Before and after it, and with bad arguments, the error says what to do."""
    await fill(ann)
    then = ann.snapshot()
    with pytest.raises(quorate.UsageError, match="only inside `async with client"):
        await then.get("/bank")
    await site.move()
    async with then:
        await then.get("/bank")
    with pytest.raises(quorate.UsageError, match="only inside"):
        await then.children_data("/bank")
    with pytest.raises(quorate.UsageError, match="used before"):
        async with then:
            pass
    with pytest.raises(quorate.UsageError, match="max_age_ms"):
        ann.snapshot(max_age_ms=-1)


@behaviour("three_groups")
async def test_sp_7_audits_of_many_tasks_and_clients_keep_the_sum_during_transfers(site, ann, bob):
    """Each also sees the write that its own task has just made."""
    await fill(ann)

    async def transfer(change):
        for path, step in zip(random.sample(ACCOUNTS, 2), (-7, 7), strict=True):
            change.set(path, b"%d" % (int((await change.get(path)).data) + step))

    async def keep_transferring(ann, is_over):
        while not is_over.is_set():
            await ann.transact(transfer)

    async def audit(ann, name):
        seen = []
        for _ in range(2):
            own = await ann.create(f"/own-{name}-", sequential=True)
            async with ann.snapshot() as then:
                assert await then.exists(own)
                znodes = await then.children_data("/bank")
            assert total(znodes) == 100 * len(ACCOUNTS)
            seen.append(sum(znode.version for znode in znodes.values()))
        return seen

    is_over = threading.Event()
    transfers = site.start(keep_transferring, ann, is_over)
    audits = [partial(audit, (bob, ann)[n % 2], n) for n in range(40)]
    *seen, _ = await site.together(*audits, site.move)
    is_over.set()
    await site.result(transfers)
    assert all(first <= second for first, second in seen)
    assert max(map(max, seen)) > 0


@behaviour("three_groups")
async def test_callers_take_snapshots_and_share_one(site, ann):
    """Both at once, on one client."""
    await fill(ann)
    async with ann.snapshot() as shared:

        async def audit():
            async with ann.snapshot() as own:
                return total(await own.children_data("/bank")), total(
                    await shared.children_data("/bank")
                )

        await ann.set("/bank/0", b"101")
        await site.move()
        assert set(await site.together(*[audit] * 16)) == {(1_201, 1_200)}
