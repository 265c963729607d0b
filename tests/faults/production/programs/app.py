"""A team's application. It connects by QUORATE_SERVERS, and also runs on release 0.3.0.

python app.py set-up      creates the team's znodes
python app.py run RATE    does each chore RATE times a second, until SIGTERM
python app.py probe       reads what never changes, and tries the other team's znodes
python app.py audit       reads all books, once no application runs
"""

import asyncio
import logging
import random
import signal
import sys
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

import journal
from classes import Account, Till
from journal import counter, raised, report

import quorate
from quorate import merging

ACCOUNTS = [f"/accounts/{number}" for number in range(16)]
BALANCE = 1_000
ACTORS = ["ann", "bob", "cy", "di"]
LEDGER = "/books/ledger"
COUNT, COPY = f"{LEDGER}/count", f"{LEDGER}/copy"
NOTES = {f"note-{number}": b"%d" % number**9 for number in range(50)}
"""Below the ledger. They are written once, and must be the same after everything."""
STAMP = "/legacy/stamp"
"""Transactions across groups lock it, and kazoo writes it meanwhile."""
BALLAST = bytes(100_000)
"""Fills the nodes' bounded buffers early, so that later growth means a leak."""
TIMEOUT_MS = 15_000
LEAD_SECONDS = 25
CHORES = ("lock", "snapshot", "object", "actor", "cached", "merging", "ballast")

attempt = partial(journal.attempt, errors=quorate.QuorateError, not_done=quorate.DidNotHappen)


@dataclass
class Usage:
    requests: merging.Map[str, merging.Count] = field(default_factory=merging.Map)


class Chores:
    """Each method is one round of a chore."""

    def __init__(self, client, cache, usage=None):
        self.client, self.cache, self.usage = client, cache, usage

    async def lock(self):
        with attempt("raise", "lock") as facts:
            async with self.client.lock("/locks/ledger", timeout_ms=TIMEOUT_MS) as hold:
                with holding("lock", hold):
                    await self.client.sync()
                    data = raised((await self.client.get(COUNT)).data, facts)
                    async with self.client.transaction(under=hold) as change:
                        change.set(COUNT, data)
                        change.set(COPY, data)
                    await asyncio.sleep(random.uniform(0, 0.3))  # so that faults meet holds

    async def lead(self):
        """A hold that needs renewals, so that faults meet the end of a lease."""
        with attempt("hold", "leader"):
            async with self.client.lock("/locks/leader") as hold:
                with holding("leader", hold) as report_sure:
                    end = time.monotonic() + LEAD_SECONDS
                    while time.monotonic() < end:
                        await asyncio.sleep(0.2)
                        report_sure()

    async def snapshot(self):
        with attempt("read", "snapshot"):
            async with self.client.snapshot(timeout_ms=TIMEOUT_MS) as then:
                check_sum(await then.children_data("/accounts"))
        await asyncio.sleep(2)

    async def object(self):
        till = self.client.object("/till/today", Till, timeout_ms=TIMEOUT_MS)
        with attempt("raise", "object") as facts:
            answer = await till.call(Till.book, facts["call"])
            facts["count"], facts["before"], facts["edition"] = answer
        await self.read_object()

    async def read_object(self):
        till = self.client.object("/till/today", Till, timeout_ms=TIMEOUT_MS)
        with attempt("read", "object") as facts:
            facts["count"], facts["before"] = await till.call(Till.read)

    async def actor(self):
        key, to = random.sample(ACTORS, 2)
        with attempt("raise", f"actor {key}") as facts:
            account = self.client.actor(key, Account, timeout_ms=TIMEOUT_MS)
            answer = await account.book(facts["call"], to, random.randint(1, 50))
            facts["count"], facts["before"], facts["edition"] = answer
        await self.read_actor(to)

    async def read_actor(self, key):
        with attempt("read", f"actor {key}") as facts:
            account = self.client.actor(key, Account, timeout_ms=TIMEOUT_MS)
            facts["count"], facts["before"], wrong = await account.read()
            if wrong:
                report("wrong", f"actor {key}", error=wrong)

    async def read_cache(self):
        with attempt("read", "cache") as facts:
            znode = await self.cache.get()
            facts["count"], facts["before"] = counter(znode.data)
            return znode

    async def cached(self):
        if (znode := await self.read_cache()) and random.random() < 0.3:
            with attempt("raise", "cache") as facts:
                data = raised(znode.data, facts)
                await self.cache.set(data, if_unchanged=znode, timeout_ms=TIMEOUT_MS)

    async def merging(self):
        key = f"{time.monotonic() // 20:.0f}"  # both processes add to it
        report("add", "merging", call=key)
        with attempt("flush", "merging") as facts:
            facts["call"] = key
            self.usage.state.requests[key].add(1)
            await self.usage.flush()
        if facts["told"] != "done":
            self.usage.take_unsaved()

    async def ballast(self):
        with attempt("write", "ballast"):
            await self.client.set("/ballast", BALLAST)


@contextmanager
def holding(subject, hold):
    """Report from when to when a hold is sure, as ``hold_checks`` needs it."""

    def report_sure():
        now = time.monotonic()  # first, so that a pause can only shorten the claim
        if sure_ms := hold.sure_for_ms:
            report("sure", subject, count=hold.fence, begin=now, end=now + sure_ms / 1000)

    report_sure()
    try:
        yield report_sure
    finally:
        report("end", subject, count=hold.fence)


def check_sum(accounts):
    total = sum(int(znode.data) for znode in accounts.values())
    if total != BALANCE * len(ACCOUNTS):
        report("wrong", "accounts", error=f"they add up to {total}")


async def invoice(run):
    with holding("job", run.hold):
        report("run", "job", call=run.due.isoformat(), told="done")
        await asyncio.sleep(0.3)


async def follow(client):
    """Between resets, each transaction on the ledger must arrive once, whole and in order."""
    copy, latest = {}, None
    async with client.feed("/books") as feed:
        async for batch in feed:
            if batch.is_reset and copy:
                report("batch", "feed", told="failed", error="Reset: it has skipped changes")
            copy = ({} if batch.is_reset else copy) | batch.znodes
            if not (copy.get(COUNT) and copy.get(COPY)):
                latest = None  # the operator has deleted it
                continue
            count, _ = counter(copy[COUNT].data)
            if copy[COUNT].data != copy[COPY].data:
                report("wrong", "feed", error=f"half a transaction, at {count}")
            if COUNT in batch.znodes and not batch.is_reset and latest not in (None, count - 1):
                report("wrong", "feed", error=f"{count} came after {latest}")
            latest = count
            report("batch", "feed", told="done", before=copy[COUNT].data.decode().partition(" ")[2])


def keep_transferring(rate, ended):
    """With the blocking client."""

    def transfer(change):
        paths, amount = random.sample(ACCOUNTS, 2), random.randint(1, 50)
        for path, step in zip(paths, (-amount, amount), strict=True):
            change.set(path, b"%d" % (int(change.get(path).data) + step))
        change.set("/transfers/count", raised(change.get("/transfers/count").data, facts))
        change.set(STAMP, b"")

    with quorate.connect_sync(lazy=True) as client:
        while not ended.wait(random.expovariate(rate)):
            with attempt("raise", "transfers") as facts:
                client.transact(transfer, timeout_ms=TIMEOUT_MS)


async def run(rate):
    ended, rate = threading.Event(), float(rate)

    async def repeat(chore):
        while not ended.is_set():
            await chore()
            await asyncio.sleep(random.uniform(0, 2 / rate))

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, ended.set)
    async with (
        quorate.connect() as client,
        client.cache("/prices/today") as cache,
        client.merging("/usage/today", Usage) as usage,
        client.job("/jobs/invoices", invoice, every_ms=1_000),
        asyncio.TaskGroup() as tasks,
    ):
        chores = Chores(client, cache, usage)
        for name in CHORES:
            tasks.create_task(repeat(getattr(chores, name)))
        endless = [tasks.create_task(repeat(chores.lead))]
        endless.append(tasks.create_task(follow(client)))
        try:
            await asyncio.to_thread(keep_transferring, rate, ended)
        finally:
            ended.set()
        for task in endless:
            task.cancel()


async def set_up():
    async with quorate.connect() as client:
        empty = [COUNT, COPY, STAMP, "/legacy/count", "/transfers/count", "/prices/today"]
        znodes = dict.fromkeys([*empty, "/ballast", "/till", "/usage", "/locks", "/jobs"], b"")
        znodes |= dict.fromkeys(ACCOUNTS, b"%d" % BALANCE)
        znodes |= {f"{LEDGER}/notes/{name}": data for name, data in NOTES.items()}
        for path, data in znodes.items():
            await client.create(path, data, make_parents=True)


async def probe(other=""):
    """With ``other``, the URL is that of this team without its chroot."""
    async with quorate.connect() as client:
        await client.sync()
        notes = await client.children_data(f"/{journal.TEAM}" * bool(other) + f"{LEDGER}/notes")
        if (found := {name: znode.data for name, znode in notes.items()}) != NOTES:
            report("wrong", "notes", error=f"these differ: {found.items() ^ NOTES.items()}")
        if not other:
            return
        requests = [client.children(f"/{other}"), client.create(f"/{other}/locks/mine")]
        requests.append(client.object(f"/{other}/till/today", Till).call(Till.book, "outsider"))
        for path in (COUNT, *ACCOUNTS):  # they are in all groups
            requests += [client.get(f"/{other}{path}"), client.set(f"/{other}{path}", b"0")]
        for number, answer in enumerate(await asyncio.gather(*requests, return_exceptions=True)):
            if not isinstance(answer, quorate.NoAuth):
                report("wrong", "grants", error=f"request {number} at /{other} got {answer!r}")


async def audit():
    async with quorate.connect() as client, client.cache("/prices/today") as cache:
        await client.sync()
        check_sum(await client.children_data("/accounts"))
        counters = {"lock": COUNT, "transfers": "/transfers/count", "kazoo": "/legacy/count"}
        for subject, path in counters.items():
            with journal.attempt("read", subject, (), ()) as facts:
                facts["count"], facts["before"] = counter((await client.get(path)).data)
        usage = await client.merging("/usage/today", Usage).settled(accept_losses=True)
        for key, count in usage.requests.so_far().items():
            report("settled", "merging", call=key, count=count)
        chores = Chores(client, cache)
        await asyncio.gather(
            chores.read_object(), chores.read_cache(), *map(chores.read_actor, ACTORS)
        )
        await audit_actors(client)


async def audit_actors(client):
    """Once all messages and reminders have run, the balances cancel out."""
    now_ms = 1000 * time.time()
    for _ in range(120):
        statements = [await client.actor(key, Account).statement() for key in ACTORS]
        balances, waiting, ticked_ms = zip(*statements, strict=True)
        if not sum(balances) and not sum(waiting) and min(ticked_ms) > now_ms:
            return
        await asyncio.sleep(0.5)
    report("wrong", "actors", error=f"balances, waiting messages and reminders: {statements}")


if __name__ == "__main__":
    logging.basicConfig(
        level=logging.WARNING, format="%(asctime)s %(levelname)s %(name)s %(message)s"
    )
    main = {"set-up": set_up, "run": run, "probe": probe, "audit": audit}[sys.argv[1]]
    asyncio.run(main(*sys.argv[2:]))
