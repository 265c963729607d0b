"""``DidNotHappen`` is never said of a barrier, a join or a timed-out delete that had an effect."""

import asyncio

import pytest

import quorate
from process.behaviour.test_calls import NO_DELETE
from quorate.client.core.session import CLOSE_TIMEOUT_MS
from quorate.client.recipes.subtree import Subtree
from support.virtual_time import in_virtual_time


async def queued(client, path, count):
    """Wait until a path has this many children."""
    while True:
        await client.sync()
        stat = await client.exists(path)
        if (stat.num_children if stat else 0) == count:
            return
        await asyncio.sleep(0.01)


def go_deaf(client):
    """Let its parties miss that they are counted, as if the event were still on its way."""
    for party in client._engine.core.participants:
        party.on_event = lambda *_: None


async def asleep(client, path, **options):
    """Start the first party, and return its task once it waits for an event."""
    task = asyncio.create_task(client.barrier(path, 2).wait(**options))
    while not is_asleep(client):
        await asyncio.sleep(0.01)
    return task


def is_asleep(client):
    core = client._engine.core
    runs = list(core.participants.runs.items())
    return any(party.path and run.answers is None for party, run in runs) and not core.traffic


# ---- barriers ------------------------------------------------------------------------------------


@in_virtual_time()
async def test_a_timeout_at_the_last_arrival_gives_both_parties_the_same_answer(ann, bob):
    """Whichever is first, the withdrawal or the count, decides for both."""

    async def party(client, path, late_ms, timeout_ms):
        await asyncio.sleep(late_ms / 1000)
        try:
            await client.barrier(path, 2).wait(timeout_ms=timeout_ms)
        except quorate.TimedOutBefore:
            return False
        return True

    for late_ms in range(20):
        path = f"/race-{late_ms}"
        first, last = await asyncio.gather(party(ann, path, 0, 20), party(bob, path, late_ms, 0))
        assert first == last
        await queued(ann, path, 0)


@in_virtual_time()
async def test_a_party_that_does_not_wait_passes_only_as_the_last_one(ann, bob):
    """``timeout_ms=0`` opens a barrier at which the others wait."""
    with pytest.raises(quorate.TimedOutBefore):
        await bob.barrier("/now", 2).wait(timeout_ms=0)
    first = await asleep(ann, "/now")
    await bob.barrier("/now", 2, timeout_ms=0).wait()
    await first


@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("how", ["cancel", "close"])
@in_virtual_time()
async def test_a_party_that_is_stopped_passes_exactly_if_it_was_counted(ann, bob, how, is_counted):
    """A cancellation that comes too late strikes at the next await."""
    path, passed = f"/{how}-{is_counted}", []

    async def party(client):
        await client.barrier(path, 2).wait()
        passed.append(True)
        if how == "cancel":
            await asyncio.Event().wait()

    first = asyncio.create_task(party(ann))
    while not is_asleep(ann):
        await asyncio.sleep(0.01)
    go_deaf(ann)
    if is_counted:
        await bob.barrier(path, 2).wait()
    if how == "cancel":
        first.cancel()
    else:
        await ann.close()
    (outcome,) = await asyncio.gather(first, return_exceptions=True)
    closed = type(None) if is_counted else quorate.ClientClosed
    assert type(outcome) is (asyncio.CancelledError if how == "cancel" else closed)
    assert bool(passed) is is_counted
    await queued(bob, path, 0)


@in_virtual_time()
async def test_a_party_that_is_cut_off_is_told_that_the_others_may_pass(cluster, ann, bob):
    """And so they do. A closing client does not wait for the end of the outage either."""
    first = await asleep(ann, "/cut")
    with cluster.cut(ann):
        second = asyncio.create_task(ann.barrier("/elsewhere", 2).wait(timeout_ms=10))
        await bob.barrier("/cut", 2).wait()
        with pytest.raises(quorate.TimedOutMeanwhile, match="the others may pass"):
            await second
        async with asyncio.timeout(2.1 * CLOSE_TIMEOUT_MS / 1000):
            await ann.close()
        with pytest.raises(quorate.ConnectionLost, match="the others may pass"):
            await first


@in_virtual_time()
async def test_a_party_that_may_not_delete_its_znode_is_never_refused(ann, bob):
    """It may be counted after it has given up, and one that has passed gets no ``NoAuth``."""
    await ann.create("/sticky", acl=NO_DELETE)
    with pytest.raises(quorate.OutcomeUnknown, match="the others may pass"):
        await ann.barrier("/sticky", 2).wait(timeout_ms=0)
    await bob.barrier("/sticky", 2).wait()


# ---- other calls of several steps ----------------------------------------------------------------


@in_virtual_time()
async def test_a_join_whose_create_was_sent_may_have_happened(cluster, ann, bob):
    """Others list the member although its call has timed out; it then leaves by itself."""
    async with bob.members("/web").join(b"bob"):
        deafness = cluster.deafen(ann)
        with pytest.raises(quorate.TimedOutMeanwhile, match="others may see"):
            await ann.members("/web").join(b"ann", timeout_ms=10).open()
        await queued(bob, "/web", 2)
        deafness.end()
        await queued(bob, "/web", 1)
    await ann.close()
    with pytest.raises(quorate.ClientClosed):
        await ann.members("/web").join(b"ann").open()


@in_virtual_time()
async def test_a_recursive_delete_that_times_out_halfway_may_have_happened(ann, monkeypatch):
    """Its time is up after the descendants are gone, before the last request is sent."""
    await ann.create("/slow/child", make_parents=True)
    clear = Subtree.clear

    async def use_up_the_time(self, *, force):
        answers = await clear(self, force=force)
        await asyncio.sleep(1)
        return answers

    monkeypatch.setattr(Subtree, "clear", use_up_the_time)
    with pytest.raises(quorate.TimedOutMeanwhile, match="a part of /slow"):
        await ann.delete("/slow", recursive=True, timeout_ms=1_000)
    assert await ann.children("/slow") == []
