"""Locks in ordinary programs: shutdown, threads, and what a timeout means."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import anyio
import pytest
from fastapi.concurrency import run_in_threadpool

import quorate
from quorate.client import clock
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def other(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def path(request):
    return "/" + quorate.escape(request.node.name)


def stays_held(client, path):
    """Whether a contender waits in vain for a while."""
    try:
        client.lock(path).acquire(timeout_ms=150).release()
    except quorate.TimedOut:
        return True
    return False


def becomes_free(client, path):
    """Whether a contender gets the lock well before a lease of 40 s has passed."""
    client.lock(path).acquire(timeout_ms=20_000).release()
    return True


def patient(connect, server):
    return connect(server.hosts, session_timeout_ms=40_000)


def run(main):
    return asyncio.run(asyncio.wait_for(main, PATIENCE))


# ---- shutdown ----------------------------------------------------------------------------------


@pytest.mark.short
def test_closing_waits_for_a_leader_in_another_thread(server, other, path):
    """The work is told at once and its calls are refused, but its term is not passed on."""
    leads = threading.Event()

    def work(term):
        leads.set()
        assert term.wait_over(timeout_ms=PATIENCE * 1000)
        assert client.state is quorate.State.CLOSED
        with pytest.raises(quorate.ClientClosed):
            client.get("/")
        seen.append(stays_held(other, path))

    seen = []
    with ThreadPoolExecutor() as pool:
        with patient(quorate.connect_sync, server) as client:
            election = pool.submit(client.election(path).run, work)
            assert leads.wait(PATIENCE)
        assert seen == [True]
        assert isinstance(election.exception(), quorate.ClientClosed)
    assert becomes_free(other, path)


def test_closing_ends_the_waits_of_the_work_and_frees_other_queues(server, other, path):
    """Otherwise work that follows a znode would hold up every shutdown for a lease."""
    follows = threading.Event()

    def work():
        with client.lock(path):
            for _ in client.follow(f"{path}-setting"):
                follows.set()
            wait_until(lambda: len(busy.contenders()) == 1, PATIENCE, "the queue")

    busy = other.lock(f"{path}-busy")
    with busy, ThreadPoolExecutor() as pool:
        with patient(quorate.connect_sync, server) as client:
            holder, waiter = pool.submit(work), pool.submit(client.lock(busy.path).acquire)
            assert follows.wait(PATIENCE)
            wait_until(lambda: len(busy.contenders()) == 2, PATIENCE, "the queue")
        assert isinstance(waiter.exception(), quorate.ClientClosed)
        assert isinstance(holder.exception(), quorate.HoldLostMeanwhile)


def test_closing_gives_up_on_work_that_never_ends(server, other, path):
    """After one lease, so that a program can always exit."""
    holds, may_end = threading.Event(), threading.Event()

    def work():
        with client.lock(path):
            holds.set()
            may_end.wait(PATIENCE)

    with ThreadPoolExecutor() as pool:
        with quorate.connect_sync(server.hosts, session_timeout_ms=1_500) as client:
            block = pool.submit(work)
            assert holds.wait(PATIENCE)
        assert becomes_free(other, path)
        assert not block.done()
        may_end.set()


def test_a_block_that_closes_its_client_keeps_the_lock_to_its_end(server, other, path):
    """As when a signal handler closes the client. It must not wait for itself."""
    threads = threading.active_count()
    client = patient(quorate.connect_sync, server).open()
    with pytest.raises(quorate.HoldLostMeanwhile, match="closed"), client.lock(path) as hold:
        client.close()
        assert not hold.is_sure
        assert stays_held(other, path)
    assert threading.active_count() <= threads
    assert becomes_free(other, path)


@pytest.mark.parametrize(
    "how",
    [
        "cancel",
        "cancel twice",
        "close",
        "own pool",
        "timeout",
        "anyio",
        "anyio abandons",
        "anyio timeout",
    ],
)
def test_a_thread_that_outlives_its_wait_keeps_the_lock(server, other, path, how):
    """Cancelling ``to_thread`` does not stop the thread."""
    began, cancelled, seen = threading.Event(), threading.Event(), []

    def step(hold):
        began.set()
        if how != "anyio":  # from 4.17 on, it keeps the cancelled task in the block by itself
            wait_until(lambda: not hold.is_sure, PATIENCE, "the end of the hold")
        assert cancelled.wait(PATIENCE)
        seen.append(stays_held(other, path))

    async def work(client, pool):
        async with client.lock(path) as hold:
            if how == "anyio abandons":
                call = anyio.to_thread.run_sync(step, hold, abandon_on_cancel=True)
            elif "anyio" in how:
                call = asyncio.create_task(run_in_threadpool(step, hold))
            else:
                call = asyncio.get_running_loop().run_in_executor(pool, step, hold)
            if "timeout" in how:
                await asyncio.to_thread(began.wait, PATIENCE)
                call.cancel()
            else:
                await call

    async def main(pool):
        async with patient(quorate.connect, server) as client:
            task = asyncio.create_task(work(client, pool if how == "own pool" else None))
            await asyncio.to_thread(began.wait, PATIENCE)
            for _ in range(0 if how == "close" or "timeout" in how else 1 + ("twice" in how)):
                task.cancel()
                await asyncio.sleep(0.01)
            cancelled.set()
            if how not in ("close", "cancel twice"):
                await asyncio.wait([task])
                assert seen == [True]
        assert seen == [True]
        await asyncio.gather(task, return_exceptions=True)

    with ThreadPoolExecutor() as pool:
        run(main(pool))
    assert becomes_free(other, path)


@pytest.mark.parametrize("how", ["gather", "nested tasks"])
def test_a_thread_that_is_abandoned_indirectly_keeps_the_lock(server, other, path, how):
    """Its own wait is not cancelled, or not yet, when the block ends."""
    began, seen = threading.Event(), []

    def step():
        began.set()
        seen.append(stays_held(other, path))

    async def nested():
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.wait_for(asyncio.to_thread(step), PATIENCE))

    async def main():
        async with patient(quorate.connect, server) as client:
            with suppress(ZeroDivisionError):
                async with client.lock(path):
                    if how == "gather":
                        await asyncio.gather(
                            run_in_threadpool(step), asyncio.to_thread(divmod, 1, 0)
                        )
                    task = asyncio.create_task(nested())
                    await asyncio.to_thread(began.wait, PATIENCE)
                    task.cancel()
            assert seen == [True]

    run(main())


def test_a_thread_of_anyio_that_a_background_task_awaits_keeps_no_lock(server, path, caplog):
    """The program has chosen to let it outlive the block."""
    began, may_end = threading.Event(), threading.Event()

    async def main():
        async with quorate.connect(server.hosts) as client:
            async with client.lock(path):
                step = lambda: began.set() or may_end.wait(PATIENCE)
                task = asyncio.create_task(run_in_threadpool(step))
                await asyncio.to_thread(began.wait, PATIENCE)
            assert not await client.lock(path).contenders()
            may_end.set()
            assert await task

    run(main())
    assert "still runs" not in caplog.text


def test_a_thread_that_never_ends_is_given_up_with_a_warning(server, path, caplog):
    """After a lease. The work itself has ended well, so its result stands."""
    may_end = threading.Event()

    async def work(_term):
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(may_end.wait, PATIENCE), 0.2)
        return "done"

    async def main():
        async with quorate.connect(server.hosts, session_timeout_ms=1_500) as client:
            assert await client.election(path).run(work) == "done"
            may_end.set()

    run(main())
    assert "still runs after a lease" in caplog.text


def test_a_block_does_not_wait_for_threads_of_others(server, other, path):
    """Neither for a background task that it started, nor for a cancelled call outside it."""
    may_end = threading.Event()

    async def main():
        async with patient(quorate.connect, server) as client:
            outside = asyncio.create_task(asyncio.to_thread(may_end.wait, PATIENCE))
            async with client.lock(path):
                background = asyncio.create_task(asyncio.to_thread(may_end.wait, PATIENCE))
                await client.sync()
                outside.cancel()
            assert not background.done()
            assert becomes_free(other, path)
            may_end.set()
            assert await background

    run(main())


def test_a_hold_ends_when_the_machine_wakes(server, path, monkeypatch):
    """The loop's own timers would fire seconds later. Nothing comes from the node to help."""

    async def main():
        async with patient(quorate.connect, server) as client:
            hold, real = await client.lock(path).acquire(), clock._now_ns
            await client.sync()
            lost = asyncio.Event()
            hold.on_lost(lost.set)
            monkeypatch.setattr(clock, "_now_ns", lambda: real() + 3_600 * 10**9)
            await asyncio.wait_for(lost.wait(), 5)  # the next renewal is due after 9 s

    run(main())


# ---- whose hold --------------------------------------------------------------------------------


def test_the_halves_of_a_dependency_may_run_in_any_threads(other, path):
    """Each request releases its own permit, and two may begin in one thread."""
    permits = other.semaphore(path, permits=3)

    @contextmanager
    def dependency():
        with permits as hold:
            yield hold

    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as two:
        requests = [dependency() for _ in range(3)]
        holds = [
            thread.submit(request.__enter__).result()
            for thread, request in zip((one, two, one), requests, strict=True)
        ]
        for ended, thread in enumerate((two, one, two), 1):
            thread.submit(requests[ended - 1].__exit__, None, None, None).result()
            assert [hold.is_sure for hold in holds] == [False] * ended + [True] * (3 - ended)


def test_an_exit_may_be_closed_outside_its_loop(hosts):
    """The collector does that to a task that was dropped with its loop."""
    with asyncio.Runner() as runner:
        client = quorate.connect(hosts)

        async def begin_to_exit():
            await client.open()
            lock = client.lock("/closed-exit")
            await lock.__aenter__()
            steps = lock.__aexit__(None, None, None)
            steps.send(None)
            return steps

        runner.run(begin_to_exit()).close()
        assert runner.run(client.lock("/closed-exit").acquire(timeout_ms=10_000)).is_sure
        runner.run(client.close())


# ---- errors ------------------------------------------------------------------------------------


@pytest.mark.parametrize("fault", ["cut", "stop"])
@pytest.mark.usefixtures("short_log")
def test_an_outage_is_not_a_busy_lock(server, fault):
    """Whether the node refuses connections or only falls silent; and it is no reason to skip."""
    with quorate.connect_sync(server.hosts) as client, getattr(server, fault)():
        lock = client.lock("/l", timeout_ms=200)
        with pytest.raises(quorate.TimedOutUnreachable):
            lock.acquire()
        with pytest.raises(quorate.TimedOutUnreachable), lock.if_free():
            pass
