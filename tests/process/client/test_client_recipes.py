"""The client's recipes against quorate and against ZooKeeper, alone and beside kazoo."""

from __future__ import annotations

import asyncio
import functools
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from kazoo.client import KazooClient

import quorate
from support.harness import environment, wait_until
from support.services import SYSTEMS, Ensemble

pytestmark = pytest.mark.process


@pytest.fixture(scope="module", params=SYSTEMS)
def ensemble(request, tmp_path_factory):
    with Ensemble(request.param, tmp_path_factory.mktemp(request.param)) as servers:
        yield servers


@pytest.fixture
def hosts(ensemble, request):
    """A chroot for each test; the recipes create it."""
    return f"{ensemble.hosts}/{request.node.originalname}"


@pytest.fixture
def blocking(hosts):
    with quorate.connect_sync(hosts) as client:
        yield client


@pytest.fixture
def kazoo(hosts, blocking):
    blocking.ensure("/")
    client = KazooClient(hosts)
    client.start(60)
    yield client
    client.stop()
    client.close()


def with_two_clients(scenario):
    """Turn ``async def scenario(ann, bob)`` into a test."""

    async def run(hosts):
        async with (
            asyncio.timeout(60),
            quorate.connect(hosts, session_timeout_ms=20_000) as ann,
            quorate.connect(hosts, session_timeout_ms=20_000) as bob,
        ):
            await scenario(ann, bob)

    def test(hosts):
        asyncio.run(run(hosts), debug=True)

    test.__doc__ = scenario.__doc__
    return test


def test_a_recipe_leaves_what_kazoo_wrote_to_its_path(ensemble, hosts, kazoo):
    """On ZooKeeper, a closing client removes the other paths; quorate does so later."""
    with quorate.connect_sync(hosts) as client, client.lock("/written"), client.lock("/unused"):
        kazoo.sync("/")
        kazoo.set("/written", b"paid")
    kazoo.sync("/")
    assert kazoo.get("/written")[0] == b"paid"
    assert ensemble.system == "quorate" or kazoo.get_children("/") == ["written"]


async def queued(client, path, count):
    """Wait until a path has this many children."""
    while True:
        await client.sync()
        stat = await client.exists(path)
        if (stat.num_children if stat else 0) == count:
            return
        await asyncio.sleep(0.01)


async def for_ever():
    await asyncio.Event().wait()


# ---- locks ---------------------------------------------------------------------------------------


@pytest.mark.short
@with_two_clients
async def test_ch_2_fences_and_versions_only_grow(ann, bob):
    """Holders never overlap, and fences and versions rise, also after a path is recreated."""
    inside, fences = [], []

    async def work(lock):
        async with lock as hold:
            inside.append(hold)
            await ann.sync()  # time for a second holder to come in
            assert inside == [hold]
            fences.append(inside.pop().fence)
        assert not hold.is_sure

    for _ in range(2):
        await asyncio.gather(*map(work, [ann.lock("/a/b"), bob.lock("/a/b")] * 10))
        await queued(ann, "/a/b", 0)
        await ann.delete("/a/b", missing_ok=True)
    assert len(fences) == 40
    assert fences == sorted(set(fences))
    for _ in range(2):
        fences.append((await ann.create("/a/b")).fence)
        for number, client in enumerate((ann, bob, ann), 1):
            assert (await client.set("/a/b", b"same")).version == number
            stat = await client.set_acl("/a/b", quorate.OPEN_ACL)
            assert (stat.czxid, stat.version, stat.aversion) == (fences[-1], number, number)
        await ann.delete("/a/b")
    assert fences == sorted(set(fences))
    assert len(ann._engine.core.watching) == len(ann._engine.core.participants) == 0


@pytest.mark.short
@with_two_clients
async def test_ch_3_locks_are_shared_or_exclusive_and_advisory(ann, bob):
    """Readers hold together and do not overtake a writer; even they need CREATE permission."""
    async with ann.lock("/l", shared=True), bob.lock("/l", shared=True):
        assert await bob.lock("/l").try_acquire() is None
        writer = asyncio.create_task(bob.lock("/l").acquire())
        await queued(ann, "/l", 3)
        assert await ann.lock("/l", shared=True).try_acquire() is None
        assert not writer.done()
    assert (await writer).is_sure
    for shared in (False, True):
        assert await ann.lock("/l", shared=shared).try_acquire() is None
    await ann.set("/l", b"advisory")
    await ann.create("/closed", acl=quorate.READ_ACL)
    for path in ("/closed", "/closed/below"):
        with pytest.raises(quorate.NoAuth):
            await ann.lock(path, shared=True).acquire()


@pytest.mark.short
@with_two_clients
async def test_ch_4_a_late_write_of_the_old_holder_is_refused(ann, bob):
    """By the service, for the holder and for a third party, and by comparing fences."""
    old = await ann.lock("/l").acquire()
    async with ann.transaction(under=old) as change:
        change.create("/data", b"ann")
    with pytest.raises(quorate.NoNode) as refused:
        async with ann.transaction(under=old) as change:
            change.delete("/missing")
    assert (refused.value.part, old.is_sure) == (0, True)
    late = ann.transaction(under=old)
    late.set("/data", b"late", version=7)
    # Sent together, so that the service and not the client refuses it.
    _, error = await asyncio.gather(ann.delete(old.path), late.commit(), return_exceptions=True)
    assert isinstance(error, quorate.HoldLostBefore)
    async with bob.lock("/l") as new:
        assert new.fence > old.fence
        with pytest.raises(quorate.NoNode):
            async with bob.transaction() as change:
                change.check(old.path)
        with pytest.raises(quorate.UsageError, match="same client"):
            ann.transaction(under=new)
    with pytest.raises(quorate.HoldLostBefore, match="released"):
        async with bob.transaction(under=new) as change:
            change.set("/data", b"late")
    assert (await bob.get("/data")).data == b"ann"


DELAY_MS = 1_500
HOLDER = f"""
import sys, quorate
with quorate.connect_sync(sys.argv[1], session_timeout_ms=4_000) as client:
    with client.lock("/released", delay_ms=600_000):
        pass
    client.lock("/withheld", delay_ms=600_000).acquire()
    client.lock("/polled", delay_ms={DELAY_MS}).acquire()
    print(client.lock("/awaited", delay_ms={DELAY_MS}).acquire().path, flush=True)
    sys.stdin.read()
"""


def test_ch_5_a_dead_holders_lock_is_withheld(hosts, blocking):
    """After kill -9 of the holder, waiters and pollers wait for its delay, unless it released."""
    command, pipe = [sys.executable, "-c", HOLDER, hosts], subprocess.PIPE
    with subprocess.Popen(command, env=environment(), stdin=pipe, stdout=pipe, text=True) as holder:
        try:
            znode = holder.stdout.readline().strip()
            last_seen = time.monotonic()
        finally:
            holder.kill()
    assert holder.returncode == -signal.SIGKILL

    def is_gone():
        # The last time at which the session lived: a slow machine only makes it earlier.
        nonlocal last_seen
        asked = time.monotonic()
        blocking.sync()
        if blocking.exists(znode) is None:
            return True
        last_seen = asked
        return False

    def granted_at(acquire):
        wait_until(acquire, 60, "the lock is granted")
        return time.monotonic()

    ways = [
        functools.partial(blocking.lock("/awaited").acquire, timeout_ms=60_000),
        blocking.lock("/polled").try_acquire,
    ]
    with ThreadPoolExecutor(2) as pool:
        grants = pool.map(granted_at, ways)
        wait_until(is_gone, 60, "the holder's session ends")
        # Pollers go by the service's dates, which are coarser than this clock.
        assert (min(grants) - last_seen) * 1000 >= 0.8 * DELAY_MS
    assert blocking.count("/awaited") == 1
    assert blocking.lock("/withheld").try_acquire() is None
    assert blocking.lock("/released").try_acquire() is not None


@with_two_clients
async def test_a_cancelled_wait_leaves_nothing(ann, bob):
    """Whenever the cancellation or the timeout comes."""
    async with ann.lock("/l", note=b"ann") as hold:
        for step in range(20):
            waiter = asyncio.create_task(bob.lock("/l").acquire())
            await asyncio.sleep(step / 2_000)
            waiter.cancel()
            await asyncio.wait([waiter])
        for timeout_ms in (0, 20.5):
            with pytest.raises(quorate.TimedOutBefore):
                await bob.lock("/l", timeout_ms=timeout_ms).acquire()
        await bob.sync()
        await queued(bob, "/l", 1)
        assert await bob.lock("/l").contenders() == [(b"ann", hold.fence)]


@with_two_clients
async def test_foreign_and_deleted_znodes_block_nobody(ann, bob):
    """Znodes without an owner are ignored, and a deleted waiter queues again."""
    await ann.create("/l/readme", make_parents=True)
    await ann.create("/l/copied__lock__", sequential=True)
    async with ann.semaphore("/l", permits=2), ann.semaphore("/l", permits=2):
        pass
    async with ann.lock("/l"):
        waiter = asyncio.create_task(bob.lock("/l").acquire())
        await queued(ann, "/l", 4)
        await ann.delete(*await bob.ephemerals())
        await queued(ann, "/l", 4)
        assert not waiter.done()
    assert (await waiter).is_sure


@with_two_clients
async def test_what_comes_out_of_a_lost_block(ann, bob):
    """The loss is always reported, and hides neither a bug nor a cancellation from outside."""

    async def swallows(_):
        with suppress(asyncio.CancelledError):
            await for_ever()

    async def fails(_):
        try:
            await for_ever()
        finally:
            raise KeyError("bug")

    async def is_cancelled_too(hold):
        hold.on_lost(asyncio.current_task().cancel)
        await for_ever()

    async def nests(_):
        async with ann.lock("/inner"), asyncio.TaskGroup() as group:
            group.create_task(for_ever())

    async def run(body, expected):
        with pytest.raises(expected):
            async with ann.lock("/l") as hold:
                deleting = asyncio.create_task(bob.delete(hold.path))
                await body(hold)
        await deleting
        assert asyncio.current_task().cancelling() == (expected is asyncio.CancelledError)

    for body, expected in [
        (lambda _: for_ever(), quorate.HoldLostMeanwhile),
        (swallows, quorate.HoldLostMeanwhile),
        (nests, quorate.HoldLostMeanwhile),
        (fails, KeyError),
        (is_cancelled_too, asyncio.CancelledError),
    ]:
        await asyncio.create_task(run(body, expected))
    async with ann.lock("/inner") as hold:
        await hold.release()
    assert not hold.lost


@with_two_clients
async def test_closing_ends_holds_and_waits(ann, bob):
    """No caller is left waiting, or believing that it holds."""
    hold = await ann.lock("/l").acquire()
    waiter = asyncio.create_task(ann.lock("/l").acquire())
    await queued(bob, "/l", 2)
    await ann.close()
    assert hold.lost == "the client was closed"
    for late in (waiter, ann.lock("/l").acquire()):
        with pytest.raises(quorate.ClientClosed):
            await late
    await hold.release()


@pytest.mark.short
@with_two_clients
async def test_a_semaphore_admits_as_many_as_it_has_permits(ann, bob):
    """Any holder's release admits the next, and a different number is an error."""
    holds = [await ann.semaphore("/s", permits=3).acquire() for _ in range(3)]
    for leaving in (0, 2, 1):
        assert await bob.semaphore("/s", permits=3).try_acquire() is None
        waiter = asyncio.create_task(bob.semaphore("/s", permits=3).acquire())
        await queued(ann, "/s", 4)
        await holds.pop(leaving).release()
        holds.append(await waiter)
    with pytest.raises(quorate.UsageError, match="permits=3, not 4"):
        await bob.semaphore("/s", permits=4).acquire()
    await queued(bob, "/s", 3)


# ---- the other recipes ---------------------------------------------------------------------------


@pytest.mark.short
@with_two_clients
async def test_ch_11_a_primary_is_elected_announced_and_replaced(ann, bob):
    """Observers learn each leader's address and fence; a deposed leader stands again."""
    terms, resign = asyncio.Queue(), asyncio.Event()

    async def work(term):
        terms.put_nowait(term)
        await resign.wait()
        return term.fence

    leaders = bob.election("/e").leaders()
    assert await anext(leaders) is None
    first = asyncio.create_task(ann.election("/e", note=b"ann:80").run(work))
    term = await terms.get()
    assert await anext(leaders) == quorate.Contender(b"ann:80", term.fence)
    second = asyncio.create_task(bob.election("/e", note=b"bob:80").run(work))
    await queued(ann, "/e", 2)
    await bob.delete(term.path)
    assert await anext(leaders) == (b"bob:80", (await terms.get()).fence)
    await term.wait_over()  # her node may tell her later than his tells him
    await queued(ann, "/e", 2)
    resign.set()
    assert term.fence < await second < await first


@with_two_clients
async def test_work_that_fails_resigns_and_raises(ann, bob):
    """Even if the error is the loss of some other hold."""

    async def work(_):
        raise quorate.HoldLostMeanwhile("another lock")

    with pytest.raises(quorate.HoldLost, match="another lock"):
        await ann.election("/e").run(work)
    with pytest.raises(quorate.UsageError, match="async def"):
        await ann.election("/e").run(lambda _: None)
    assert await ann.election("/e").leader() is None


@pytest.mark.short
@with_two_clients
async def test_a_barrier_opens_for_whole_groups_again_and_again(ann, bob):
    """A party that gave up does not count, and no party gets a round ahead."""
    for _ in range(3):
        with pytest.raises(TimeoutError):
            await ann.barrier("/b", parties=3).wait(timeout_ms=50)
        while ann._engine.core.participants:
            await asyncio.sleep(0.01)
    arrivals = []

    async def party(client):
        for number in range(5):
            arrivals.append(number)
            async with client.barrier("/b", parties=3):
                assert arrivals.count(number) == 3

    await asyncio.gather(party(ann), party(bob), party(bob))
    await asyncio.gather(*(ann.barrier("/b", parties=3).wait() for _ in range(9)))
    await queued(ann, "/b", 0)
    first = asyncio.create_task(ann.barrier("/b", parties=2).wait())
    await queued(bob, "/b", 1)
    with pytest.raises(quorate.UsageError, match="parties=2, not 3"):
        await bob.barrier("/b", parties=3).wait()
    await queued(bob, "/b", 1)
    await asyncio.gather(first, bob.barrier("/b", parties=2).wait())


@pytest.mark.short
@with_two_clients
async def test_ch_10_members_come_and_go_with_their_clients(ann, bob):
    """Observers hear of it, a deleted member returns, and a holder sees conflicting requests."""
    changes = ann.members("/web").changes()
    assert await anext(changes) == []
    async with ann.members("/web").join(b"a"), ann.lock("/l"), ann.watch("/l") as requests:
        assert await anext(changes) == [b"a"]
        await bob.members("/web").join(b"b").open()
        assert await anext(changes) == [b"a", b"b"]
        await bob.delete(*await ann.ephemerals("/web"))
        await queued(ann, "/web", 2)
        assert await anext(changes) == [b"b", b"a"]
        await bob.lock("/l").try_acquire()
        assert (await requests.next()).kind is quorate.EventKind.CHILDREN
        await bob.close()
        assert await anext(changes) == [b"a"]
    assert await anext(changes) == []


@with_two_clients
async def test_follow_never_shows_an_old_value(ann, bob):
    """It reports absence, deletion and recreation, and is silent while nothing changes."""
    async with ann.follow("/v") as values:
        assert await anext(values) is None
        written = await bob.update("/v", lambda old: repr(old).encode())
        assert await anext(values) == written == (b"None", written.stat)
        await bob.create("/v/child")
        with pytest.raises(quorate.TimedOut):
            await values.next(timeout_ms=50)
        await bob.delete("/v", recursive=True)
        await bob.create("/v", b"again")
        await ann.sync()
        assert (await anext(values)).data == b"again"
        await bob.delete("/v")
        assert await anext(values) is None
    assert [value async for value in values] == []


@pytest.mark.short
@with_two_clients
async def test_follow_never_goes_back_and_reaches_the_last_value(ann, bob):
    """While another client writes without a pause, versions only rise."""

    async def write():
        for number in range(40):
            await bob.set("/v", b"%d" % number)

    async with ann.follow("/v") as values:
        await bob.ensure("/v")
        writing, versions = asyncio.create_task(write()), []
        while versions[-1:] != [40]:
            if (value := await anext(values)) is not None or versions:
                versions.append(value.stat.version)
        await writing
    assert versions == sorted(set(versions))


@pytest.mark.short
@with_two_clients
async def test_a_counter_loses_no_addition(ann, bob):
    """Every caller gets a number of its own."""
    assert await ann.counter("/a/n").get() == 0
    sums = await asyncio.gather(*(client.counter("/a/n").add(1) for client in [ann, bob] * 15))
    assert sorted(sums) == list(range(1, 31))
    await ann.set("/a/n", b"text")
    with pytest.raises(quorate.UsageError, match="not a counter"):
        await ann.counter("/a/n").add(1)


@pytest.mark.short
def test_a_transaction_reports_what_it_created(blocking):
    """The Stat is the one that a read gives."""
    blocking.ensure("/")
    with blocking.transaction() as change:
        made = [change.create("/a", b"abc"), change.create("/b", ephemeral=True)]
        change.set("/", b"dated")
    assert blocking.children_data("/") == {
        "a": (b"abc", made[0].value.stat),
        "b": (b"", made[1].value.stat),
    }


def test_two_kinds_of_watch_on_a_path_report_each_change_once(blocking):
    """Whether the service keeps both or replaces the first."""
    blocking.ensure("/w")
    with blocking.watch("/w") as flat, blocking.watch("/w", recursive=True):
        blocking.create("/w/a")
        blocking.set("/w", b"end")
        assert [next(flat).kind.value for _ in range(2)] == ["children", "changed"]


# ---- threads, and kazoo --------------------------------------------------------------------------


def test_a_thread_is_notified_of_a_loss(blocking):
    """By a callback that may use the client, by ``wait_over``, and at the end of the block."""
    lost = threading.Event()
    lock = blocking.lock("/l")
    with pytest.raises(quorate.HoldLostMeanwhile, match="deleted"), lock as hold:
        with pytest.raises(quorate.UsageError, match="not reentrant"), lock:
            pass
        hold.on_lost(lambda: blocking.exists("/") and lost.set())
        assert not hold.wait_over(timeout_ms=1)
        blocking.delete(hold.path)
        assert hold.wait_over()
        assert lost.wait(30)
    fences = []

    def work(term):
        fences.append(term.fence)
        if len(fences) < 3:
            blocking.delete(term.path)
            term.wait_over()
        return len(fences)

    assert blocking.election("/e").run(work) == 3


@pytest.mark.short
def test_locks_exclude_kazoos_on_the_same_path(blocking, kazoo):
    """Threads of both libraries take turns; readers share; the counter is the same too."""
    blocking.ensure("/l")
    inside = []

    def work(make):
        for _ in range(15):
            with make("/l"):
                inside.append(make)
                blocking.sync()  # time for a second holder to come in
                assert len(inside) == 1
                inside.pop()

    with ThreadPoolExecutor(4) as pool:
        list(
            pool.map(
                work,
                [
                    blocking.lock,
                    functools.partial(blocking.lock, delay_ms=5),
                    kazoo.Lock,
                    kazoo.WriteLock,
                ],
            )
        )
    with blocking.lock("/l", shared=True, note=b"ours"), kazoo.ReadLock("/l", "theirs"):
        assert not kazoo.WriteLock("/l").acquire(blocking=False)
        assert kazoo.WriteLock("/l").contenders() == ["ours", "theirs"]
    with kazoo.WriteLock("/l"):
        assert blocking.lock("/l", shared=True).try_acquire() is None
    counter = kazoo.Counter("/n")
    counter += 5
    assert blocking.counter("/n").add(-7) == -2


def test_an_idle_hold_is_renewed_and_a_waiter_survives_its_node(ensemble, hosts):
    """The lease grows again without any call; a waiter whose node is killed still gets its turn."""
    with quorate.connect_sync(hosts) as ann, quorate.connect_sync(hosts) as bob:
        hold = ann.lock("/l").acquire()
        assert ann.hangup_timeout_ms == (500 if ensemble.system == "quorate" else 0)
        until = time.monotonic() + hold.sure_for_ms / 1000
        wait_until(lambda: time.monotonic() + hold.sure_for_ms / 1000 > until + 0.5, 30, "renewed")
        assert hold.is_sure
        with ThreadPoolExecutor(1) as pool:
            waiter = pool.submit(bob.lock("/l").acquire, timeout_ms=90_000)
            wait_until(lambda: ann.count("/l") == 2, 30, "bob waits")
            victim = ensemble.number_of(bob.server)
            ensemble.kill(victim)
            hold.release()
            assert waiter.result().fence > hold.fence
    ensemble.start(victim)
    ensemble.wait_serving()
