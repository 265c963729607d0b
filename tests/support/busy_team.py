"""Team A with every kind of znode and recipe in use. Its names and values contain ``SECRET``."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import quorate
from quorate import merging
from quorate.objects.shipped import SharedQueue
from support.plain_counter import Counter
from support.virtual_time import until

SECRET = b"hush"
TOP = "/teams/a"
SECRETS = (SECRET, TOP.encode())
HOME = f"{TOP}/hush"
"""The chroot of its clients."""
NOTE = b"hush.example:80"


@dataclass
class Seen:
    names: merging.Set[str]


@asynccontextmanager
async def at_work(ann, bob):
    """Ann holds and Bob waits while the block runs. Then both must be able to go on."""
    for path in ("/hush-value", *(f"/hush-many/hush-{number}" for number in range(5))):
        await ann.ensure(path)
        await ann.set(path, SECRET)
    made = [
        await ann.create("/hush-ephemeral", SECRET, ephemeral=True, sequential=True),
        await ann.create("/hush-container", SECRET, container=True),
        await ann.create("/hush-ttl", SECRET, ttl_ms=3_600_000),
        await ann.create("/hush-private", SECRET, acl=quorate.CREATOR_ACL),
    ]
    counter, queue = ann.object("/hush-object", Counter), ann.object("/hush-queue", SharedQueue)
    await counter.increment()
    counts = await counter.getvalue(), await ann.counter("/hush-counter").add()
    await queue.put(SECRET, delay_ms=3_600_000)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context

        async def waits(call, path, children):
            async def is_queued():
                stat = await ann.exists(path)
                return stat and stat.num_children >= children

            stack.callback((task := asyncio.ensure_future(call)).cancel)
            await until(is_queued)
            return task

        async def work(_):
            await may_end.wait()

        may_end = asyncio.Event()
        hold = await ann.lock("/hush-lock", note=NOTE).acquire()
        await enter(ann.members("/hush-members").join(NOTE))
        await enter(ann.job("/hush-job", work, every_ms=2**31 - 1))
        stack.callback(may_end.set)
        seen = await enter(ann.merging("/hush-merging", Seen))
        seen.state.names.add(SECRET.decode())
        await seen.settled()
        cache = await enter(bob.cache("/hush-value"))
        assert (await cache.get()).data == (await ann.get("/hush-value")).data == SECRET
        watch = await enter(bob.watch("/hush-value"))
        waiters = [
            await waits(bob.lock("/hush-lock").acquire(), "/hush-lock", 2),
            await waits(bob.object("/hush-queue", SharedQueue).take(), "/hush-queue", 1),
            await waits(bob.barrier("/hush-barrier", parties=2).wait(), "/hush-barrier", 1),
            await waits(ann.election("/hush-election", note=NOTE).run(work), "/hush-election", 1),
        ]
        yield
        assert not hold.lost
        assert not any(task.done() for task in waiters)
        await hold.release()
        await queue.put(SECRET)
        await ann.barrier("/hush-barrier", parties=2).wait()
        may_end.set()
        next_hold, job, *_ = await asyncio.gather(*waiters)
        await next_hold.release()
        await queue.ack(job.receipt)
        await ann.cache("/hush-value").set(SECRET * 2)
        await watch.next()
        async with ann.snapshot() as then:
            assert (await then.get("/hush-value")).data == (await cache.get()).data == SECRET * 2
        assert (await counter.getvalue(), await ann.counter("/hush-counter").get()) == counts
        await counter.increment()
    for path in made:
        await ann.delete(path)
