"""Workers and calls while the cluster or a group is down, or a link is dead or slow."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import until
from quorate.actors.core.peer import Peer
from quorate.client.core.actors.link import Link
from quorate.lab.simulation.workloads.actors.connections import Side
from quorate.protocol.shards import range_of
from simulation.actors.stage import staged, staged_in_two_groups
from support.mutants import catches


@dataclass
class Tally:
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count


@quorate.named("Tally")
@dataclass
class Edited(Tally):
    note: str = ""


@staged
async def test_a_worker_starts_in_an_outage_and_joins_after_it(on):
    """One that was closed meanwhile never joins."""
    with on.server.stop():
        async with asyncio.timeout(3):
            await on.worker(Tally, client=await on.connect(wait=False))
            await (await on.worker(Tally, client=await on.connect(wait=False))).close()
        await asyncio.sleep(45)
    assert await on.client.actor("a", Tally).add() == 1
    await asyncio.sleep(5)
    assert len(await on.client.children("/actors/Tally/workers")) == 1


@staged
async def test_a_late_refusal_is_logged_and_raised_by_wait(on, caplog):
    """Without an outage, opening raises it."""
    await on.client.ensure("/actors/Tally")
    await on.client.set("/actors/Tally", b"foreign")
    with pytest.raises(quorate.UsageError, match="not the znode of a class"):
        await on.worker(Tally, client=await on.connect(wait=False))
    with on.server.stop():
        worker = await on.worker(Tally, client=await on.connect(wait=False))
    with pytest.raises(quorate.UsageError, match="not the znode of a class"):
        await worker.wait()
    (error,) = [each for each in caplog.records if each.levelname == "ERROR"]
    assert "not the znode of a class" in error.message


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("fault", "is_saving", "seconds"),
    [("stop", False, 3), ("pause", False, 3), ("stop", True, 5), ("pause", True, 10)],
)
@staged
async def test_a_worker_stops_promptly_in_an_outage(on, fault, is_saving, seconds):
    """A save delays that, most of all while the node is only silent."""
    worker = await on.worker(Tally, client=await on.connect(session_timeout_ms=10_000))
    await (tally := on.client.actor("a", Tally)).add()
    with getattr(on.server, fault)():
        call = asyncio.ensure_future(tally.add() if is_saving else asyncio.sleep(0, 2))
        await asyncio.sleep(0.1)
        await asyncio.wait_for(worker.close(), seconds)
    await on.worker(Tally)
    assert await call == 2


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["stop", "pause"])
@pytest.mark.parametrize("members_group", [1, 2])
@staged_in_two_groups
async def test_with_a_group_down_a_worker_serves_the_others(on, members_group, fault):
    """It does so even if that group has the list of workers, and shares all when it is back."""
    on.partitions, keys = 8, {}
    await (await on.worker(Tally)).close()
    await on.client.move("/actors/Tally", group=members_group, ranges=[range_of(b"workers")])
    for key in map(str, range(30)):
        keys[await on.client.group_of((await on.place(Tally, key)).path("state"))] = key
    with getattr(on.server, fault)(on.server.leader(2)):
        async with asyncio.timeout(15):
            workers = [await on.worker(Edited), await on.worker(Edited)]
            assert await (await on.connect()).actor(keys[1], Tally).add() == 1
        await asyncio.sleep(40)
    assert await on.client.actor(keys[2], Tally).add() == 1
    await until(lambda: [len(each.core.partitions) for each in workers] == [4, 4])


@pytest.mark.long
@staged_in_two_groups
async def test_a_new_class_is_served_while_a_group_is_down(on):
    """Its partitions are spread when the group is back."""
    on.partitions = 8
    with on.server.stop(on.server.leader(2)):
        async with asyncio.timeout(10):
            await on.worker(Tally)
            assert {await on.client.actor(str(n), Tally).add() for n in range(30)} == {1}
        await asyncio.sleep(45)
    await asyncio.sleep(30)
    assert {await on.client.actor(str(n), Tally).add() for n in range(30)} == {2}
    assert {await on.client.group_of(f"/actors/Tally/{n}") for n in range(8)} == {1, 2}


@staged
async def test_a_call_gives_up_a_connection_that_died_silently_after_ten_seconds(on):
    """As when a firewall forgets it while it is idle; the call then takes a new one."""
    await on.worker(Tally)
    caller, loop = await on.connect(), asyncio.get_running_loop()
    assert await caller.actor("a", Tally).add() == 1
    await asyncio.sleep(20)
    on.server.tcp.strike("sever", 0)
    start = loop.time()
    assert await caller.actor("a", Tally).add() == 2
    assert 10 <= loop.time() - start < 11


@dataclass
class Echo:
    @quorate.query
    async def echo(self, data: bytes) -> bytes:
        return data


def worker_waits_for_the_whole_frame(patches):
    patches.put(Peer, "_on_part_of_frame", lambda _: None)


def caller_waits_for_the_whole_frame(patches):
    patches.put(Link, "_on_part_of_frame", lambda _: None)


@catches(worker_waits_for_the_whole_frame, caller_waits_for_the_whole_frame)
@staged
async def test_a_large_call_on_a_slow_link_is_no_silence(on):
    """It takes 20 s in each direction, and so would a probe and its answer."""
    await on.worker(Echo)
    caller, loop, write = await on.connect(), asyncio.get_running_loop(), Side.write
    actor, data = caller.actor("a", Echo, timeout_ms=60_000), bytes(400_000)
    await actor.echo(b"")

    def write_slowly(side, whole):
        for at in range(0, len(whole), 10_000):
            part = whole[at : at + 10_000]
            free_us = max(side.other.arrival_us, on.server.world.now_us)
            side.other.arrival_us = free_us + 50 * len(part)
            write(side, part)

    start = loop.time()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Side, "write", write_slowly)
        answers = await asyncio.gather(actor.echo(data), return_exceptions=True)
    assert answers == [data]
    assert 40 <= loop.time() - start < 41
