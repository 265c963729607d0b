"""A mix of multi, listings and watches, like ClickHouse's replicated tables: quorate and ZooKeeper.

Each table has three replicas, with a session on a different node each. They take turns to insert:
  1. A multi checks that the block is new, and takes a number: an ephemeral, sequential znode.
  2. A multi records the block and the part, appends to the table's log, gives the number back and
     deletes the oldest block and log entry.
  3. The watch on the log fires at all three. Each reads its log pointer, lists the log with a new
     watch, and reads the new entry.
  4. Each copies the entry to its queue and advances its pointer, in a multi.
  5. Each records the part, and deletes its oldest part and the queue's entry, in a multi.
That makes 8 multis, 3 listings, 6 reads and 3 events. The next insert begins when all three are
done. Every answer and event is checked.
"""

import asyncio
import os
import time
from collections import deque
from itertools import count

import machine
from clients import HELLO
from command_line import (
    Progress,
    begin,
    finish,
    positive,
    side_by_side,
    turns,
    wait_calm,
    warm_clusters,
)
from keys import KEYS
from results import Row, quantile
from systems import SYSTEMS, System

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from support.ports import HOST

EPHEMERAL, SEQUENTIAL = 1, 2
EVENT_XID, CHILDREN_CHANGED = -1, 4
KEPT = 20
"""Log entries, blocks and parts of a table."""
ENTRY_BYTES, PART_BYTES = 200, 64
PATIENCE_SECONDS = 60
WARMUP_SHARE = 0.2
NAMES = count()


class Session(asyncio.Protocol):
    """A connection with little work per request, so that the nodes are what is measured."""

    def __init__(self) -> None:
        self.events: asyncio.Queue[wire.Reply] = asyncio.Queue()
        self._waiting: deque[asyncio.Future[bytes]] = deque()
        self._unread, self._xid = b"", 0

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        data, at = self._unread + data, 0
        while len(data) >= (end := at + 4 + int.from_bytes(data[at : at + 4])):
            frame, at = data[at:end], end
            if int.from_bytes(frame[4:8], signed=True) == EVENT_XID:
                self.events.put_nowait(wire.decode_reply(frame))
            else:
                self._waiting.popleft().set_result(frame)
        self._unread = data[at:]

    def send(self, frame: bytes) -> asyncio.Future[bytes]:
        self._waiting.append(asyncio.get_running_loop().create_future())
        self._transport.write(frame)
        return self._waiting[-1]

    async def ask(self, part: wire.Part) -> wire.Reply:
        xid = self._xid = self._xid + 1
        reply = wire.decode_reply(await self.send(part.frame(xid)))
        assert (reply.xid, reply.error) == (xid, 0), reply
        return reply

    async def multi(self, *parts: wire.Part) -> list:
        """The path or Stat that each part gives."""
        results = (await self.ask(wire.multi(parts))).results()
        assert [result[:2] for result in results] == [(part.opcode, 0) for part in parts], results
        return [value for _, _, value in results]

    async def close(self) -> None:
        await self.ask(wire.CLOSE_SESSION)
        self._transport.close()


async def connect(port: int) -> Session:
    _, session = await asyncio.get_running_loop().create_connection(Session, HOST, port)
    await session.send(HELLO)
    return session


class Table:
    """One table's znodes, and what its replicas must find in them."""

    def __init__(self, sessions: list[Session]) -> None:
        self._root = root = b"/table-%d" % next(NAMES)
        self._replicas = {b"%s/replica-%d" % (root, n): each for n, each in enumerate(sessions)}
        self._sessions, self._log = sessions, root + b"/log"
        self._entries: deque[bytes] = deque()
        self._inserts = 0

    async def create(self) -> None:
        paths = [self._root + name for name in (b"", b"/log", b"/blocks", b"/block_numbers")]
        for replica in self._replicas:
            paths += [replica + name for name in (b"", b"/parts", b"/queue", b"/log_pointer")]
        await self._sessions[0].multi(*map(wire.create, paths))
        for session in self._sessions:
            # A write, so that this session's node has the table.
            await session.ask(wire.create(self._root + b"/active-", b"", EPHEMERAL | SEQUENTIAL))
            await session.ask(wire.get(OpCode.GET_CHILDREN, self._log, watch=True))

    async def insert(self) -> None:
        number = self._inserts
        own, session = list(self._replicas.items())[number % len(self._replicas)]
        block, entry = b"%s/blocks/%032d" % (self._root, number), b"%0*d" % (ENTRY_BYTES, number)
        taking = wire.create(self._root + b"/block_numbers/block-", own, EPHEMERAL | SEQUENTIAL)
        *_, taken = await session.multi(wire.create(block), wire.delete(block), taking)
        parts = [
            wire.create(self._log + b"/log-", entry, SEQUENTIAL),
            wire.create(block, b"%d" % number),
            wire.create(b"%s/parts/all_%d" % (own, number), bytes(PART_BYTES)),
            wire.delete(taken),
        ]
        if number >= KEPT:
            parts.append(wire.delete(b"%s/%s" % (self._log, self._entries.popleft())))
            parts.append(wire.delete(b"%s/blocks/%032d" % (self._root, number - KEPT)))
        appended, *_ = await session.multi(*parts)
        self._entries.append(appended.rpartition(b"/")[2])
        await asyncio.gather(*(self._follow(each, entry, each == own) for each in self._replicas))
        self._inserts += 1

    async def _follow(self, replica: bytes, entry: bytes, has_part: bool) -> None:
        session, number, pointer = self._replicas[replica], self._inserts, replica + b"/log_pointer"
        event = Reader((await session.events.get()).body)
        kind, _, path = event.int32(), event.int32(), event.string()
        assert (kind, path) == (CHILDREN_CHANGED, self._log)
        assert int((await session.ask(wire.get(OpCode.GET_DATA, pointer))).data() or 0) == number
        listed = await session.ask(wire.get(OpCode.GET_CHILDREN, self._log, watch=True))
        assert sorted(listed.names()) == list(self._entries)
        assert session.events.empty(), "a watch fired twice"
        newest = b"%s/%s" % (self._log, self._entries[-1])
        assert (await session.ask(wire.get(OpCode.GET_DATA, newest))).data() == entry
        queued, _ = await session.multi(
            wire.create(replica + b"/queue/queue-", entry, SEQUENTIAL),
            wire.set_data(pointer, b"%d" % (number + 1), number),
        )
        parts = [wire.delete(queued)]
        if not has_part:
            parts.append(wire.create(b"%s/parts/all_%d" % (replica, number), bytes(PART_BYTES)))
        if number >= KEPT:
            parts.append(wire.delete(b"%s/parts/all_%d" % (replica, number - KEPT)))
        await session.multi(*parts)

    async def insert_for(self, seconds: float) -> list[float]:
        """The latency of each insert, in milliseconds."""
        latencies, end = [], time.monotonic() + seconds
        while (started := time.monotonic()) < end or not latencies:
            await self.insert()
            latencies.append((time.monotonic() - started) * 1000)
        return latencies


async def measure(system: System, amount: int, seconds: float) -> Row:
    """Insert into so many new tables at once."""

    async def new_table() -> Table:
        own = [await connect(system.ports[number][0]) for number in system.numbers]
        sessions.extend(own)
        table = Table(own)
        await table.create()
        return table

    def clocks() -> list[float]:
        return [
            time.monotonic(),
            machine.cpu_seconds(pids),
            time.process_time(),
            machine.busy_seconds(),
        ]

    sessions: list[Session] = []
    pids = system.pids
    async with asyncio.timeout(2 * seconds + PATIENCE_SECONDS):
        tables = await asyncio.gather(*(new_table() for _ in range(amount)))
        await asyncio.gather(*(table.insert_for(seconds * WARMUP_SHARE) for table in tables))
        before = clocks()
        found = await asyncio.gather(*(table.insert_for(seconds) for table in tables))
        spent, nodes, own, everybody = (b - a for a, b in zip(before, clocks(), strict=True))
        await asyncio.gather(*(session.close() for session in sessions))
    latencies = sorted(each for table in found for each in table)
    return {
        "ops_s": len(latencies) / spent,
        "p50_ms": quantile(latencies, 0.5),
        "p99_ms": quantile(latencies, 0.99),
        "cpu_s_per_1000": nodes / len(latencies) * 1000,
        "client_cpu": own / spent,
        "noise": max(0.0, everybody - nodes - own) / spent / (os.cpu_count() or 1),
    }


def main() -> None:
    parser = side_by_side(__doc__, ("quorate", "zookeeper"))
    add, number = parser.add_argument, positive(int)
    text = "how many take inserts at once (default: 1,32)"
    add("--tables", type=lambda t: [*map(number, t.split(","))], default=[1, 32], help=text)
    add("--seconds", type=positive(float), default=2.0, help="of each turn (default: 2)")
    add("--keys", type=number, default=KEYS, help="other znodes in the tree (default: %(default)s)")
    args = parser.parse_args()
    if set(args.systems) - {"quorate", "zookeeper"}:
        parser.error("only quorate and zookeeper have these requests")
    results = begin(args, "inserts", keys=args.keys, seconds_each=args.seconds)
    try:
        from uvloop import run  # noqa: PLC0415 - optional
    except ImportError:
        run = asyncio.run
    plan = [(n, *turn) for n in args.tables for turn in turns(args.systems, args.rotations)]
    results.add(syncs_s=machine.syncs_per_second(args.dir))
    warmups = {name: min(SYSTEMS[name].warmup_seconds, args.warmup) for name in args.systems}
    args.warmup = min(args.warmup, 1.0)  # the inserts themselves warm up
    with warm_clusters(args, args.keys) as systems:
        for name, system in systems.items():
            run(measure(system, max(args.tables), warmups[name]))
        progress = Progress(len(plan), len(plan) * args.seconds * (1 + WARMUP_SHARE))
        for tables, rotation, name in plan:
            progress.step(f"{tables} tables: {systems[name].title}")
            wait_calm(systems.values())
            found = run(measure(systems[name], tables, args.seconds))
            results.add(rotation=rotation, tables=tables, system=name, **found)
    progress.done()
    finish(args, results)
