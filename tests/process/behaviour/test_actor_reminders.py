"""Reminders of actors. Long waits are skipped by moving the worker's date."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Any

import quorate
from process.actors.stage import stage, staged_behaviour

HOUR_MS = 3_600_000


HOUR = timedelta(hours=1)


@dataclass
class Clock:
    rung: list[datetime] = field(default_factory=list)

    @quorate.command
    async def set(self, **when: Any) -> datetime:
        before = quorate.this_call().date
        quorate.remind(self.ring, **when)
        return before

    @quorate.command
    async def set_other(self, after_ms: int) -> None:
        quorate.remind(self.snooze, after_ms=after_ms)

    @quorate.command
    async def set_wrong(self, name: str) -> None:
        quorate.remind(getattr(self, name), after_ms=1)

    @quorate.command
    async def unset(self) -> None:
        quorate.forget(self.ring)

    @quorate.command
    async def ring(self) -> None:
        call = quorate.this_call()
        self.rung.append(call.due)
        stage().note("ring", call)
        if "bug" in stage().broken:
            raise ConnectionError
        if "refusal" in stage().broken:
            raise quorate.Refused("not now")
        if "slow" in stage().broken:
            await stage().gate("slow")

    @quorate.command
    async def snooze(self) -> None:
        stage().note("snooze")
        if len(stage().notes["snooze"]) < 3:
            quorate.remind(self.snooze, after_ms=0)

    @quorate.query
    async def read(self) -> list[datetime]:
        return self.rung


async def rung(clock, times):
    while len(found := await clock.read()) < times:
        pass
    return found


@staged_behaviour(short="secured-asyncio")
async def test_setting_a_reminder_again_replaces_it_and_forget_removes_it(on):
    """An actor has one alarm, for the first of its reminders."""
    worker = await on.worker(Clock)
    replaced, forgotten = on.client.actor("a", Clock), on.client.actor("b", Clock)
    for clock in (replaced, forgotten):
        await clock.set(after_ms=HOUR_MS)
    before = await replaced.set(after_ms=3 * HOUR_MS)
    await replaced.set_other(2 * HOUR_MS)
    await forgotten.unset()
    assert [len(await on.paths(Clock, key, "alarms")) for key in "ab"] == [1, 0]
    await on.move()
    on.skip(worker, 2 * HOUR_MS)
    await on.noted("snooze", 3)  # it sets itself again twice
    assert on.notes["ring"] == []
    on.skip(worker, HOUR_MS)
    await on.emptied(Clock, "a", "alarms")
    (due,) = await replaced.read()
    assert due >= before + 3 * HOUR


@staged_behaviour()
async def test_missed_occurrences_run_once_or_all(on):
    """Either way the period keeps its phase."""
    worker = await on.worker(Clock)
    once, each = on.client.actor("once", Clock), on.client.actor("all", Clock)
    await once.set(every_ms=HOUR_MS)
    await each.set(every_ms=HOUR_MS, missed="all")
    await on.move()
    on.skip(worker, 5 * HOUR_MS + HOUR_MS // 2)
    await rung(once, 1)
    await rung(each, 5)
    on.skip(worker, HOUR_MS)
    assert [b - a for a, b in pairwise(await rung(each, 6))] == [HOUR] * 5
    assert [b - a for a, b in pairwise(await rung(once, 2))] == [5 * HOUR]
    assert len({call.id for call in on.notes["ring"]}) == 8


@staged_behaviour()
async def test_a_reminder_whose_worker_ends_runs_again(on):
    """With the same id and date, and it changes the state once."""
    first, clock = await on.worker(Clock), on.client.actor("a", Clock)
    on.broken.add("slow")
    await clock.set(after_ms=0)
    await on.noted("slow")
    await on.move()
    first.abort()
    on.open("slow")
    await on.worker(Clock)
    await on.emptied(Clock, "a", "alarms")
    before, after = on.notes["ring"]
    assert (before.id, [before.due]) == (after.id, await clock.read())
