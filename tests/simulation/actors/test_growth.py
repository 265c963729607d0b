"""Actors, callers and workers that have gone leave nothing behind. In virtual time."""

import asyncio
import weakref
from dataclasses import dataclass
from datetime import timedelta

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.actors.core.activation import Activation
from quorate.actors.core.executor import Executor
from quorate.actors.core.hold import Hold
from quorate.actors.core.record import ANSWER_KEEP_MS
from quorate.actors.core.wakeups import WAKING_MAX, WakeupSchedule
from quorate.client.core.actors.link import Link
from simulation.actors.stage import staged
from simulation.actors.test_records import Courier, Wallet, is_gone
from support.mutants import catches
from support.no_cycles import without_the_collector


@staged
async def test_a_deleted_actor_goes_although_its_caller_never_confirms(on, monkeypatch):
    """As when the caller is killed. The worker forgets that caller too."""
    monkeypatch.setattr(Link, "confirm", lambda _: None)
    worker, killed = await on.worker(Wallet), await on.connect()
    await killed.actor("a", Wallet).put(5), await killed.actor("a", Wallet).close()
    await killed.close()
    await asyncio.sleep(0.1)
    assert not await is_gone(on, "a")
    on.skip(worker, ANSWER_KEEP_MS)
    await asyncio.sleep(0.1)
    assert await is_gone(on, "a")
    assert not (worker.core.active or worker.core._peers or worker.core._trusted)


def leaves_inherited_records(patches):
    patches.put(WakeupSchedule, "wake_stored", lambda _: iter(()))


@catches(leaves_inherited_records)
@staged
async def test_the_record_of_an_actor_without_fields_goes_after_its_worker_has_died(on):
    """But not while its caller may still ask for the answer."""
    worker = await on.worker(Wallet, Courier)
    await on.client.actor("c", Courier).carry()
    worker.abort()
    worker = await on.worker(Courier, idle_ms=100)
    await asyncio.sleep(0.5)
    assert (await on.record(Courier, "c")).answers
    on.skip(worker, ANSWER_KEEP_MS)
    await asyncio.sleep(0.1)
    assert await is_gone(on, "c", Courier)


@dataclass
class Ringer:
    async def carry(self) -> None:
        await quorate.actor("a", Wallet).put(1)

    async def wind(self) -> None:
        quorate.remind(self.carry, at=quorate.this_call().date + timedelta(seconds=1))


@staged
async def test_a_due_reminder_does_not_wait_for_the_records_that_a_worker_has_left(on, monkeypatch):
    """Those actors are loaded only to remove their records, which is not urgent."""
    on.partitions, woken, wake = 1, [], Activation.wake
    worker = await on.worker(Wallet, Ringer)
    for number in range(2 * WAKING_MAX):
        await on.client.actor(str(number), Ringer).carry()
    await on.client.actor("due", Ringer).wind()
    worker.abort()
    await asyncio.sleep(2)
    monkeypatch.setattr(Activation, "wake", lambda it: (woken.append(it.actor.key), wake(it)))
    await on.worker(Wallet, Ringer)
    await until(lambda: len(woken) > 2 * WAKING_MAX)
    assert woken[0] == "due"


def keeps_cycles(patches):
    patches.put(Executor, "close", lambda _: None)


@catches(keeps_cycles)
@staged
async def test_an_activation_is_freed_without_the_collector(on):
    """That does not run in an idle worker."""
    worker = await on.worker(Wallet, idle_ms=200)
    await on.client.actor("a", Wallet).give("b", 1)
    held = worker.core.partitions.values()
    references = [weakref.ref(each) for it in held for each in it.active.values()]
    with without_the_collector():
        await until(lambda: not worker.core.active)
        assert [each() for each in references] == [None, None]


def keeps_partitions(patches):
    patches.put(Hold, "close", lambda _: None)


@catches(keeps_cycles, keeps_partitions)
@staged
async def test_a_lost_partition_is_freed_without_the_collector(on):
    """With its actors. Each expired session would add to the worker's memory."""
    worker = await on.worker(Wallet)
    await on.client.actor("a", Wallet).give("b", 1)
    await asyncio.sleep(1)
    references = [
        weakref.ref(each)
        for it in worker.core.partitions.values()
        for each in (it, it.lock, it.wakeups, it.wakeups._watch, *it.active.values())
    ]
    with without_the_collector():
        await on.server.expire(worker._client)
        await asyncio.sleep(30)
        assert worker.core.counts["holds_lost"]
        assert not [each() for each in references if each()]


@dataclass
class Sleeper:
    async def wait(self, gate: str) -> None:
        await stage().gate(gate)


@staged
async def test_methods_that_share_a_timer_each_get_their_whole_time(on):
    """The first has set that timer, and has ended."""
    on.partitions, now = 1, asyncio.get_running_loop().time
    await on.worker(Sleeper, call_timeout_ms=500)
    on.open("open")
    await on.client.actor("first", Sleeper).wait("open")

    async def taken(delay):
        await asyncio.sleep(delay)
        began = now()
        with pytest.raises(quorate.CallFailed, match="more than 500 ms"):
            await on.client.actor(str(delay), Sleeper).wait("shut")
        return now() - began

    assert await asyncio.gather(*map(taken, (0.1, 0.3, 1))) == pytest.approx([0.5] * 3, abs=0.05)
