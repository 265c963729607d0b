"""An actor comes back after idleness, and after the death of its process. On a real node."""

import asyncio
import sys

import pytest

import quorate
from process.actors.stage import staged, until
from simulation.actors.test_lifecycle import Meter
from support.harness import environment

pytestmark = pytest.mark.process


@pytest.mark.short
@staged
async def test_gr_5_an_idle_actor_leaves_memory_and_comes_back(on):
    """Its fields are as saved; attributes with an underscore were not undone, and begin anew."""
    worker, meter = await on.worker(Meter), on.client.actor("a", Meter)
    await meter.add(5)
    with pytest.raises(quorate.Refused):
        await meter.add(-9)
    on.skip(worker, 200_000)
    assert await meter.get() == (5, [5, -9])
    on.skip(worker, 300_001)
    await until(lambda: not worker.core.active)
    assert (await meter.get(), on.notes["life"]) == ((5, []), ["+a", "-a", "+a"])


MORTAL = """
import asyncio, dataclasses, sys, quorate

@quorate.named("Meter")
@dataclasses.dataclass
class Meter:
    count: int = 0

    async def add(self, amount: int, *, is_last: bool = False) -> int:
        self.count += amount
        return self.count

    async def add_at(self, gate: str) -> int:
        self.count += 1
        print(quorate.this_call().id, flush=True)
        await asyncio.Event().wait()

async def main():
    async with quorate.connect(sys.argv[1]) as client, quorate.worker(client, [Meter]):
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


@staged
async def test_gr_4_after_kill_9_an_actor_answers_elsewhere_from_its_last_save(on):
    """The call in flight is answered too, and changes the state once."""
    pipes = {"stdin": asyncio.subprocess.PIPE, "stdout": asyncio.subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", MORTAL, on.hosts, env=environment(), **pipes
    )
    try:
        meter = on.client.actor("a", Meter)
        await meter.add(10)
        call = asyncio.create_task(meter.add_at("gate"))
        first_id = (await process.stdout.readline()).decode().strip()
    finally:
        process.kill()
        await process.communicate()
    on.open("gate")
    await on.worker(Meter)
    assert (await call, [each.id for each in on.notes["gate"]]) == (11, [first_id])
