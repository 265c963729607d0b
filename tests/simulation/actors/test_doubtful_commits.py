"""An actor that hears no outcome of its transaction keeps a late commit out."""

import asyncio
from dataclasses import dataclass

import quorate
from process.actors.stage import stage
from simulation.actors.stage import staged
from support.mutants import catches


@dataclass
class Sleeper:
    @quorate.command
    async def set_alarm(self) -> None:
        quorate.remind(self.ring, after_ms=3_000)

    @quorate.command
    async def ring(self) -> None:
        stage().note("ring")


@dataclass
class Porter:
    @quorate.command
    async def arrange(self) -> None:
        await quorate.actor("ann", Sleeper).set_alarm()
        await stage().gate("joined")


@catches("leaves-a-doubtful-commit-open")
@staged
async def test_a_commit_in_doubt_sets_no_reminder_that_its_worker_misses(on):
    """The transaction runs again, and the callee then hears of its commit."""
    await on.worker(Porter)
    callee = await on.worker(Sleeper)
    call = asyncio.create_task(on.client.actor("bob", Porter).arrange())
    await on.noted("joined")
    for peer in list(callee.core._peers):
        peer.close("the network has failed")
    await asyncio.sleep(1)
    on.open("joined")
    await call
    await asyncio.sleep(10)
    assert len(on.notes["ring"]) == 1
