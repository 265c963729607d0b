"""A permit or ticket without a lease lasts as its session does, and a held object stays."""

import asyncio
import random
from contextlib import suppress

import pytest

import quorate
from quorate.client import NotEmpty, Refused
from quorate.client.core.recipes import calls as client_calls
from quorate.objects import blocking, context
from quorate.objects.classes import register
from quorate.objects.runner import core as runner
from quorate.objects.shipped import LeaseLost, PriorityLock, Queue, Semaphore
from quorate.service.objects.class_switches import ClassSwitches
from quorate.tree.objects import audits, calls, holders, parked_calls, session_leases
from quorate.tree.state import check_state
from support.heirs import Desk, Door, Garage, Hotel, Pool
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time

CLASSES = (Semaphore, Pool, Garage, PriorityLock, Desk, Queue, blocking.Lock, Door, Hotel)
OBJECTS = tuple(map(register, CLASSES))
semaphores = pytest.mark.parametrize("cls", [Semaphore, Garage])
locks = pytest.mark.parametrize("cls", [PriorityLock, Desk])


def binds_no_lease(patches):
    patches.put(session_leases, "after_command", lambda *_: None)


def keeps_the_leases_of_ended_sessions(patches):
    patches.put(session_leases, "objects_held_by", lambda *_: [])


async def is_waiting(task, seconds=1):
    await asyncio.sleep(seconds)
    return not task.done()


@semaphores
@catches(binds_no_lease, keeps_the_leases_of_ended_sessions)
@in_virtual_time(nodes=3, objects=OBJECTS)
async def test_a_permit_lasts_as_long_as_its_session(cluster, bob, cls):
    """It outlasts time and a restart, and is free once its client has closed; all nodes agree."""
    theirs = bob.object("/s", cls)
    async with cluster.connect() as ann:
        ours = ann.object("/s", cls)
        permit = await (ours.enter("van") if cls is Garage else ours.acquire())
        await asyncio.sleep(32)
        assert await theirs.try_acquire() is None
        for node in cluster.nodes():
            node.core.ask_for_snapshot()
        await asyncio.sleep(0.5)
        await cluster.restart()
        assert await theirs.try_acquire() is None
    assert await theirs.available() == 1
    with pytest.raises(LeaseLost):
        await theirs.renew(permit)
    await asyncio.sleep(1)
    states = [node.core.service.tree.state for node in cluster.nodes()]
    assert len({audits.hash_of(state, b"/s") for state in states}) == 1
    check_state(states[0])


@semaphores
@in_virtual_time(objects=OBJECTS)
async def test_the_end_of_a_session_wakes_the_next_waiter(cluster, ann, bob, client, cls):
    """The permit of a call that has waited belongs to that call's session."""
    await ann.object("/s", cls).acquire()
    second = asyncio.ensure_future(bob.object("/s", cls).acquire())
    assert await is_waiting(second)
    third = asyncio.ensure_future(client.object("/s", cls).acquire())
    await cluster.expire(ann)
    assert (await is_waiting(second), await is_waiting(third)) == (False, True)
    await bob.close()
    assert await third > await second


@locks
@in_virtual_time(objects=OBJECTS)
async def test_a_ticket_ends_with_its_session_wherever_it_stands(cluster, ann, bob, client, cls):
    """The turn of a named lease begins when the session before it ends."""
    ours, theirs, last = (each.object("/p", cls) for each in (ann, bob, client))
    holder, middle = await ours.request(), await theirs.request()
    named, mine = await theirs.request(lease_ms=5_000), await last.request()
    fence = await ours.acquire(holder)
    waiting = asyncio.ensure_future(last.acquire(mine))
    assert await is_waiting(waiting, 32)
    assert await last.queue() == [holder, middle, named, mine]
    await bob.close()
    assert await last.queue() == [holder, named, mine]
    await ann.close()
    assert (await is_waiting(waiting, 4.5), await is_waiting(waiting)) == (True, False)
    assert await waiting > fence


@in_virtual_time(objects=OBJECTS)
async def test_a_lease_belongs_to_whoever_asked_for_it_last(cluster, bob):
    """``renew`` and ``acquire`` take it over, and a named lease belongs to no session."""
    permits, lock = bob.object("/s", Semaphore), bob.object("/p", PriorityLock)
    await permits.resize(4)
    async with cluster.connect() as ann:
        ours = ann.object("/s", Semaphore)
        taken, freed, released = [await ours.acquire() for _ in range(3)]
        named = await ours.acquire(lease_ms=60_000)
        ticket = await ann.object("/p", PriorityLock).request()
        await permits.renew(taken)
        await permits.renew(freed, lease_ms=60_000)
        await permits.release(released)
        await lock.acquire(ticket)
        assert await ann.ephemerals("/") == []
    assert (await permits.available(), await lock.queue()) == (1, [ticket])
    await bob.close()
    async with cluster.connect() as eve:
        assert await eve.object("/p", PriorityLock).queue() == []
        assert await eve.object("/s", Semaphore).available() == 2
        await eve.object("/s", Semaphore).release(named)


@semaphores
@in_virtual_time(groups=2, objects=OBJECTS)
async def test_a_permit_follows_its_object_to_another_group(cluster, bob, cls):
    """An idle holder keeps it there for longer than a session timeout, and until it closes."""
    async with cluster.connect(session_timeout_ms=4_000) as ann:
        await ann.object("/app/s", cls).acquire()
        await bob.move("/app", group=2)
        await asyncio.sleep(10)
        assert await bob.object("/app/s", cls).available() == 0
    assert await bob.object("/app/s", cls).available() == 1


def keeps_the_permit_of_a_cancelled_call(patches):
    patches.put(client_calls, "GRANTING", ())


@semaphores
@pytest.mark.parametrize("has_waited", [False, True])
@catches(keeps_the_permit_of_a_cancelled_call)
@in_virtual_time(objects=OBJECTS)
async def test_a_call_that_is_cancelled_after_its_grant_keeps_no_permit(
    cluster, ann, bob, cls, has_waited
):
    """Nobody knows the number of that permit. Another permit of the same session stays."""
    ours, theirs = ann.object("/s", cls), bob.object("/s", cls)
    await ours.resize(1 if has_waited else 2)
    await ours.acquire()
    if has_waited:
        call = asyncio.ensure_future(ours.acquire())
        assert await is_waiting(call)
    with cluster.deafen(ann):
        if has_waited:
            await theirs.resize(2)
        else:
            call = asyncio.ensure_future(ours.acquire())
        assert (await is_waiting(call, 0.5), await theirs.available()) == (True, 0)
        while call.cancel():  # after a wait, the first one would hand the permit to the caller
            await asyncio.sleep(0.1)
    await asyncio.sleep(1)
    assert (await theirs.available(), len(await bob.children("/s"))) == (1, 1)


@semaphores
@in_virtual_time(objects=OBJECTS)
async def test_the_leases_of_a_session_with_many_objects_end_soon(cluster, bob, cls, monkeypatch):
    """Those beyond the first objects end by a timer, without any further command."""
    monkeypatch.setattr(parked_calls, "ENDS_MAX", 1)
    async with cluster.connect() as ann:
        for path in ("/a", "/b"):
            await ann.object(path, cls).acquire()
    await asyncio.sleep(0.5)
    assert [await bob.object(path, cls).available() for path in ("/a", "/b")] == [1, 1]


@in_virtual_time(objects=OBJECTS)
async def test_permits_take_no_place_of_a_waiting_call(client, monkeypatch):
    """A semaphore may have as many permits as an object may have waiting calls."""
    monkeypatch.setattr(parked_calls, "PARKED_CALLS_MAX", 1)
    permits = client.object("/s", Semaphore)
    permit = await permits.acquire()
    waiting = asyncio.ensure_future(permits.acquire())
    assert await is_waiting(waiting)
    await permits.release(permit)
    await waiting


def drops_leases_in_a_repair(patches):
    patches.put(audits, "HELD", b"never")


@catches(drops_leases_in_a_repair)
@in_virtual_time(objects=OBJECTS)
async def test_a_repair_keeps_the_leases_when_it_drops_the_calls(cluster, client, monkeypatch):
    """Else their holders would lose them."""
    monkeypatch.setattr(audits, "PARKED_BYTES_MAX", 0)
    permit = await client.object("/s", Semaphore).acquire()
    assert holders.lease_path(b"/s", permit) in audits.copy_of(cluster.tree().state, b"/s")


@catches(rewritten(context.session_lease, "(called is not it)", "False"))
@in_virtual_time(objects=OBJECTS)
async def test_a_semaphore_in_a_field_asks_for_a_lease(client):
    """No session would ever end its permit."""
    with pytest.raises(quorate.Refused, match="name a lease_ms"):
        await client.object("/h", Hotel).book()
    assert await client.object("/h", Hotel).book(1_000) == 1


@pytest.mark.long
@semaphores
@pytest.mark.parametrize("seed", range(3))
def test_permits_are_neither_shared_nor_lost_under_faults(cls, seed):
    """Holders release, close or are cancelled, while leaders restart and the object moves."""
    rng, held = random.Random(seed), []

    async def work(cluster):
        for _ in range(12):
            async with cluster.connect(session_timeout_ms=20_000) as client:
                permits = client.object("/app/s", cls)
                for is_last in (False, False, True):
                    with suppress(TimeoutError, quorate.QuorateError):
                        async with asyncio.timeout(rng.choice([0.002, 0.1, 5])):
                            held.append(permit := await permits.acquire())
                        assert len(held) <= 2
                        with suppress(asyncio.CancelledError):  # one that came with the grant
                            await asyncio.sleep(rng.random() / 2)
                        held.remove(permit)
                        if not is_last:
                            await permits.release(permit)

    @in_virtual_time(nodes=3, groups=2, seed=seed, objects=(register(cls),), limit_seconds=600)
    async def scenario(cluster, bob):
        await bob.object("/app/s", cls).resize(2)
        working = asyncio.gather(*(work(cluster) for _ in range(4)))
        while not working.done():
            await bob.move("/app", group=(group := rng.choice([1, 2])))
            await asyncio.sleep(1)
            rng.choice(cluster.nodes(group)).core.ask_for_snapshot()
            await cluster.restart(cluster.leader(group))
            await asyncio.sleep(1)
        await working
        await asyncio.sleep(45)  # for the sessions whose clients could not close them
        assert await bob.object("/app/s", cls).available() == 2
        states = [node.core.service.tree.state for node in cluster.nodes(group)]
        assert len({audits.hash_of(state, b"/app/s") for state in states}) == 1

    scenario()


def deletes_held_objects(patches):
    patches.put(holders, "has_holders", lambda *_: False)


def deletes_the_znodes_of_leases(patches):
    patches.put(holders, "session_leases_of", lambda _: {})


async def hold(handle, cls):
    """Become a holder for a second, or until the function that this returns is called."""
    if issubclass(cls, Semaphore):
        await handle.acquire(lease_ms=1_000)
    elif issubclass(cls, PriorityLock):
        await handle.request(lease_ms=1_000)
    elif cls is Queue:
        await handle.put(b"")
        await handle.take(lease_ms=1_000)
    else:
        await handle.acquire("ann")
        return lambda: handle.release("ann")
    return lambda: asyncio.sleep(1.5)


@pytest.mark.parametrize("cls", [Semaphore, Pool, PriorityLock, Queue, blocking.Lock, Door])
@catches(deletes_held_objects)
@in_virtual_time(objects=OBJECTS)
async def test_an_object_is_deleted_only_once_nobody_holds_it(ann, bob, cls):
    """The refusal says what to do."""
    end = await hold(ann.object("/o", cls), cls)
    with pytest.raises(NotEmpty, match="release those first"):
        await bob.delete("/o")
    await end()
    await bob.delete("/o")


@semaphores
@catches(deletes_the_znodes_of_leases)
@in_virtual_time(objects=OBJECTS)
async def test_only_a_set_takes_a_permit_from_its_holder(ann, bob, cls):
    """The znode of a permit stays, so a recursive delete fails; with the empty state it may go."""
    permit = await ann.object("/s", cls).acquire()
    (name,) = await bob.children("/s")
    with pytest.raises(NotEmpty):
        await bob.delete(f"/s/{name}")
    await bob.set("/s", (await bob.get("/s")).data)
    assert (await bob.children("/s"), await bob.object("/s", cls).available()) == ([name], 0)
    await bob.set("/s", b"\x80")
    assert await bob.children("/s") == []
    with pytest.raises(LeaseLost):
        await ann.object("/s", cls).release(permit)


@semaphores
@in_virtual_time(objects=OBJECTS)
async def test_one_transaction_can_empty_and_delete_a_held_object(ann, bob, cls):
    """No waiter gets a permit in between."""
    await ann.object("/s", cls).acquire()
    waiting = asyncio.ensure_future(ann.object("/s", cls).acquire())
    assert await is_waiting(waiting)
    change = bob.transaction()
    change.set("/s", b"\x80")
    for name in await bob.children("/s"):
        change.delete(f"/s/{name}")
    change.delete("/s")
    await change.commit()
    with pytest.raises(quorate.OutcomeUnknown):
        await waiting


def counts_from_one_again(patches):
    for module in (calls, runner):
        patches.put(module, "above_deleted", lambda new, *_: new)


@locks
@catches(counts_from_one_again)
@in_virtual_time(objects=OBJECTS)
async def test_a_lock_that_is_made_again_goes_on_above_its_old_numbers(client, cls):
    """So a late holder of the old one can release nothing, and fences still rise."""
    lock, numbers = client.object("/p", cls), []
    for _ in range(2):
        ticket = await lock.request()
        numbers.append((ticket, await lock.acquire(ticket)))
        await lock.release(ticket)
        await client.delete("/p")
    assert all(map(int.__lt__, *numbers))


def hosts_session_leases_at_level_3(patches):
    patches.put(ClassSwitches, "_needs_higher_level", lambda *_: False)


@catches(hosts_session_leases_at_level_3)
@in_virtual_time(objects=OBJECTS[:1], replica={"level_offered": 3})
async def test_a_semaphore_waits_for_the_level_that_ends_its_permits(client):
    """The error says so."""
    with pytest.raises(Refused, match="waits for feature level 4"):
        await client.object("/s", Semaphore).acquire()


@semaphores
@in_virtual_time(objects=OBJECTS)
async def test_the_block_of_a_lost_hold_can_give_its_permit_back(ann, bob, cls):
    """Its session lives on, so nothing else would end the permit."""
    pool = ann.object("/s", cls)
    with suppress(quorate.HoldLostMeanwhile):
        async with ann.lock("/l") as hold:
            permit = await pool.acquire()
            try:
                await bob.delete(hold.path)
                await asyncio.sleep(60)
            finally:
                await pool.release(permit)
    assert await pool.available() == 1
