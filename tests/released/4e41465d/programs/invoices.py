"""Clerks that share invoices through locks, permits, a barrier and a group, with asyncio.

python invoices.py 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183
"""

import asyncio
import sys

import quorate

CLERKS, ROUNDS = 3, 4


def connect():
    # Long times, and no hang-up timeout: a slow machine must not cost a hold.
    return quorate.connect(
        sys.argv[1], session_timeout_ms=40_000, request_timeout_ms=60_000, hangup_timeout_ms=0
    )


async def until_contenders(lock, count):
    while len(await lock.contenders()) != count:
        await asyncio.sleep(0.01)


async def one_at_a_time(clerks):
    """Read, then write without a version: only the lock keeps the sum right."""
    await clerks[0].create("/invoices/total", b"0", make_parents=True)
    fences = []

    async def book(client):
        for _ in range(ROUNDS):
            async with client.lock("/invoices/locks/total") as hold:
                assert hold.is_sure and hold.sure_for_ms > 0 and not hold.lost
                fences.append(hold.fence)
                await client.sync("/invoices/total")
                total = int((await client.get("/invoices/total")).data)
                async with client.transaction(under=hold) as change:
                    change.set("/invoices/total", b"%d" % (total + 1))
        return hold

    holds = await asyncio.gather(*map(book, clerks))
    assert fences == sorted(set(fences)) and len(fences) == CLERKS * ROUNDS
    try:
        async with clerks[0].transaction(under=holds[0]) as change:
            change.set("/invoices/total", b"too late")
    except quorate.HoldLostBefore:
        pass
    await clerks[0].sync("/invoices/total")
    assert (await clerks[0].get("/invoices/total")).data == b"%d" % (CLERKS * ROUNDS)


async def in_the_order_of_asking(ann, bob, cay):
    path, served = "/invoices/locks/queue", []

    async def wait(client, note):
        async with client.lock(path, note=note):
            served.append(note)

    lock = ann.lock(path, note=b"ann")
    hold = await lock.acquire(timeout_ms=60_000)
    assert hold.path.startswith(path + "/")
    waiting = []
    for client, note in ((cay, b"cay"), (bob, b"bob")):
        waiting.append(asyncio.create_task(wait(client, note)))
        await until_contenders(lock, 1 + len(waiting))
    assert [contender.note for contender in await lock.contenders()] == [b"ann", b"cay", b"bob"]
    assert await bob.lock(path).try_acquire() is None
    try:
        await bob.lock(path).acquire(timeout_ms=50)
    except quorate.TimedOut:
        pass
    else:
        raise AssertionError("two held the lock")
    assert served == []
    await hold.release()
    await asyncio.gather(*waiting)
    assert served == [b"cay", b"bob"]
    await until_contenders(lock, 0)


async def several_holders(ann, bob, cay):
    path = "/invoices/locks/prices"
    async with ann.lock(path, shared=True), bob.lock(path, shared=True):
        assert await cay.lock(path).try_acquire() is None
    async with cay.lock(path):
        assert await ann.lock(path, shared=True).try_acquire() is None
    path = "/invoices/printers"
    async with ann.semaphore(path, permits=2):
        async with bob.semaphore(path, permits=2):
            assert await cay.semaphore(path, permits=2).try_acquire() is None
        async with cay.semaphore(path, permits=2) as permit:
            assert permit.is_sure


async def a_hold_is_lost(ann, operator):
    told = asyncio.Event()
    try:
        async with ann.lock("/invoices/locks/stuck") as hold:
            hold.on_lost(told.set)
            await operator.delete(hold.path)
            await asyncio.Event().wait()
    except quorate.HoldLostMeanwhile:
        assert hold.lost and not hold.is_sure
    await told.wait()


async def together(clerks):
    arrived, seen = [], []

    async def attend(number, client):
        office = client.members("/invoices/office")
        meeting = client.barrier("/invoices/meeting", parties=CLERKS)
        async with office.join(b"clerk %d" % number):
            await client.counter("/invoices/visits").add(number)
            await client.update("/invoices/minutes", lambda old: (old or b"") + b"+")
            arrived.append(number)
            await meeting.wait()
            assert len(arrived) == CLERKS
            await client.sync("/invoices")
            seen.append(sorted(await office.get()))
            await meeting.wait()

    minutes = clerks[0].follow("/invoices/minutes")
    assert await anext(minutes) is None
    await asyncio.gather(*(attend(number, client) for number, client in enumerate(clerks, 1)))
    assert seen == [[b"clerk 1", b"clerk 2", b"clerk 3"]] * CLERKS
    async for znode in minutes:
        if znode.data == b"+++":
            break
    await clerks[0].sync("/invoices")
    assert await clerks[0].counter("/invoices/visits").get() == 6
    assert await clerks[0].members("/invoices/office").get() == []


async def main():
    async with connect() as ann, connect() as bob, connect() as cay:
        await one_at_a_time([ann, bob, cay])
        await in_the_order_of_asking(ann, bob, cay)
        await several_holders(ann, bob, cay)
        await a_hold_is_lost(ann, bob)
        await together([ann, bob, cay])
    print("every invoice was booked once")


asyncio.run(main())
