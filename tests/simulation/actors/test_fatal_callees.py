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


@dataclass
class Relay:
    async def relay(self) -> None:
        await quorate.actor("b", Bomb).explode()


@pytest.mark.parametrize("shared", list(product([False, True], repeat=4)), ids=str)
@staged
async def test_a_fatal_callee_ends_at_most_five_workers(on, shared):
    """Whichever of the deaths make its caller forget the earlier ones."""
    workers = {cls: await on.worker(cls) for cls in (Relay, Bomb)}
    call = asyncio.create_task(on.client.actor("a", Relay, timeout_ms=600_000).relay())
    for count, is_shared in enumerate([*shared, not shared[-1], None]):
        await until(lambda count=count: call.done() or len(on.notes["deaths"]) > count)
        if call.done():
            break
        assert count < 5
        dead = [Relay, Bomb] if is_shared else [Bomb]
        for cls in dead:
            for peer in list(workers[cls].core._peers):  # or it would tell its callers
                peer.close("dead")
            workers[cls].abort()
        for cls in dead:
            workers[cls] = await on.worker(cls)
    with pytest.raises(quorate.OutcomeUnknown, match="set aside"):
        await call
    assert len(on.notes["deaths"]) >= 3
