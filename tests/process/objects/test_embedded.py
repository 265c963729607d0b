"""Members in the process of the tests. tests/faults/test_object_faults.py kills whole programs."""

import asyncio
import gc
import logging
import os
import resource
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path

import pytest

import quorate
from quorate.errors import DiskFailed, NoQuorum, StorageError, WrongDirectory
from quorate.node import exit_codes, memory
from quorate.objects import shipped
from quorate.storage.wal import Wal
from support.harness import PATIENCE, Cluster, environment, wait_until
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process


class SoldOut(quorate.Refused):
    pass


@dataclass
class Stock:
    left: dict[str, int] = field(default_factory=dict)

    @quorate.command
    def put(self, item: str, count: int = 1) -> None:
        self.left[item] = self.left.get(item, 0) + count

    @quorate.command
    def take(self, item: str, count: int = 1) -> int:
        if item not in self.left:
            raise SoldOut(item)
        if self.left[item] < count:
            raise quorate.NotYet
        self.left[item] -= count
        return self.left[item]

    @quorate.command
    def rename(self, old: str, new: str) -> None:
        self.left[new] = self.left.pop(old)

    @quorate.query
    def total(self) -> int:
        return sum(self.left.values())


class SharedStock(Stock, quorate.Shared):
    pass


class Counter:
    def __init__(self, value=0):
        self.value = value

    def increment(self):
        self.value += 1

    def getvalue(self):
        return self.value


def addresses(count):
    return {node: f"{HOST}:{port}" for node, port in enumerate(free_ports(count), 1)}


def test_three_members_share_objects_and_outlive_their_leader(tmp_path):
    """Results, refusals and a parked call work across members, also when the leader closes."""

    async def main():
        peers = addresses(3)
        settings = {"objects": [Stock], "election_timeout": "5s", "session_timeout_min": "20s"}
        starts = [quorate.member(n, tmp_path / str(n), peers=peers, **settings) for n in peers]
        async with AsyncExitStack() as stack, asyncio.timeout(90):
            members = await asyncio.gather(*map(stack.enter_async_context, starts))
            leader, one, other = sorted(members, key=lambda each: each.leader != each.node_id)
            stock = one.client.object("/stock", SharedStock)
            await stock.put("apple")
            with pytest.raises(SoldOut):
                await stock.take("pear")
            waiting = asyncio.ensure_future(stock.take("apple", count=2))
            while not await one.client.children("/stock"):
                await asyncio.sleep(0.01)
            await leader.close()
            await other.client.object("/stock", SharedStock).put("apple", 4)
            assert await waiting == await stock.total() == 3
            await other.client.sync()  # a local read may lag behind another member's calls
            assert one.local("/stock", Stock) == other.local("/stock", Stock) == Stock({"apple": 3})
            assert not leader.is_ready

    asyncio.run(main())


def test_a_member_joins_nodes_of_quorate_serve(tmp_path):
    """It has caught up when its block begins."""
    with Cluster(tmp_path, 1, ["--objects", "quorate.objects.shipped:Counter"]) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers) as client:
            client.object("/visits", shipped.Counter).add(7)
        with quorate.member(
            2,
            tmp_path / "member",
            objects=[shipped.Counter],
            join=f"{HOST}:{cluster.nodes[1].peer_port}",
            join_as="learner",
            peer_listen=addresses(1)[1],
        ) as member:
            assert member.local("/visits", shipped.Counter).value == 7
            assert member.client.object("/visits", shipped.Counter).add() == 8


def process_state():
    loggers = [logging.getLogger(name) for name in ("", "quorate", "quorate.node", "asyncio")]
    return (
        [signal.getsignal(each) for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)],
        [(each.handlers[:], each.level, each.propagate) for each in loggers],
        (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        (resource.getrlimit(resource.RLIMIT_NOFILE), sys.getswitchinterval()),
    )


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
def test_or_1_a_plain_counter_survives_its_members(tmp_path, monkeypatch, caplog, loop):
    """OR-1, embedded. Members leave the process as it was, and log through its handlers."""
    if loop == "asyncio":
        monkeypatch.setitem(sys.modules, "uvloop", None)
    monkeypatch.setenv("QUORATE_ID", "not read")
    caplog.set_level(logging.INFO)
    gc.unfreeze()  # the count falls whenever an object that earlier code froze is freed
    before, threads, descriptors = process_state(), set(threading.enumerate()), []
    for expected in (1, 2, 3):
        with quorate.member(1, tmp_path, objects=[Counter]) as member:
            counter = member.client.object("/counter", Counter)
            counter.increment()
            assert counter.getvalue() == member.local("/counter", Counter).value == expected
            with memory.loading():  # as when a snapshot arrives
                assert process_state() == before
        wait_until(
            lambda: set(threading.enumerate()) <= threads, PATIENCE, "its threads have ended"
        )
        descriptors.append(len(list(Path("/proc/self/fd").iterdir())))
    assert process_state() == before
    assert descriptors[-1] <= descriptors[0]
    assert "serves its own program" in caplog.text


@pytest.mark.short
def test_a_local_copy_belongs_to_its_caller(tmp_path):
    """Later commands do not change it, and changing it reaches neither the object nor a thread."""
    with quorate.member(1, tmp_path, objects=[Stock, Counter]) as member:
        assert member.local("/stock", Stock) == Stock()
        stock = member.client.object("/stock", Stock)
        stock.put("x" * 2_000)
        first = member.local("/stock", Stock)
        stock.put("apple")
        assert (first.total(), member.local("/stock", Stock).total()) == (1, 2)
        member.local("/stock", Stock).left.clear()
        with ThreadPoolExecutor() as pool:
            assert pool.submit(member.local, "/stock", Stock).result().total() == 2
        stock.put("apple")
        assert stock.total() == member.local("/stock", SharedStock).total() == 3
        for path, cls, expected in [
            ("/stock", Counter, "is a Stock"),
            ("/zookeeper", Stock, "is not an object"),
            ("/queue", shipped.Queue, "objects="),
            ("stock", Stock, "slash"),
        ]:
            with pytest.raises(quorate.UsageError, match=expected):
                member.local(path, cls)
        member.client.delete("/stock")
        assert member.local("/stock", Stock) == Stock()
    with pytest.raises(quorate.ClientClosed):
        member.local("/stock", Stock)


def test_readers_see_neither_half_a_command_nor_an_undone_transaction(tmp_path):
    """A thread reads all the time, with frequent switches, while the sum must stay the same."""

    def write():
        for number in range(100):
            stock.rename(str(number), str(number + 1))
            with pytest.raises(quorate.NoNode), member.client.transaction() as change:
                change.set("/stock", half)
                change.delete("/stock")
                for _ in range(20):
                    change.check("/", version=0)
                change.delete("/missing")

    interval, totals = sys.getswitchinterval(), set()
    with quorate.member(1, tmp_path, objects=[Stock]) as member, ThreadPoolExecutor() as pool:
        stock = member.client.object("/stock", Stock)
        stock.put("x" * 2_000)
        half = member.client.get("/stock").data
        stock.put("0")
        sys.setswitchinterval(1e-5)
        try:
            writer = pool.submit(write)
            while not writer.done():
                totals.add(member.local("/stock", Stock).total())
        finally:
            sys.setswitchinterval(interval)
        writer.result()
        assert totals == {2}


def test_a_local_read_of_an_unchanged_object_is_one_call(tmp_path):
    """It copies nothing, so it takes under a microsecond; ``python bench objects`` times it."""
    with quorate.member(1, tmp_path, objects=[Stock]) as member:
        member.client.object("/stock", Stock).put("apple")
        first, calls = member.local("/stock", Stock), []
        gc.disable()  # a collection would call finalizers
        sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code))
        try:
            again = member.local("/stock", Stock)
        finally:
            sys.setprofile(None)
            gc.enable()
    assert again is first
    assert calls == [member.local.__code__]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"electon_timeout": "1s"}, "did you mean election_timeout"),
        ({"election_timeout": "soon"}, "election_timeout: "),
        ({"peers": "db1:2281"}, "peers: .* is not ID=HOST:PORT"),
        ({"peers": {2: "127.0.0.1:2281"}}, "node_id is 1, but peers names only 2"),
        ({"cluster": "1=127.0.0.1:2281"}, "give it as peers"),
        ({"log_level": "debug"}, "logger 'quorate.node'"),
        ({"objects": Stock}, "list of classes"),
        ({"objects": [Stock()]}, "list of classes"),
        ({"objects": [Counter, shipped.Counter]}, "Counter"),
    ],
)
def test_wrong_arguments_are_named_before_anything_starts(tmp_path, arguments, expected):
    """The message uses the argument's name."""
    with pytest.raises(quorate.UsageError, match=expected):
        quorate.member(1, tmp_path, **arguments)


def test_a_start_that_cannot_finish_releases_everything(tmp_path):
    """After a timeout or a cancellation, the directory and the port can be used again."""
    peers = addresses(2)

    async def cancelled():
        async with asyncio.timeout(0.2):
            await quorate.member(1, tmp_path, peers=peers)

    with pytest.raises(TimeoutError):
        asyncio.run(cancelled())
    with pytest.raises(NoQuorum, match="Start the other members"):
        quorate.member(1, tmp_path, peers=peers, start_timeout_ms=200).open()
    with quorate.member(1, tmp_path / "one", listen=peers[1]):
        with pytest.raises(WrongDirectory, match="in use"):
            quorate.member(1, tmp_path / "one").open()
        with pytest.raises(quorate.UsageError, match="free this port"):
            quorate.member(1, tmp_path / "two", listen=peers[1]).open()


def test_a_failed_disk_is_an_exception_in_the_program(tmp_path, monkeypatch):
    """Calls, local reads and the end of the block all raise it."""

    def fail(*_, **__):
        monkeypatch.undo()
        raise DiskFailed("cannot write")

    member = quorate.member(1, tmp_path, objects=[Stock]).open()
    stock = member.client.object("/stock", Stock)
    stock.put("apple")
    member.local("/stock", Stock)
    monkeypatch.setattr(Wal, "append", fail)
    with pytest.raises((quorate.OutcomeUnknown, StorageError)):
        stock.put("apple")
    for use in (member.wait, stock.total, lambda: member.local("/stock", Stock)):
        with pytest.raises(StorageError, match="cannot write"):
            use()
    with pytest.raises(StorageError, match="cannot write"), member:
        pass


def test_a_restart_for_repair_stays_in_the_thread(tmp_path, monkeypatch):
    """The program is not executed again, and its session goes on."""
    monkeypatch.delattr(os, "execv")
    with quorate.member(1, tmp_path, objects=[Stock]) as member:
        stock, session = member.client.object("/stock", Stock), member.client.session
        stock.put("apple")
        node = member._thread.node
        node._loop.call_soon_threadsafe(node._finish, exit_codes.RESTART, "a repair")

        def has_restarted():
            assert member.local("/stock", Stock).total() == 1
            return member._thread.node not in (node, None) and member.is_ready

        wait_until(has_restarted, PATIENCE, "a new node runs")
        stock.put("apple")
        assert (member.local("/stock", Stock).total(), member.client.session) == (2, session)


PROGRAM = """
import os, signal, sys, quorate
from quorate.objects.shipped import Counter
signal.signal(signal.SIGTERM, lambda *_: sys.exit(42))
with quorate.member(1, sys.argv[1], objects=[Counter]) as member:
    member.local("/n", Counter)
    if not os.fork():
        try:
            member.local("/n", Counter)
        except quorate.UsageError as error:
            print(error, flush=True)
        member.close()
        os._exit(0)
    os.wait()
    print(member.client.object("/n", Counter).add())
    signal.raise_signal(signal.SIGTERM)
"""


def test_signals_and_exit_code_are_the_programs(tmp_path):
    """And a forked child neither uses nor closes its parent's member."""
    command = [sys.executable, "-c", PROGRAM, tmp_path]
    done = subprocess.run(
        command, env=environment(), capture_output=True, text=True, timeout=90, check=False
    )
    assert done.returncode == 42, done.stderr
    refusal, value = done.stdout.splitlines()
    assert ("fork" in refusal, value) == (True, "1")
