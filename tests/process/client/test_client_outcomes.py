"""``DidNotHappen`` is never said of a barrier, a join or a timed-out delete that had an effect.

The simulator covers the barrier's core. These tests cover what the two clients add to it.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack

import pytest

import quorate
from process.behaviour.test_calls import NO_DELETE
from quorate.client import driver
from quorate.client.core import session
from support.harness import PATIENCE, wait_until

pytestmark = pytest.mark.process


@pytest.fixture
def patient(monkeypatch):
    """A withdrawal is confirmed in time, however slow the machine is."""
    for module in (driver, session):
        monkeypatch.setattr(module, "CLOSE_TIMEOUT_MS", int(PATIENCE * 1_000))


def play(hosts, scenario):
    """Run ``scenario(ann, bob)``."""

    async def run():
        async with asyncio.timeout(2 * PATIENCE), AsyncExitStack() as stack:
            clients = [quorate.connect(hosts, session_timeout_ms=40_000) for _ in range(2)]
            await scenario(*[await stack.enter_async_context(each) for each in clients])

    asyncio.run(run())


async def queued(client, path, count):
    """Wait until a path has this many children."""
    while True:
        await client.sync()
        stat = await client.exists(path)
        if (stat.num_children if stat else 0) == count:
            return
        await asyncio.sleep(0.01)


def go_deaf(client):
    """Let its parties miss that they are counted, as if the event were still on its way."""
    for party in client._engine.core.participants:
        party.on_event = lambda *_: None


async def asleep(client, path, **options):
    """Start the first party, and return its task once it waits for an event."""
    task = asyncio.create_task(client.barrier(path, 2).wait(**options))
    while not is_asleep(client):
        await asyncio.sleep(0.01)
    return task


def is_asleep(client):
    core = client._engine.core
    runs = list(core.participants.runs.items())
    return any(party.path and run.answers is None for party, run in runs) and not core.traffic


# ---- barriers ------------------------------------------------------------------------------------


@pytest.mark.usefixtures("patient")
def test_a_timeout_at_the_last_arrival_gives_both_parties_the_same_answer(ensemble):
    """Whichever is first, the withdrawal or the count, decides for both."""

    async def party(client, path, late_ms, timeout_ms):
        await asyncio.sleep(late_ms / 1000)
        try:
            await client.barrier(path, 2).wait(timeout_ms=timeout_ms)
        except quorate.TimedOutBefore:
            return False
        return True

    async def scenario(ann, bob):
        for late_ms in range(20):
            path = f"/race-{late_ms}"
            first, last = await asyncio.gather(
                party(ann, path, 0, 20), party(bob, path, late_ms, 0)
            )
            assert first == last
            await queued(ann, path, 0)

    play(ensemble.hosts, scenario)


@pytest.mark.usefixtures("patient")
def test_a_party_that_does_not_wait_passes_only_as_the_last_one(ensemble):
    """``timeout_ms=0`` opens a barrier at which the others wait."""

    async def scenario(ann, bob):
        with pytest.raises(quorate.TimedOutBefore):
            await bob.barrier("/now", 2).wait(timeout_ms=0)
        first = await asleep(ann, "/now")
        await bob.barrier("/now", 2, timeout_ms=0).wait()
        await first

    play(ensemble.hosts, scenario)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("how", ["cancel", "close"])
def test_a_party_that_is_stopped_passes_exactly_if_it_was_counted(ensemble, how, is_counted):
    """A cancellation that comes too late strikes at the next await."""
    path, passed = f"/{how}-{is_counted}", []

    async def party(client):
        await client.barrier(path, 2).wait()
        passed.append(True)
        if how == "cancel":
            await asyncio.Event().wait()

    async def scenario(ann, bob):
        first = asyncio.create_task(party(ann))
        while not is_asleep(ann):
            await asyncio.sleep(0.01)
        go_deaf(ann)
        if is_counted:
            await bob.barrier(path, 2).wait()
        if how == "cancel":
            first.cancel()
        else:
            await ann.close()
        (outcome,) = await asyncio.gather(first, return_exceptions=True)
        closed = type(None) if is_counted else quorate.ClientClosed
        assert type(outcome) is (asyncio.CancelledError if how == "cancel" else closed)
        assert bool(passed) is is_counted
        await queued(bob, path, 0)

    play(ensemble.hosts, scenario)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("is_counted", [False, True])
@pytest.mark.parametrize("how", ["interrupt", "close"])
def test_a_blocking_party_that_is_stopped_knows_if_it_was_counted(server, how, is_counted):
    """Ctrl-C passes through after the withdrawal, with a note if that came too late."""
    path, main = f"/blocking-{how}-{is_counted}", threading.get_ident()

    def stop():
        wait_until(lambda: is_asleep(ann), PATIENCE, "the first party waits")
        go_deaf(ann)
        if is_counted:
            bob.barrier(path, 2).wait()
        if how == "close":
            ann.close()
        else:
            signal.pthread_kill(main, signal.SIGUSR1)

    before, outcome = signal.signal(signal.SIGUSR1, signal.default_int_handler), None
    try:
        with (
            quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as ann,
            quorate.connect_sync(server.hosts, session_timeout_ms=40_000) as bob,
            ThreadPoolExecutor() as pool,
        ):
            stopping = pool.submit(stop)
            try:
                ann.barrier(path, 2).wait(timeout_ms=PATIENCE * 1_000)
            except (KeyboardInterrupt, quorate.ClientClosed) as error:
                outcome = error
            stopping.result()
            assert is_counted or not (bob.exists(path) and bob.children(path))
    finally:
        signal.signal(signal.SIGUSR1, before)
    if how == "close":
        assert (outcome is None) is is_counted
    else:
        notes = [f"barrier {path}: this party has passed"] if is_counted else []
        assert (type(outcome), getattr(outcome, "__notes__", [])) == (KeyboardInterrupt, notes)


def test_a_party_that_is_cut_off_is_told_that_the_others_may_pass(server, monkeypatch):
    """And so they do. A closing client does not wait for the end of the outage either."""
    monkeypatch.setattr(driver, "CLOSE_TIMEOUT_MS", 50)
    monkeypatch.setattr(session, "CLOSE_TIMEOUT_MS", 50)

    async def scenario(ann, bob):
        first = await asleep(ann, "/cut")
        with server.cut(ann):
            with pytest.raises(quorate.TimedOutMeanwhile, match="the others may pass"):
                await ann.barrier("/elsewhere", 2).wait(timeout_ms=10)
            await bob.barrier("/cut", 2).wait()
            await ann.close()
            with pytest.raises(quorate.ConnectionLost, match="the others may pass"):
                await first

    play(server.hosts, scenario)


@pytest.mark.usefixtures("patient")
def test_a_party_that_may_not_delete_its_znode_is_never_refused(ensemble):
    """It may be counted after it has given up, and one that has passed gets no ``NoAuth``."""

    async def scenario(ann, bob):
        await ann.create("/sticky", acl=NO_DELETE)
        with pytest.raises(quorate.OutcomeUnknown, match="the others may pass"):
            await ann.barrier("/sticky", 2).wait(timeout_ms=0)
        await bob.barrier("/sticky", 2).wait()

    play(ensemble.hosts, scenario)


# ---- other calls of several steps ----------------------------------------------------------------


def test_a_join_whose_create_was_sent_may_have_happened(server):
    """Others list the member although its call has timed out; it then leaves by itself."""

    async def scenario(ann, bob):
        async with bob.members("/web").join(b"bob"):
            transport = ann._engine._links[ann._engine.core]._transport
            transport.pause_reading()
            with pytest.raises(quorate.TimedOutMeanwhile, match="others may see"):
                await ann.members("/web").join(b"ann", timeout_ms=10).open()
            await queued(bob, "/web", 2)
            transport.resume_reading()
            await queued(bob, "/web", 1)
        await ann.close()
        with pytest.raises(quorate.ClientClosed):
            await ann.members("/web").join(b"ann").open()

    play(server.hosts, scenario)


def test_a_recursive_delete_that_times_out_halfway_may_have_happened(server, monkeypatch):
    """Its time is up after the descendants are gone, before the last request is sent."""

    async def scenario(ann, _bob):
        await ann.create("/slow/child", make_parents=True)
        delete_below = ann._delete_below

        async def use_up_the_time(*arguments):
            answers = await delete_below(*arguments)
            monkeypatch.setattr("quorate.client.client.left", lambda _due_ms: 0)
            return answers

        ann._delete_below = use_up_the_time
        with pytest.raises(quorate.TimedOutMeanwhile, match="a part of /slow"):
            await ann.delete("/slow", recursive=True, timeout_ms=PATIENCE * 1_000)
        assert await ann.children("/slow") == []

    play(server.hosts, scenario)
