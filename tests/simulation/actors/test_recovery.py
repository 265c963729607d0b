"""Actors after a recovery: a partition is a hold, and so waits for the old leases."""

import asyncio

from process.behaviour.test_actor_reminders import Clock
from simulation.actors.stage import staged


@staged
async def test_a_worker_takes_its_partitions_again_after_the_wait(on):
    """It serves no call before, and needs no restart."""
    await on.worker(Clock)
    await on.client.actor("a", Clock).set(after_ms=3_600_000)
    group, loop = on.server.groups[1], asyncio.get_running_loop()
    group.disaster(1, "recover")
    began = loop.time()
    group.restart(1)
    client = await on.connect(request_timeout_ms=90_000)
    await client.actor("a", Clock, timeout_ms=90_000).set(after_ms=3_600_000)
    assert loop.time() - began >= 60
