"""A lending library: transactions, snapshots, caches, settings, jobs, merging values and rules.

    python library.py HOST:PORT,...
"""

import asyncio
import queue
import sys
from contextlib import contextmanager
from dataclasses import dataclass, field

import quorate
from quorate import merging
from quorate.client.rules import Peer
from quorate.merging import calm
from quorate.merging.rules import Channel, Program, Scratch, Table
from quorate.simulation.rules import Peers


@contextmanager
def raises(kind):
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


@dataclass(frozen=True)
class Terms:
    days: int = 14


@calm.checked
@dataclass
class Loans:
    readers: merging.Set[str] = field(default_factory=merging.Set)
    titles: merging.Map[str, merging.Count] = field(default_factory=merging.Map)
    longest: merging.Max[int] = field(default_factory=merging.Max)

    def lend(self, reader, title, days):
        self.readers.add(reader)
        self.titles[title].add(1)
        self.longest.offer(days)

    def turnout(self):
        return len(merging.sealed(self).readers)


class Reservations(Program):
    wish = Scratch("title")
    claim = Channel("to title reader", ordered=True)
    reserved = Table("title reader", key="title")

    @claim.send
    def ask(self, wish):
        yield "desk", wish.title, self.address

    @reserved.next
    def grant(self, claim, *, reserved):
        if claim.title not in dict(reserved):
            yield claim.title, claim.reader


async def transactions(desk, branch):
    await desk.spread("/copies")  # a program for groups also runs on one cluster
    await desk.create("/copies/shelf", b"6")
    await desk.create("/copies/lent", b"0")
    await branch.sync()
    assert await desk.group_of("/copies/lent") == 1

    async def lend(change):
        shelf, lent = await change.get("/copies/shelf"), await change.get("/copies/lent")
        change.set("/copies/shelf", b"%d" % (int(shelf.data) - 1))
        change.set("/copies/lent", b"%d" % (int(lent.data) + 1))
        return int(lent.data)

    stale = await desk.get("/copies/lent")
    async with desk.snapshot() as then:
        async with desk.lock("/locks", key="Emma / Austen") as hold:
            assert await desk.transact(lend, under=hold) == 0
        copies = await then.children_data("/copies")
        assert {name: each.data for name, each in copies.items()} == {"lent": b"0", "shelf": b"6"}
    turns = await asyncio.gather(*(client.transact(lend) for client in (desk, branch, desk)))
    assert sorted(turns) == [1, 2, 3]
    with raises(quorate.DidNotHappen):
        await desk.set("/copies/lent", b"0", if_unchanged=stale.stat)
    with raises(quorate.Conflict):
        async with desk.transaction() as change:
            assert await change.children("/copies") == ["lent", "shelf"]
            await branch.create("/copies/" + quorate.escape("lost/found"))
            change.delete("/copies/lent")
    assert (await desk.get("/copies/lent")).data == b"4"


async def copies_in_memory(desk, branch):
    async with desk.cache("/barred") as writer, branch.cache("/barred") as reader:
        assert await reader.get() is None
        for name in (b"eve", b"mallory"):
            await writer.set(name)
            assert (await reader.get()).data == name
        await writer.delete()
        assert await reader.get() is None
    terms = desk.follow("/terms", Terms, default=Terms())
    assert await terms.get() == Terms(14)
    await desk.create("/terms", b'{"days": 28, "unknown": 1}')
    assert await terms.get() == Terms(28)


async def jobs(desk, branch):
    runs = asyncio.Queue()

    async def remind(run):
        await runs.put(run.due)

    async with desk.job("/dun", remind, every_ms=100, missed="all"):
        async with branch.job("/dun", remind, every_ms=100, missed="all"):
            dues = [await runs.get() for _ in range(3)]
    assert [(due - dues[0]).total_seconds() for due in dues] == [0, 0.1, 0.2]


async def statistics(desk, branch):
    async with desk.merging("/loans", Loans) as here, branch.merging("/loans", Loans) as there:
        here.state.lend("ann", "Emma", 7)
        there.state.lend("bob", "Emma", 21)
        await here.when(lambda loans: loans.titles["Emma"].at_least(2), timeout_ms=60_000)
        there.state.lend("cay", "Kim", 3)
        final = await here.seal()
        assert (final.turnout(), final.longest.so_far()) == (3, 21)
        assert final.titles.so_far() == {"Emma": 2, "Kim": 1}
        with raises(merging.Sealed):
            there.state.lend("dan", "Kim", 1)
    one, other = Loans(), Loans()
    one.lend("ann", "Kim", 1)
    other.lend("bob", "Kim", 1)
    assert merging.merge(merging.merge(one, other), one).titles.so_far() == {"Kim": 2}


async def rules(desk, branch):
    await Peer(branch, "/rules", Reservations, "ann").insert("wish", "Emma")
    peer = Peer(desk, "/rules", Reservations, "desk")
    await peer.receive()
    assert await peer.rows("reserved") == [("Emma", "ann")]
    peers = Peers(Reservations, seed=1)
    for reader in ("ann", "bob"):
        peers.insert(reader, "wish", "Emma")
    peers.deliver()
    assert len(peers.rows("desk", "reserved")) == 1


async def main(servers):
    async with quorate.connect(servers) as client:
        await client.create("/library")
    hosts = servers + "/library"
    async with quorate.connect(hosts) as desk, quorate.connect(hosts) as branch:
        for part in (transactions, copies_in_memory, jobs, statistics, rules):
            await part(desk, branch)


def blocking(servers):
    client = quorate.connect_sync(servers + "/library", lazy=True)
    assert client.transact(lambda change: change.get("/copies/shelf").data) == b"2"
    with client.snapshot() as then:
        assert then.get("/copies/lent").data == b"4"
    with client.cache("/barred") as barred:
        barred.set(b"trudy")
        assert barred.get().data == b"trudy"
    client.merging("/more-loans", Loans).state.lend("ann", "Kim", 2)
    assert client.merging("/more-loans", Loans).seal().turnout() == 1
    runs = queue.Queue()
    with client.job("/tidy", runs.put, cron="* * * * * *", zone="Europe/Berlin"):
        assert runs.get(timeout=60).due.microsecond == 0
    client.close()


asyncio.run(main(sys.argv[1]))
blocking(sys.argv[1])
