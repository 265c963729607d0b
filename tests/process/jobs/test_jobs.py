"""``client.job`` among threads and forks. The simulator has the faults of its core."""

import asyncio
import queue
import subprocess
import sys
import threading
import time
from contextlib import closing
from datetime import timedelta
from functools import partial
from itertools import count

import pytest

import quorate
from process.behaviour.test_jobs import Gate
from quorate.protocol import job_record
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process

PATHS = (f"/jobs/{number}" for number in count())


@pytest.fixture
def client(server):
    with quorate.connect_sync(server.hosts) as client:
        yield client


@pytest.fixture
def path():
    return next(PATHS)


def record_of(client, path):
    return job_record.decode(client.get(f"{path}/__job__").data)


def on_loop(server, program):
    async def main():
        async with asyncio.timeout(PATIENCE), quorate.connect(server.hosts) as client:
            return await program(client)

    return asyncio.run(main())


def kinds_of_work(seen):
    def function(run):
        seen.put((run, run.hold.wait_over(timeout_ms=0), threading.current_thread().name))

    async def coroutine(run, _extra=None):
        seen.put((run, await run.hold.wait_over(timeout_ms=0), threading.current_thread().name))

    class Callable:
        async def __call__(self, run):
            await coroutine(run)

    return {
        "function": function,
        "coroutine": coroutine,
        "partial": partial(coroutine, _extra=1),
        "object": Callable(),
        "lambda": lambda run: coroutine(run, 1),
    }


@pytest.mark.parametrize("kind", kinds_of_work(None))
def test_both_clients_take_every_kind_of_work(server, client, path, kind):
    """Coroutines run on the asyncio client's loop, all else in a thread; the hold fits either."""
    seen = queue.Queue()
    work = kinds_of_work(seen)[kind]
    with client.job(path, work, every_ms=20, zone="Asia/Kolkata"):
        run, is_over, thread = seen.get(timeout=PATIENCE)
    assert (is_over, thread, run.hold.is_sure) == (False, "quorate-job", False)
    assert run.due.utcoffset() == timedelta(hours=5, minutes=30)

    async def program(client):
        seen.queue.clear()
        async with client.job(path, work, every_ms=20):
            return await asyncio.to_thread(seen.get, timeout=PATIENCE)

    _, is_over, thread = on_loop(server, program)
    assert (is_over, thread) == (False, "quorate-job" if kind == "function" else "MainThread")


def test_a_lost_hold_cancels_a_coroutine_but_waits_for_its_thread(server, client, path):
    """The next run begins only when the thread that the cancelled one left behind has ended."""
    gate = Gate()

    async def program(client):
        async with client.job(path, partial(asyncio.to_thread, gate), every_ms=20):
            run = await asyncio.to_thread(gate.next)
            await client.delete(run.hold.path)
            await run.hold.wait_over()
            await asyncio.sleep(0.2)
            assert gate.runs.empty()
            gate.may_end.set()
            await asyncio.to_thread(gate.next)

    on_loop(server, program)
    assert "its znode was deleted" in record_of(client, path).error.text


@pytest.mark.parametrize("how", ["gather", "cancelled twice"])
def test_a_run_that_raises_waits_for_its_thread(server, path, how):
    """Also if nobody has cancelled the call, or if the event loop cancels that wait."""
    gate, tasks = Gate(), []

    async def work(run):
        tasks.append(asyncio.current_task())
        other = asyncio.to_thread(divmod, 1, how != "gather")
        await asyncio.gather(asyncio.to_thread(gate, run), other)

    async def program(client):
        async with client.job(path, work, every_ms=20):
            await asyncio.to_thread(gate.next)
            for _ in range(2):
                if how != "gather":
                    tasks[0].cancel()
                await asyncio.sleep(0.2)
            runs = len(tasks)
            gate.may_end.set()
            await asyncio.to_thread(gate.next)
        return runs

    assert on_loop(server, program) == 1


@pytest.mark.parametrize("how", ["raises", "is cancelled", "is cancelled afterwards"])
def test_the_thread_that_a_run_waits_for_is_told_to_stop(server, path, how, caplog):
    """Otherwise each would wait for the other, and the program could not exit."""
    began, told = threading.Event(), queue.Queue()

    def step(run):
        began.set()
        told.put(run.hold.wait_over(timeout_ms=5_000))

    async def work(run):
        loop = asyncio.get_running_loop()
        call = loop.run_in_executor(None, step, run)
        await asyncio.to_thread(began.wait, PATIENCE)
        if how == "raises":
            raise ValueError
        loop.call_soon(asyncio.current_task().cancel)
        if how == "is cancelled":
            await call
        call.cancel()

    async def program(client):
        async with client.job(path, work, every_ms=200):
            return await asyncio.to_thread(told.get, timeout=PATIENCE)

    assert on_loop(server, program)
    assert ("failed" in caplog.text) == (how == "raises")


def test_closing_the_client_first_waits_for_the_run(server, client, path):
    """The thread is told, no other run begins before its end, and the end is recorded."""
    gate, later = Gate(), Gate()
    later.may_end.set()
    first = quorate.connect_sync(server.hosts, session_timeout_ms=40_000).open()
    job = first.job(path, gate, every_ms=20).open()
    run = gate.next()
    with client.job(path, later, every_ms=20):
        closer = threading.Thread(target=first.close)
        closer.start()
        assert run.hold.wait_over(timeout_ms=PATIENCE * 1000)
        time.sleep(0.2)
        assert later.runs.empty()
        gate.may_end.set()
        closer.join()
        job.close()
        assert later.next().due > run.due
    assert "the client was closed" in record_of(client, path).error.text
    with pytest.raises(quorate.ClientClosed):
        job.open()


def test_a_cancelled_coroutine_behind_a_lambda_is_interrupted(server, path, caplog):
    """Like a visible ``async def``: the work has not failed."""
    began = asyncio.Event()

    async def work():
        began.set()
        asyncio.current_task().cancel()
        await asyncio.sleep(PATIENCE)

    async def program(client):
        async with client.job(path, lambda _: work(), every_ms=20):
            await began.wait()
            began.clear()
            await began.wait()

    on_loop(server, program)
    assert "was interrupted" in caplog.text
    assert "failed" not in caplog.text


def test_the_work_can_close_its_own_job(client, path):
    """That does not wait for itself."""
    runs = []
    job = client.job(path, lambda run: runs.append(run) or job.close(), every_ms=20)
    with job:
        wait_until(lambda: runs and client.children(path) == ["__job__"], PATIENCE, "the job's end")
    assert len(runs) == 1


FORKS_AND_EXITS = """
import os, sys, threading, quorate

began = threading.Event()
client = quorate.connect_sync(sys.argv[1]).open()
job = client.job(sys.argv[2], lambda run: began.set() or threading.Event().wait(), every_ms=20)
job.open()
began.wait()
if not os.fork():
    job.close()
    sys.exit()
assert os.wait()[1] == 0
assert len(client.children(sys.argv[2])) == 2
"""


def test_a_run_ends_with_its_process_and_is_not_repeated(server, client, path, caplog):
    """A forked child leaves the job alone, exit does not wait, and the successor records that."""
    arguments = [sys.executable, "-W", "ignore", "-c", FORKS_AND_EXITS, server.hosts, path]
    subprocess.run(arguments, check=True, timeout=PATIENCE)
    dead = record_of(client, path).last
    gate = Gate()
    gate.may_end.set()
    with client.job(path, gate, every_ms=20, missed="all"):
        assert round(gate.next().due.timestamp() * 1000) == dead.due_ms + 20
    assert f"was interrupted: '{dead.by}' died" in caplog.text
    assert dead.by in record_of(client, path).error.text


PRELOADED = """
import os, sys, threading, quorate

began = threading.Event()
client = quorate.connect_sync(sys.argv[1], lazy=True, session_timeout_ms=2_000)
job = client.job(sys.argv[2], lambda run: began.set() or threading.Event().wait(), every_ms=20)
if os.fork():
    sys.exit(os.wait()[1] != 0)
job.open()
began.wait()
print(os.getpid())
"""


def test_a_job_at_module_level_opens_in_a_forked_worker(server, client, path):
    """It runs in the child's own session, and a run that hangs does not keep the child alive."""
    arguments = [sys.executable, "-c", PRELOADED, server.hosts, path]
    done = subprocess.run(arguments, check=True, timeout=PATIENCE, capture_output=True, text=True)
    assert record_of(client, path).last.by.endswith(f":{done.stdout.strip()}")


def test_a_path_serves_one_job_and_no_lock_of_its_work(client, path):
    """Either would wait for ever, in silence."""
    with client.job(path, client.lock(path)(print), every_ms=50):
        with pytest.raises(quorate.UsageError, match="its own path"):
            client.job(path, print, every_ms=50).open()
        wait_until(lambda: client.exists(f"{path}/__job__"), PATIENCE, "a record")
        wait_until(lambda: record_of(client, path).error, PATIENCE, "a failure")
    assert "give the lock another one" in record_of(client, path).error.text


def test_work_that_closes_its_client_does_not_wait_for_itself(server, path):
    """The session lives until the run has ended."""
    client, sessions = quorate.connect_sync(server.hosts).open(), queue.Queue()

    def work(run):
        client.close()
        with quorate.connect_sync(server.hosts) as observer:
            sessions.put(observer.exists(run.hold.path))

    with client.job(path, work, every_ms=50):
        assert sessions.get(timeout=PATIENCE)
    client.close()


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import asyncio, sys, time, quorate

async def meet(run):
    arrived.append(run)
    while len(arrived) < 2:
        await asyncio.sleep(0.01)

arrived, works = [], [meet, meet, lambda run: time.sleep(600)]
with quorate.connect_sync(sys.argv[1]) as client:
    jobs = [
        client.job(f"{sys.argv[2]}/{number}", work, every_ms=2**31 - 1, timeout_ms=limit).open()
        for number, (work, limit) in enumerate(zip(works, [None, None, 100]))
    ]
    for job in jobs:
        job.run_now()
    for job in jobs:
        while not (runs := job.history()) or not runs[0].ended:
            time.sleep(0.02)
        print(runs[0].outcome, runs[0].error)
        job.close()
"""


def test_under_gevent_coroutines_run_together_and_a_limit_ends_a_greenlet(server, path):
    """Greenlets share one running loop, so each coroutine needs a real thread."""
    command = [sys.executable, "-c", UNDER_GEVENT, server.hosts, path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=True)
    assert done.stdout == "ok \nok \nfailed the run exceeded timeout_ms=100\n"


def test_a_time_limit_ends_the_wait_for_a_lock(server, client, path):
    """The job's client opens at its first use, and the request follows at once."""
    own = quorate.connect_sync(server.hosts)
    job = own.job(path, lambda _: own.lock(f"{path}-l").acquire(), cron="@yearly", timeout_ms=50)
    with closing(own), client.lock(f"{path}-l"):
        with job:
            job.run_now()
            wait_until(lambda: any(run.ended for run in job.history()), PATIENCE, "the run's end")
        wait_until(lambda: len(client.children(f"{path}-l")) == 1, PATIENCE, "one contender")
