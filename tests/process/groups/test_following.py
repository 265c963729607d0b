"""Real groups: what clients have in a shard follows it when it moves."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import wraps

import pytest
from kazoo.client import KazooClient

import quorate
from quorate import EventKind
from quorate.objects.shipped import Queue
from support.groups import Groups
from support.harness import PATIENCE, started, wait_until

pytestmark = pytest.mark.process

WAIT_MS = PATIENCE * 1000
ROUTE = (2, 3, 1)


@pytest.fixture(scope="module")
def groups(tmp_path_factory):
    options = ["--objects", "quorate.objects.shipped:Queue"]
    with Groups(tmp_path_factory.mktemp("groups"), count=3, options=options) as running:
        running.start()
        yield running


@pytest.fixture
def clients(groups):
    with quorate.connect_sync(groups.servers) as ann, quorate.connect_sync(groups.servers) as bob:
        yield ann, bob


def in_a_loop(test):
    @wraps(test)
    def run(groups):
        asyncio.run(test(groups))

    return run


def until(condition, what):
    wait_until(condition, PATIENCE, what)


def test_a_lock_stays_held_and_its_waiters_keep_their_places(clients):
    """Through three moves the hold guards writes, and afterwards the fences go on rising."""
    (ann, bob), granted = clients, []

    def wait(name):
        with bob.lock("/held/lock") as hold:
            granted.append((name, hold.fence))

    with ThreadPoolExecutor() as pool:
        with ann.lock("/held/lock") as hold:
            ann.create("/held/data")
            waits = []
            for count, name in enumerate(("first", "second"), 2):
                waits.append(pool.submit(wait, name))
                until(lambda count=count: len(ann.children("/held/lock")) == count, "it waits")
            queue = ann.children("/held/lock")
            for group in ROUTE:
                bob.move("/held", group=group)
                ann.transact(lambda change: change.set("/held/data", b"x"), under=hold)
                assert ann.ephemerals("/held") == [hold.path]
                assert (hold.is_sure, granted, ann.children("/held/lock")) == (True, [], queue)
        for each in waits:
            each.result(PATIENCE)
    with ann.lock("/held/lock") as later:
        assert [name for name, _ in granted] == ["first", "second"]
        assert hold.fence < granted[0][1] < granted[1][1] < later.fence


def test_ephemerals_live_as_long_as_their_client(groups, clients):
    """A plain one and a member's are claimed in each group, and go when the client closes."""
    ann, _ = clients
    with quorate.connect_sync(groups.servers) as service:
        service.create("/registry/plain", ephemeral=True, make_parents=True)
        with service.members("/registry/web").join(b"here"):
            paths = service.ephemerals("/registry")
            for group in ROUTE[:2]:
                ann.move("/registry", group=group)
                service.sync("/registry")
                until(lambda: service.ephemerals("/registry") == paths, "both are claimed")
    ann.sync("/registry")
    assert not ann.exists("/registry/plain")


@in_a_loop
async def test_a_job_runs_on_through_moves(groups):
    """The run in progress is not interrupted, and no occurrence runs twice."""
    runs, moved = asyncio.Queue(), asyncio.Event()

    async def work(run):
        await runs.put(("began", run.due))
        await moved.wait()
        await runs.put(("ended", run.due))

    async with (
        asyncio.timeout(2 * PATIENCE),
        quorate.connect(groups.servers) as client,
        client.job("/jobs/one", work, every_ms=1_000),
    ):
        _, due = await runs.get()
        for group in ROUTE[:2]:
            await client.move("/jobs", group=group)
        moved.set()
        assert await runs.get() == ("ended", due)
        what, next_due = await runs.get()
        assert (what, next_due > due) == ("began", True)


def test_a_parked_call_takes_effect_once_or_is_withdrawn(clients):
    """One taker gets the one item after the moves; another times out there and takes nothing."""
    ann, bob = clients
    with ThreadPoolExecutor() as pool:
        taking = pool.submit(bob.object("/calls/queue", Queue).take)
        until(lambda: ann.exists("/calls/queue") and ann.children("/calls/queue"), "it is parked")
        leaving = pool.submit(bob.object("/calls/queue", Queue, timeout_ms=4_000).take)
        for group in ROUTE[:2]:
            ann.move("/calls", group=group)
        with pytest.raises(quorate.TimedOutBefore):
            leaving.result(PATIENCE)
        queue = ann.object("/calls/queue", Queue)
        queue.put(b"one")
        queue.put(b"two")
        assert taking.result(PATIENCE).data == b"one"
    assert queue.take().data == b"two"
    until(lambda: not ann.children("/calls/queue"), "the answers are forgotten")


def test_calls_that_are_answered_around_a_move_take_effect_once(clients):
    """Takers wait at an empty queue that keeps moving, and get each item once, without an error."""
    (ann, bob), stop = clients, threading.Event()
    ours, theirs = (each.object("/busy/queue", Queue) for each in clients)

    def take():
        return list(iter(lambda: theirs.take().data, b"end"))

    def put():
        items = []
        while not stop.wait(0.005):
            items.append(b"%d" % len(items))
            ours.put(items[-1])
        for _ in range(3):
            ours.put(b"end")
        return items

    ann.ensure("/busy")
    with ThreadPoolExecutor() as pool:
        takers, putter = [pool.submit(take) for _ in range(3)], pool.submit(put)
        try:
            for group in ROUTE * 3:
                bob.move("/busy", group=group)
        finally:
            stop.set()
        taken = [item for each in takers for item in each.result(PATIENCE)]
        assert sorted(taken) == sorted(putter.result(PATIENCE))


def test_watches_and_settings_go_on_after_missed(clients):
    """A watch in the shard and one above it report the next change, in each group."""
    ann, bob = clients
    ann.create("/seen/shard/value", b"0", make_parents=True)
    setting = bob.follow("/seen/shard/value", int)
    with bob.watch("/seen/shard/value") as inner, bob.watch("/seen", recursive=True) as outer:
        for group in ROUTE:
            ann.move("/seen/shard", group=group)
            for watch in (inner, outer):
                assert watch.next(timeout_ms=WAIT_MS).kind is EventKind.MISSED
            ann.set("/seen/shard/value", b"%d" % group)
            for watch in (inner, outer):
                event = watch.next(timeout_ms=WAIT_MS)
                assert (event.kind, event.path) == (EventKind.CHANGED, "/seen/shard/value")
            until(lambda group=group: setting.get() == group, "the setting has followed")


@in_a_loop
async def test_pipelined_writes_keep_their_order(groups):
    """Each names the version that the one before it makes, while their znode moves."""
    async with quorate.connect(groups.servers) as client:
        await client.create("/ordered/cell", make_parents=True)
        version = 0
        for group in ROUTE:
            moving, writes = asyncio.create_task(client.move("/ordered", group=group)), []
            while not moving.done():
                writes.append(
                    asyncio.create_task(client.set("/ordered/cell", b"", version=version))
                )
                version += 1
                await asyncio.sleep(0.002)
            await asyncio.gather(moving, *writes)
        assert (await client.get("/ordered/cell")).version == version


def test_a_zookeeper_client_cannot_follow(groups, clients):
    """Its ephemeral znode stops a move unless that is forced, and then its watches fire."""
    (ann, _), fired = clients, threading.Event()
    with started(KazooClient(groups.servers)) as kazoo:
        kazoo.create("/theirs/folder/node", ephemeral=True, makepath=True)
        kazoo.get_children("/theirs/folder", watch=lambda _event: fired.set())
        with pytest.raises(quorate.Refused, match="force"):
            ann.move("/theirs", group=2)
        ann.move("/theirs", group=2, force=True)
        assert fired.wait(PATIENCE)


@in_a_loop
async def test_a_setting_is_current_while_its_new_group_connects(groups):
    """That is no outage, so after ``sync`` it does not give the last known value."""
    async with quorate.connect(groups.servers) as writer:
        for path in map("/flag-{}".format, range(5)):
            await writer.create(path, b"1")
            async with quorate.connect(groups[1].servers) as reader:
                setting = reader.follow(path, decode=int, default=0)
                assert await setting.get() == 1
                with quorate.connect_sync(
                    groups.servers
                ) as other:  # the reader's loop stands still
                    other.move(path, group=2)
                    other.set(path, b"2")
                await reader.sync("/")
                assert await setting.get(timeout_ms=WAIT_MS) == 2
