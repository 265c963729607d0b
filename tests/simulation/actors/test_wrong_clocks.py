"""A worker whose machine has a wrong date goes by the cluster's."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage
from quorate.client.actors.host import DriverHost
from quorate.client.core.jobs.cluster_date import ClusterDate
from simulation.actors.stage import staged, staged_in_two_groups
from support.mutants import catches, rewritten

DAY_MS = 86_400_000


@dataclass
class Trial:
    async def begin(self) -> None:
        quorate.remind(self.end, after_ms=30 * DAY_MS)
        quorate.remind(self.tick, every_ms=1_000)

    async def end(self) -> None:
        stage().note("end")

    async def tick(self) -> None:
        stage().note("tick")


@pytest.mark.sampled
@pytest.mark.parametrize("days", [40, -40])
@pytest.mark.parametrize("jumps", [False, True])
@staged_in_two_groups
async def test_a_wrong_date_neither_fires_nor_silences_reminders(on, caplog, days, jumps):
    """The clock is wrong from the start, or jumps later. The worker warns once."""
    worker = await on.worker(Trial)
    await on.client.actor("ann", Trial).begin()
    await worker.close()
    on.server.set_clock(client := await on.connect(), ahead_ms=0 if jumps else days * DAY_MS)
    worker = await on.worker(Trial, client=client)
    await on.noted("tick")
    on.server.set_clock(client, ahead_ms=days * DAY_MS)
    await on.client.actor("bob", Trial).begin()
    await asyncio.sleep(10)
    await worker.close()
    await on.worker(Trial)
    await asyncio.sleep(10)
    assert not on.notes["end"]
    assert 39 <= len(on.notes["tick"]) <= 43
    assert caplog.text.count("going by the cluster's") == 1


@pytest.mark.parametrize("loses_session", [False, True])
@staged
async def test_a_reading_is_renewed_after_a_suspend_that_no_clock_has_counted(on, loses_session):
    """New locks bring a reading, and so does the time."""
    host = (await on.worker(Trial, client=(client := await on.connect()))).core.host
    await on.client.actor("ann", Trial).tick()
    await asyncio.sleep(0.5)
    host.cluster_date.note(host.wall_ms() - DAY_MS, host.now_ms(), host.now_ms())
    assert host.date_ms() < host.wall_ms()
    await (on.server.expire(client) if loses_session else asyncio.sleep(6))
    await on.client.actor("ann", Trial).tick()
    assert host.date_ms() == host.wall_ms()


def test_a_slow_or_older_reading_condemns_no_right_clock():
    """The write has happened at some time between its request and its reply."""
    date = ClusterDate(60)
    date.note(5_000, 0, 300)
    date.note(1, 0, 200)
    assert [date.date_ms(it, 300) for it in (4_939, 5_300, 5_361)] == [5_000, 5_300, 5_000]


@pytest.mark.parametrize("ahead_ms", [30_000, -30_000, DAY_MS])
@catches(rewritten(DriverHost.post, "if message.delay_ms:", "if False:"))
@staged
async def test_a_delay_does_not_depend_on_the_clock_of_its_sender(on, ahead_ms):
    """It counts from the cluster's date."""
    await on.worker(Trial)
    on.server.set_clock(sender := await on.connect(), ahead_ms=ahead_ms)
    await sender.send(sender.actor("ann", Trial, delay_ms=10_000).end)
    await asyncio.sleep(9)
    assert not on.notes["end"]
    await asyncio.sleep(2)
    assert len(on.notes["end"]) == 1
