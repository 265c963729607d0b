"""Calls of replicated objects among cancellations, dead nodes and frozen nodes."""

import asyncio

import pytest

import quorate
from quorate.objects import blocking
from quorate.objects.classes import register
from quorate.objects.shipped import Semaphore
from simulation.client.test_outcomes import queued
from support.shop import SharedStock, Stock
from support.virtual_time import in_virtual_time, until

STOCK = (register(Stock),)
BLOCKING = (
    blocking.Lock,
    blocking.RLock,
    blocking.BoundedSemaphore,
    blocking.Condition,
    blocking.Barrier,
    Semaphore,
)


@pytest.mark.parametrize("is_timeout", [False, True])
@in_virtual_time(objects=STOCK)
async def test_a_cancelled_call_that_has_happened_keeps_its_result(cluster, ann, bob, is_timeout):
    """The cancellation strikes at the next await, unless it was a timeout."""
    stock, limit, taken = bob.object("/race", Stock), asyncio.timeout(None), []

    async def work():
        async with limit:
            taken.append(await ann.object("/race", SharedStock).take("apple"))
        await asyncio.sleep(0.05)

    await stock.put("apple", 0)
    task = asyncio.create_task(work())
    await until(lambda: ann._engine.core.participants)
    with cluster.deafen(ann):
        await stock.put("apple")
        limit.reschedule(0) if is_timeout else task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), taken) == (not is_timeout, [0])


@in_virtual_time(nodes=3, objects=tuple(map(register, BLOCKING)))
async def test_or_3_blocked_callers_are_released_after_their_node_and_leader_died(cluster, client):
    """Lock, RLock, Semaphore, BoundedSemaphore, Condition and Barrier."""
    handles = lambda client: [client.object(f"/{cls.__name__}", cls) for cls in BLOCKING]
    lock, rlock, bounded, condition, barrier, semaphore = handles(client)
    for each in (lock, rlock, rlock):
        await each.acquire("first")
    await bounded.acquire()
    await condition.acquire("second")
    await condition.sleep("second")
    permit = await semaphore.acquire(600_000)
    arguments = [("acquire", "second"), ("acquire", "second"), ("acquire",), ("wait", "second")]
    arguments += [("wait", await barrier.arrive(2)), ("acquire", 600_000)]
    leader = cluster.leader()
    async with cluster.connect(cluster.address(leader)) as waiter:
        pairs = zip(handles(waiter), arguments, strict=True)
        waits = [asyncio.ensure_future(getattr(each, name)(*args)) for each, (name, *args) in pairs]
        for cls in BLOCKING:
            await queued(client, f"/{cls.__name__}", 1)
        outage = cluster.stop(leader)
        await rlock.release("first")
        await lock.release("first")  # while its waiter is away
        outage.end()
        await waits[0]
        await asyncio.sleep(1)
        assert not any(each.done() for each in waits[1:])
        await rlock.release("first")
        await bounded.release()
        await condition.acquire("first")
        await condition.notify("first")
        await condition.release("first")
        await barrier.arrive(2)
        await semaphore.release(permit)
        await asyncio.gather(*waits)
    for each in (lock, rlock, condition):
        await each.release("second")
    await bounded.release()
    with pytest.raises(blocking.NotAcquired):
        await bounded.release()


@in_virtual_time(nodes=3, objects=STOCK)
async def test_or_8_any_replica_answers_local_queries_without_the_log(cluster):
    """Even while the other two are frozen."""
    for node in cluster.nodes():
        one, two = (other for other in cluster.nodes() if other is not node)
        async with cluster.connect(cluster.address(node)) as client:
            total = await client.object("/local", Stock).put("apple")
            with cluster.pause(one), cluster.pause(two):
                assert await client.object("/local", Stock, reads="local").total() == total


@in_virtual_time(nodes=3, objects=STOCK)
async def test_or_10_or_2_crash_comeback_isolation_and_timeout(cluster, ann):
    """A majority goes on, retries through other nodes happen once, and a minority times out."""
    stock, seen = ann.object("/faults", Stock), []

    async def stop_each_node():
        for node in cluster.nodes():
            with cluster.stop(node):
                goal = len(seen) + 5
                await until(lambda goal=goal: len(seen) > goal)

    seen.append(await stock.put("apple"))
    faults = asyncio.create_task(stop_each_node())
    while not faults.done():
        seen.append(await stock.put("apple"))
    await faults
    assert seen == list(range(1, len(seen) + 1))
    alone = cluster.leader()
    others = [node for node in cluster.nodes() if node is not alone]
    async with cluster.connect(cluster.address(alone), session_timeout_ms=30_000) as client:
        impatient = client.object("/faults", Stock, timeout_ms=300)
        with cluster.pause(others[0]), cluster.pause(others[1]):
            for call in (impatient.total, lambda: impatient.put("pear", 0)):
                with pytest.raises(quorate.TimedOut):
                    await call()
        with cluster.pause(alone):
            async with cluster.connect(map(cluster.address, others)) as majority:
                total = await majority.object("/faults", Stock).put("apple")
        assert await client.object("/faults", Stock).total() == total == len(seen) + 1
