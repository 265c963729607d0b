"""Random programs over the whole client, whose answers depend on neither time nor placement.

Plain calls work on a small tree below ``/d``, so that they often meet or fail. Each recipe has a
path below ``/r``. ``_pause`` lets moves happen while something is held, watched or read.
"""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import quorate
from quorate import EventKind, merging
from quorate.client.values import Stat
from quorate.objects.shipped import Queue
from support.virtual_time import until

RECIPES = ("lock", "permits", "leader", "job", "barrier", "members", "queue", "merging", "value")
READS = ("get", "exists", "children", "children_data", "descendants", "count", "get_acl")
ACLS = (quorate.OPEN_ACL,) * 5 + (quorate.CREATOR_ACL, quorate.PARENT_ACL)
MISSED = "missed"


@dataclass
class Usage:
    total: merging.Count
    names: merging.Set[str]


@dataclass
class Tally:
    total: int = 0

    @quorate.command
    async def add(self, amount: int) -> int:
        self.total += amount
        return self.total


def data_path(rng):
    return "/".join(["/d", *rng.choices("abc", k=rng.choice((0, 1, 1, 1, 2, 2, 2, 3)))])


def plain(value):
    """An answer without its zxids, dates and session ids."""
    if isinstance(value, Stat):
        return (*written(value), value.cversion, value.num_children)
    if isinstance(value, dict):
        return [(key, plain(each)) for key, each in value.items()]
    return [plain(each) for each in value] if isinstance(value, (list, tuple)) else value


def written(stat):
    """The part of a Stat that a write returns alike for a spread path."""
    return stat.version, stat.aversion, stat.data_length, stat.is_ephemeral


class Program:
    """Steps of two clients, of which only ``ann`` has an identity.

    Args:
        record: awaited with a name and a function; it makes that call, and keeps its answer.
    """

    def __init__(self, ann, bob, record):
        self.ann, self.bob, self._record = ann, bob, record
        self.rng, self.client, self.other = random.Random(0), ann, bob
        self._fence = 0

    async def begin(self):
        await self.ann.authenticate("digest", "ann:secret")
        for path in ("/d/a/a", "/d/b/b", "/d/c", *(f"/r/{name}" for name in RECIPES)):
            await self.ann.ensure(path)

    async def take(self, step, seed):
        """Take one step, with arguments that follow from the seed alone."""
        outer = self.rng, self.client, self.other
        self.rng = random.Random(seed)
        self.client, self.other = self.rng.sample((self.ann, self.bob), 2)
        path, data = data_path(self.rng), b"%d" % self.rng.randrange(1_000)
        await self.client.sync()
        await self._record(f"{step.__name__} {path}", partial(step, self, path, data))
        self.rng, self.client, self.other = outer

    async def _pause(self):
        await asyncio.sleep(self.rng.choice((0, 0.02, 0.3)))

    async def _write_some(self):
        for step in self.rng.choices(WRITES, k=3):
            await self.take(step, self.rng.random())
        await self._pause()

    def _maybe(self, chance=0.3):
        return self.rng.random() < chance

    async def _condition(self, path):
        if self._maybe(0.2):
            return {"if_unchanged": await self.client.get(path)}
        return {"version": self.rng.choice((None, None, None, 0, 1))}

    # ---- znodes --------------------------------------------------------------------------------

    async def create(self, path, data):
        kinds = ({}, {}, {}, {"ephemeral": True}, {"ttl_ms": 3_600_000})
        options = self.rng.choice(kinds) if path != "/d" else {}
        options |= {"sequential": self._maybe(), "make_parents": self._maybe()}
        made = await self.client.create(path, data, acl=self.rng.choice(ACLS), **options)
        return str(made), made.stat

    async def ensure(self, path, data):
        await self.client.ensure(path)

    async def set(self, path, data):
        return written(await self.client.set(path, data, **await self._condition(path)))

    async def update(self, path, data):
        znode = await self.client.update(path, lambda old: (old or b"")[-3:] + data)
        return znode.data, znode.version

    async def delete(self, path, data):
        """By ``ann``, since that of a placed or spread path also needs permissions on the path."""
        await self.ann.sync()
        options = {"recursive": self._maybe(0.5), "missing_ok": self._maybe()}
        await self.ann.delete(path, **options, **await self._condition(path))

    async def set_acl(self, path, data):
        version = self.rng.choice((None, None, 0))
        return written(await self.client.set_acl(path, self.rng.choice(ACLS), version=version))

    async def read(self, path, data):
        await self._read_all(self.client, path)
        return sorted(await self.client.ephemerals("/d"))

    async def _read_all(self, reader, path):
        async def read(name):
            return await getattr(reader, name)(path)

        for name in READS:
            await self._record(f"{name} {path}", partial(read, name))

    async def pipeline(self, path, data):
        calls = [self.client.set(path, data * size) for size in range(5)]
        found = await asyncio.gather(*calls, return_exceptions=True)
        return [written(each) if isinstance(each, Stat) else type(each) for each in found]

    async def passing(self, path, data):
        """A container and a znode with a TTL go by themselves."""
        client, path = self.client, f"{path}/passing"
        if self._maybe(0.5):
            await client.create(path, ttl_ms=200)
        else:
            await client.create(path, container=True)
            await client.create(f"{path}/child")
            await self._pause()
            await client.delete(f"{path}/child")
        while await client.exists(path):
            await asyncio.sleep(0.1)

    async def transaction(self, path, data):
        change, results = self.client.transaction(), []
        for each in (path, data_path(self.rng), data_path(self.rng))[: self.rng.randint(1, 3)]:
            kind = self.rng.randrange(6)
            if kind < 2:
                options = {"sequential": self._maybe(), "ephemeral": self._maybe(0.1)}
                results.append(change.create(f"{each}/{self.rng.choice('abc')}", data, **options))
            elif kind < 4:
                results.append(change.set(each, data))
            else:
                results.append(change.delete(each) if kind == 4 else change.check(each, version=0))
        await change.commit()
        return [written(it.value) if isinstance(it.value, Stat) else it.value for it in results]

    async def transact(self, path, data):
        target, think = data_path(self.rng), self.rng.choice((0, 0.05))

        async def work(change):
            seen = await change.get(path), await change.children(path), await change.exists(target)
            await asyncio.sleep(think)
            (change.set if seen[2] else change.create)(target, data)
            return seen

        return await self.client.transact(work)

    async def snapshot(self, path, data):
        async with self.client.snapshot() as then:
            await self._write_some()
            await self._read_all(then, path)
            return await then.object("/r/queue/x", Queue).size()

    async def feed(self, path, data):
        """Of a path that no layout divides among groups; a move may add a reset."""
        path, mirror = "/r/queue/fed", {}
        await self.client.ensure(path)
        async with self.client.feed(path) as feed:
            zxid = (await self.client.set(path, data)).mzxid
            while path not in mirror or mirror[path].stat.mzxid < zxid:
                mirror.update((await feed.next()).znodes)
        return mirror[path].data

    async def watch(self, path, data):
        recursive = self._maybe(0.7)
        watch = await self.client.watch("/d" if recursive else path, recursive=recursive).open()
        try:
            await watch.skip()
            await self._write_some()
            await asyncio.sleep(0.05)
            events = []
            while watch.last_unread:
                events.append(await watch.next())
        finally:
            await watch.close()
        if any(event.kind is EventKind.MISSED for event in events):
            return MISSED
        return sorted(
            [(it.path, it.kind) for it in events],
            key=lambda it: (it[0], it[1] is EventKind.CHILDREN),
        )

    async def place(self, path, data):
        """Each call leaves the same tree on one cluster, whether or not it is refused."""
        client, group = self.client, self.rng.randint(1, 3)
        await client.ensure(path)
        with suppress(quorate.Refused, quorate.UsageError):
            await (client.spread(path) if self._maybe(0.5) else client.place(path, group=group))
            if self._maybe():
                await client.move(path, group=await client.group_of(path), ranges=range(256))
        return await client.group_of(path) in (await client.groups()).servers

    async def session(self, path, data):
        client = self.client
        identities = [each for each in await client.whoami() if each[0] != "ip"]
        limits = client.exactly_once, client.request_bytes_max
        return identities, limits, client.state, await client.states().next()

    # ---- recipes -------------------------------------------------------------------------------

    async def lock(self, path, data):
        options = {"key": self.rng.choice((None, "k")), "note": data}
        mine, theirs = (
            each.lock("/r/lock/x", shared=self._maybe(), **options)
            for each in (self.client, self.other)
        )
        hold, losses = await mine.acquire(), []
        try:
            hold.on_lost(losses.append)
            await self._pause()
            async with theirs.if_free() as second:
                seen = [bool(second), [each.note for each in await theirs.contenders()]]
            async with self.client.transaction(under=hold) as change:
                change.set("/r/value", data)
            with hold.outside():
                await self.client.set("/r/value", data)
            seen += [hold.is_sure, hold.sure_for_ms > 0, hold.lost, losses]
        finally:
            await hold.release()
        return seen, await hold.wait_over()

    async def semaphore(self, path, data):
        mine, theirs = (each.semaphore("/r/permits/x", 2) for each in (self.client, self.other))
        async with mine as first:
            async with theirs:
                third = await self.ann.semaphore("/r/permits/x", 2).try_acquire()
                waiting = asyncio.create_task(self.bob.semaphore("/r/permits/x", 2).acquire())
                await self._pause()
                has_waited = not waiting.done()
            await (last := await waiting).release()
        has_risen, self._fence = self._fence < first.fence < last.fence, last.fence
        return third, has_waited, has_risen

    async def election(self, path, data):
        async def lead(_hold):
            await self._pause()
            await self.other.sync()
            async with (seen := self.other.election("/r/leader/x")).leaders() as leaders:
                return (await seen.leader()).note, (await leaders.next()).note

        return await self.client.election("/r/leader/x", note=data).run(lead)

    async def job(self, path, data):
        runs = []

        async def work(run):
            runs.append(run.due)

        job = await self.client.job("/r/job/x", work, every_ms=100).open()
        await until(lambda: len(runs) >= 3)
        is_ordered = runs == sorted({*runs})
        await job.run_now()
        orders = await job.pause(), await job.pause(), await job.resume()
        await job.close()
        return is_ordered, orders, {run.outcome for run in await job.history()}

    async def barrier(self, path, data):
        first = asyncio.create_task(self.client.barrier("/r/barrier/x", 2).wait())
        await self._pause()
        return first.done(), await self.other.barrier("/r/barrier/x", 2).wait(), await first

    async def members(self, path, data):
        await self.other.sync()
        changes = self.other.members("/r/members/x").changes()
        before = await changes.next()
        member = await self.client.members("/r/members/x").join(data).open()
        await self._pause()
        seen = before, await changes.next(), await self.client.members("/r/members/x").get()
        await member.close()
        await changes.close()
        return seen

    async def setting(self, path, data):
        setting = self.other.follow("/r/value/number", int, default=0)
        await self.other.sync()
        before, counter = await setting.get(), self.client.counter("/r/value/number")
        await self._pause()
        total = await counter.add(int(data))
        await self.other.sync()
        seen = before, total, await counter.get(), await setting.get()
        await setting.set(total + 1)
        seen += await setting.update(lambda old: old + 1), await setting.next(), setting.error
        await self.client.sync()
        await setting.close()
        return seen

    async def cache(self, path, data):
        async with (
            self.client.cache("/r/value/x") as mine,
            self.other.cache("/r/value/x") as theirs,
        ):
            before = await theirs.get()
            await self._pause()
            await (mine.delete(missing_ok=True) if self._maybe() else mine.set(data))
            seen = before, await theirs.get()
            await theirs.close()
        return seen

    async def queue(self, path, data):
        mine, theirs = (each.object("/r/queue/x", Queue) for each in (self.client, self.other))
        taking = asyncio.ensure_future(theirs.take())
        await self._pause()
        numbers = [await mine.put(data) for _ in range(1 + self._maybe(0.1))]
        await theirs.ack((job := await taking).receipt)
        return [each - job.id for each in numbers], job.data, await mine.size()  # ids are zxids

    async def merging(self, path, data):
        path = f"/r/merging/{self.rng.getrandbits(48):x}"
        mine = await self.client.merging(path, Usage).open()
        async with self.other.merging(path, Usage) as theirs:
            for state in (mine.state, await theirs.ready()):
                state.total.add(int(data))
                await self._pause()
                state.names.add(data.decode())
            await theirs.flush()
            await mine.when(lambda usage: usage.total.at_least(2 * int(data)))
            seen = await mine.settled(), await theirs.seal()
        await mine.close()
        return [(it.total.so_far(), it.names.so_far()) for it in (*seen, mine.take_unsaved())]

    async def actor(self, path, data):
        tally = self.client.actor(path[-1], Tally)
        total = await tally.add(int(data))
        await self.client.send(tally.add, 1)
        while (later := await tally.add(0)) == total:
            await asyncio.sleep(0.05)
        return total, later


WRITES = [Program.create] * 3 + [Program.ensure, Program.set, Program.update, Program.delete]
WRITES += [Program.set_acl, Program.transaction, Program.transaction, Program.transact]
STEPS = [
    step for name, step in vars(Program).items() if name[0] != "_" and name not in ("begin", "take")
]
MIX = [*STEPS, *WRITES * 2, *[Program.read, Program.place, Program.delete] * 3]
