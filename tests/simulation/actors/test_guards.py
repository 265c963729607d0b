"""Calls of actors and messages to them, from the block of a hold."""

import asyncio
from dataclasses import dataclass, field

import pytest

import quorate
from process.behaviour.test_actor_messages import Log
from quorate.actors.core.batch import Batch
from quorate.client.actors import handles
from quorate.client.actors.host import DriverHost
from quorate.objects import context, shipped
from simulation.actors.stage import staged
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time


@dataclass
class Slow:
    total: int = 0

    @quorate.command
    async def add(self, seconds: int) -> None:
        await asyncio.sleep(seconds)
        self.total += 1

    @quorate.query
    async def read(self) -> int:
        return self.total


def saves_without_the_callers_holds(patches):
    patches.put(Batch, "_commit", lambda self, parts: self._hold.commit(parts))


@catches(saves_without_the_callers_holds)
@staged
async def test_a_call_whose_hold_is_lost_while_it_runs_is_not_saved(on):
    """Its caller is a task that nobody cancels. The worker drops the state in its memory."""
    await on.worker(Slow)
    client = await on.connect()
    slow = client.actor("a", Slow)
    with pytest.raises(quorate.HoldLostMeanwhile):
        async with client.lock("/l"):
            await slow.add(0)
            late = asyncio.create_task(slow.add(3))
            await asyncio.sleep(1)
            await on.server.expire(client)
            await asyncio.sleep(60)
    with pytest.raises(quorate.HoldLostBefore):
        await late
    assert await slow.read() == 1


@staged
async def test_a_call_that_outlives_a_released_hold_is_not_saved(on):
    """It would take effect under the next holder."""
    await on.worker(Slow)
    slow = on.client.actor("a", Slow)
    async with on.client.lock("/l"):
        late = asyncio.create_task(slow.add(2))
        await asyncio.sleep(1)
    with pytest.raises(quorate.HoldLostBefore):
        await late
    assert await slow.read() == 0


@staged
async def test_the_block_of_a_lost_hold_sends_no_message_and_its_worker_goes_on(on):
    """The worker is opened in that block, and inherits no guard."""
    client = await on.connect()
    log = client.actor("a", Log)

    async def send_late(hold):
        await hold.wait_over()
        await client.send(log.add, "late")

    with pytest.raises(quorate.HoldLostMeanwhile):
        async with client.lock("/l") as hold:
            await on.worker(Log)
            await client.send(log.add, "in time")
            late = asyncio.create_task(send_late(hold))
            await on.server.expire(client)
            await asyncio.sleep(60)
    with pytest.raises(quorate.HoldLostBefore):
        await late
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["in time"]


def lets_another_client_send(patches):
    patches.put(handles, "require_order", lambda *_: None)


@catches(lets_another_client_send)
@staged
async def test_another_client_sends_no_message_in_a_block(on):
    """Nothing would keep it from arriving after the next holder has entered."""
    holder, other = await on.connect(), await on.connect()
    async with holder.lock("/l"):
        with pytest.raises(quorate.UsageError, match="another client has the hold"):
            await other.send(other.actor("a", Log).add, "unchecked")


@dataclass
class Hotel:
    rooms: shipped.Semaphore = field(default_factory=shipped.Semaphore)

    @quorate.command
    async def book(self) -> int | None:
        return self.rooms.try_acquire()


@catches(rewritten(context.session_lease, "IN_ACTOR.get() is not None", "False"))
@staged
async def test_a_semaphore_in_an_actor_needs_a_named_lease(on):
    """No session would ever end the permit."""
    await on.worker(Hotel)
    with pytest.raises(quorate.Refused, match="name a lease_ms"):
        await on.client.actor("h", Hotel).book()


@catches(rewritten(DriverHost.post, "guard.released()", "()"))
@in_virtual_time()
async def test_a_message_is_not_saved_after_its_block_has_ended(client):
    """It takes several round trips, and ``gather`` raises after the first."""
    with pytest.raises(quorate.NoNode):
        async with client.lock("/lock"):
            send = asyncio.create_task(client.send(client.actor("a", Log).add, "late"))
            await asyncio.gather(send, client.get("/missing"))
    with pytest.raises(quorate.HoldLostBefore, match="its block has ended"):
        await send
