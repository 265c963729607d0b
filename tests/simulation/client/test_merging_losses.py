"""A seal or a settled value says when a replica may have lost updates, and only then."""

import asyncio
import pickle
from dataclasses import make_dataclass

import pytest

import quorate
from process.behaviour.test_merging import PATH, Usage, overwrite
from quorate import merging
from quorate.client.recipes.merging import _replicas_in
from quorate.tree.merging import exchanges
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time, until


async def counting(client, flushed):
    usage = await client.merging(PATH, Usage).open()
    usage.state.total.add(flushed)
    await usage.flush()
    return usage


async def assert_incomplete(client, total, match):
    """Both calls raise with the state, also the second time, unless they accept losses."""
    usage = client.merging(PATH, Usage)
    for call in (usage.settled, usage.seal, usage.seal, usage.settled):
        with pytest.raises(merging.Incomplete, match=match) as raised:
            await call()
        assert raised.value.state == await call(accept_losses=True)
        assert raised.value.state.total.so_far() == total
    return raised.value


@catches("settles-without-absent-replicas")
@in_virtual_time(groups=2)
async def test_a_replica_that_has_not_closed_is_a_loss(cluster, ann, bob):
    """The record moves with the value, and the error passes through a process pool."""
    await counting(bob, 2)
    with cluster.cut(bob):
        await asyncio.sleep(60)
        await ann.move(PATH, group=2)
        error = await assert_incomplete(ann, 2, "1 of its replicas ended")
    assert merging.sealed(error.state)
    assert str(pickle.loads(pickle.dumps(error))) == str(error)


@in_virtual_time()
async def test_a_replica_that_returns_and_delivers_all_is_no_loss(cluster, ann, bob):
    """Nor is one that is open, or a client that reads the settled value."""
    usage = await counting(bob, 2)
    with cluster.cut(bob):
        await cluster.expire(bob)
        usage.state.total.add(3)
    await usage.flush()
    assert (await ann.merging(PATH, Usage).settled()).total.so_far() == 5
    assert (await ann.merging(PATH, Usage).seal()).total.so_far() == 5


@catches("keeps-its-row-after-the-seal")
@in_virtual_time()
async def test_a_reader_that_returns_after_the_seal_is_no_loss(cluster, ann, bob):
    """While it is away, nobody can tell it from a writer."""
    await bob.merging(PATH, Usage).open()
    with cluster.cut(bob):
        await cluster.expire(bob)
        await assert_incomplete(ann, 0, "1 of its replicas")
    await until(lambda: bob.state is quorate.State.CONNECTED)
    await asyncio.sleep(1)
    assert b"replica" not in (await ann.get(PATH)).data
    await ann.merging(PATH, Usage).seal()


@in_virtual_time()
async def test_a_client_that_closes_in_a_short_outage_leaves_no_loss(cluster, ann, bob):
    """It waits for the nodes, although it has flushed everything."""
    await counting(bob, 2)
    with cluster.cut(bob):
        cluster.disconnect(bob)
        await asyncio.sleep(0.1)
        closing = asyncio.create_task(bob.close())
        await asyncio.sleep(1.5)
    await closing
    assert (await ann.merging(PATH, Usage).seal()).total.so_far() == 2


@catches("drops-its-znode-before-its-row")
@in_virtual_time()
async def test_a_replica_that_closes_is_never_taken_for_lost(ann, bob):
    """Settled values are read without a pause while it closes."""
    for delay_ms in range(12):
        usage = await counting(bob, 1)
        closing = asyncio.create_task(usage.close())
        await asyncio.sleep(delay_ms / 20_000)
        while not closing.done():
            has_znode = await ann.children(PATH)
            assert has_znode or b"replica" not in (await ann.get(PATH)).data
            try:
                await ann.merging(PATH, Usage).settled()
            except merging.Incomplete as error:
                pytest.fail(str(error))


@pytest.mark.parametrize("is_late", [False, True])
@in_virtual_time()
async def test_updates_from_before_the_join_are_delivered_or_recorded(cluster, ann, bob, is_late):
    """A seal cannot know of such a replica until it reaches the nodes."""
    with cluster.cut(bob):
        usage = await bob.merging(PATH, Usage).open()
        usage.state.total.add(3)
        if is_late:
            await ann.merging(PATH, Usage).seal()
    if is_late:
        with pytest.raises(merging.Sealed):
            await usage.flush()
        await asyncio.sleep(1)
        await assert_incomplete(ann, 0, "has lost some")
    else:
        await usage.flush()
        assert (await ann.merging(PATH, Usage).seal()).total.so_far() == 3


@catches("forgets-a-replica-without-a-trace")
@in_virtual_time()
async def test_a_forgotten_replica_stays_a_loss(cluster, ann, bob, monkeypatch):
    """One row stands for all of them."""
    monkeypatch.setattr(exchanges, "ABSENT_MAX", 0)
    for _ in range(3):
        await counting(bob, 1)
    with cluster.cut(bob):
        await cluster.expire(bob)
        for _ in range(2):
            await (await counting(ann, 1)).close()
        assert (await ann.get(PATH)).data.count(b"replica") <= 1
        await assert_incomplete(ann, 5, "forgotten")


@catches("leaves-after-a-loss")
@in_virtual_time(frame_bytes_max=16 << 10)
async def test_a_replica_that_has_given_up_an_update_records_that(ann, bob):
    """It closes before its next request, and ``take_unsaved`` does not complete the value."""
    usage = await counting(bob, 1)
    usage.state.visitors.add("x" * 16_380)
    with pytest.raises(quorate.Refused, match="request_max"):
        await usage.close()
    usage.take_unsaved()
    await asyncio.sleep(1)
    await assert_incomplete(ann, 1, "has lost some")


@catches("goes-back-in-silence")
@in_virtual_time()
async def test_a_value_that_has_gone_back_under_a_replica_is_incomplete(cluster, ann, bob):
    """Its earlier data is written back, as a restore does, while the replica has no session."""
    usage = await counting(bob, 1)
    earlier = (await ann.get(PATH)).data
    usage.state.total.add(5)
    await usage.flush()
    with cluster.cut(bob):
        await cluster.expire(bob)
        await ann.set(PATH, earlier)
    await until(lambda: usage.state.total.so_far() == 1)
    await asyncio.sleep(1)
    await assert_incomplete(ann, 1, "deleted, set or restored")


@catches("overwrites-an-open-value")
@in_virtual_time()
async def test_a_value_with_an_open_replica_cannot_be_set_or_deleted(ann, bob):
    """Neither alone nor in a transaction, so no threshold becomes false again."""
    usage = await counting(bob, 2)
    change = ann.transaction()
    change.set(PATH, b"")
    for write in (lambda: ann.set(PATH, b""), change.commit):
        with pytest.raises(quorate.NotEmpty, match="open replicas"):
            await write()
    with pytest.raises(quorate.NotEmpty):
        await ann.delete(PATH)
    await usage.close()
    await ann.set(PATH, b"")


@in_virtual_time()
async def test_an_update_that_meets_an_unnoticed_reset_is_stored(client):
    """The replica sends it although the old value had it."""
    async with client.merging(PATH, Usage, every_ms=1e6) as usage:
        usage.state.visitors.add("ada")
        await usage.flush()
        await overwrite(client, b"")
        usage.state.visitors.add("ada")
        assert "ada" in (await usage.settled(accept_losses=True)).visitors


def with_fields(names, *dropped):
    cls = make_dataclass("Meter", [(name, merging.Count) for name in names.split()])
    return quorate.drops(*dropped)(cls) if dropped else cls


@catches("reads-a-renamed-field-as-empty")
@in_virtual_time()
async def test_a_class_that_loses_and_gains_a_field_is_refused(client):
    """It changes nothing, and cannot read the value either; each edit alone is welcome."""
    await client.merging("/m", with_fields("calls errors")).ready()
    before, renamed = (await client.get("/m")).data, with_fields("requests errors")
    for name in ("open", "settled", "seal", "open"):
        with pytest.raises(quorate.InvalidClass, match=r'requests.*drops\("calls"\)'):
            await getattr(client.merging("/m", renamed), name)()
    assert (await client.get("/m")).data == before
    for names in ("errors", "calls errors bytes"):
        await client.merging("/m", with_fields(names)).open()


@pytest.mark.parametrize("order", [1, -1])
@in_virtual_time()
async def test_a_dropped_field_lets_both_releases_share_a_value(client, order):
    """Either may be the first to use a path."""
    for cls in [with_fields("calls errors"), with_fields("bytes errors", "calls")][::order]:
        async with client.merging("/m", cls) as meter:
            meter.state.errors.add()
    assert (await meter.seal()).errors.so_far() == 2


@catches(rewritten(_replicas_in, "rows.CHECKED not in stored", "False"), error=quorate.QuorateError)
@in_virtual_time(replica={"level_offered": 3})
async def test_a_seal_from_an_earlier_level_stays_final(cluster, ann, bob):
    """Its rows prove no loss, since a replica could not leave a sealed value there."""
    await counting(bob, 2)
    with cluster.cut(bob):
        await cluster.expire(bob)
        sealed = await ann.merging(PATH, Usage).seal()
        cluster.leader().replica.timekeeper.set_limits(4, 0)
        await until(lambda: cluster.leader().replica.log_state.level == 4)
        assert await ann.merging(PATH, Usage).seal() == sealed
