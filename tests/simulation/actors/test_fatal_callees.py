"""A callee that ends its worker sometimes takes its caller's along, as when they share one."""

import asyncio
from dataclasses import dataclass
from itertools import product

import pytest

import quorate
from process.actors.stage import stage, until
from simulation.actors.stage import staged


@dataclass
class Bomb:
    async def explode(self) -> None:
        stage().note("deaths")
        await stage().gate("never")

    async def tick(self) -> None:
        await asyncio.sleep(1)


@dataclass
class Relay:
    async def relay(self) -> None:
        await quorate.actor("b", Bomb).explode()

    async def visit(self) -> None:
        await quorate.actor(quorate.this_call().key, Bomb).tick()


def kill(worker):
    for peer in list(worker.core._peers):  # or it would tell its callers
        peer.close("dead")
    worker.abort()


@pytest.mark.sampled
@pytest.mark.parametrize("shared", list(product([False, True], repeat=5)), ids=str)
@staged
async def test_a_fatal_callee_ends_at_most_six_workers(on, shared):
    """Whichever of the deaths make its caller forget the earlier ones."""
    workers = {cls: await on.worker(cls) for cls in (Relay, Bomb)}
    call = asyncio.create_task(on.client.actor("a", Relay, timeout_ms=600_000).relay())
    for count, is_shared in enumerate([*shared, not shared[-1], None]):
        await until(lambda count=count: call.done() or len(on.notes["deaths"]) > count)
        if call.done():
            break
        assert count < 6
        dead = [Relay, Bomb] if is_shared else [Bomb]
        for cls in dead:
            kill(workers[cls])
        for cls in dead:
            workers[cls] = await on.worker(cls)
    with pytest.raises(quorate.OutcomeUnknown, match="set aside"):
        await call
    assert len(on.notes["deaths"]) >= 3


@staged
async def test_commands_whose_callees_share_that_worker_are_not_set_aside(on):
    """They lose it as often, until each runs alone."""
    await on.worker(Relay)
    calls = [on.client.actor(key, Relay).visit() for key in "uvwxyz"]
    ends = asyncio.gather(on.client.actor("a", Relay).relay(), *calls, return_exceptions=True)
    for count in range(3):
        worker = await on.worker(Bomb)
        await until(lambda count=count: len(on.notes["deaths"]) > count)
        await asyncio.sleep(0.5)
        kill(worker)
    await on.worker(Bomb)
    fatal, *others = await ends
    assert ("set aside" in str(fatal), others) == (True, [None] * 6)
