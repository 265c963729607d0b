"""``quorate actors delete``, beside a worker and without one."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage
from quorate.cli.actors.changes import delete
from quorate.protocol import actor_records as records
from simulation.actors.stage import staged


@dataclass
class Jar:
    coins: int = 0

    @quorate.command
    async def add(self, gate: str = "") -> int:
        self.coins += 1
        quorate.remind(self.add, name="later", after_ms=86_400_000)
        if gate:
            await stage().gate(gate)
        return self.coins

    @quorate.query
    async def get(self) -> int:
        return self.coins


async def deleted(on):
    return await delete(on.client, await on.place(Jar, "a"), 5_000)


@staged
async def test_a_deletion_takes_its_turn_among_the_commands(on):
    """No query sees the old state afterwards, and the next command finds a new actor."""
    await on.worker(Jar)
    jar = on.client.actor("a", Jar)
    assert (await jar.add(), await jar.get()) == (1, 1)
    running = asyncio.ensure_future(jar.add("gate"))
    await on.noted("gate")
    deleting = asyncio.ensure_future(deleted(on))
    await asyncio.sleep(0.1)
    on.open("gate")
    assert (await running, await deleting) == (2, True)
    await on.emptied(Jar, "a", "state")
    assert await on.paths(Jar, "a", "alarms") == []
    assert (await deleted(on), await jar.get(), await jar.add()) == (False, 0, 1)


@staged
async def test_an_actor_that_cannot_be_loaded_can_be_deleted(on):
    """Unless its znode is no record of this release."""
    await on.worker(Jar)
    jar, path = on.client.actor("a", Jar), (await on.place(Jar, "a")).path("state")
    await on.client.create(path, b"text")
    with pytest.raises(quorate.CallFailed, match="other data"):
        await deleted(on)
    await on.client.set(path, records.encode(records.Record(records.State(b"\x80", 0, version=9))))
    with pytest.raises(quorate.CallFailed, match="version 9"):
        await jar.get()
    assert (await deleted(on), await jar.add()) == (True, 1)


@pytest.mark.parametrize("is_recent", [True, False])
@staged
async def test_a_deletion_without_a_worker_lets_no_repeat_run(on, is_recent):
    """Recent answers stay until the next worker removes them; of others the date stays."""
    worker = await on.worker(Jar)
    await on.client.actor("a", Jar).add()
    await worker.close()
    ((date_ms, _),) = (answers := (await on.record(Jar, "a")).answers).values()
    on.client._engine.actors.ahead_ms = 0 if is_recent else 600_000
    assert (await deleted(on), await deleted(on)) == (True, False)
    if is_recent:
        assert await on.record(Jar, "a") == records.Record(answers=answers)
        worker = await on.worker(Jar)
        await asyncio.sleep(0.1)
        on.skip(worker, 600_000)
        await on.emptied(Jar, "a", "state")
    states = (await on.place(Jar, "a")).path("state").rpartition("/")[0]
    assert (await on.client.get(states)).data == b"%d" % date_ms
    assert (await on.znode(Jar, "a"), await on.paths(Jar, "a", "alarms")) == (None, [])
