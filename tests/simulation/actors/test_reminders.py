"""Reminders of actors, in virtual time. Long waits are skipped by moving the worker's date."""

import asyncio
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

import quorate
from process.actors.stage import until
from process.behaviour.test_actor_reminders import HOUR, HOUR_MS, Clock, rung
from simulation.actors.stage import staged


@staged
async def test_setting_the_same_schedule_again_does_not_put_it_off(on):
    """A busy actor that sets it in every command would never be reminded."""
    worker, clock = await on.worker(Clock), on.client.actor("a", Clock)
    before = await clock.set(every_ms=HOUR_MS)
    on.skip(worker, HOUR_MS // 2)
    await clock.set(every_ms=HOUR_MS)
    on.skip(worker, HOUR_MS // 2 + 1_000)
    assert (await rung(clock, 1))[0] < before + 1.25 * HOUR


@staged
async def test_a_reminder_is_never_early(on):
    """Without a jump of the date, with ``after_ms`` and with ``at``."""
    await on.worker(Clock)
    before = await on.client.actor("a", Clock).set(after_ms=150)
    at = before.astimezone(ZoneInfo("Asia/Tokyo")) + timedelta(milliseconds=250)
    await on.client.actor("b", Clock).set(at=at)
    a, b = sorted(await on.noted("ring", 2))
    assert a.date >= a.due >= before + timedelta(milliseconds=150)
    assert b.date >= b.due == at


@staged
async def test_cron_follows_the_local_time_of_its_zone(on):
    """Also over both changes of summer time in a year."""
    worker, clock = await on.worker(Clock), on.client.actor("a", Clock)
    await clock.set(cron="0 9 1 * *", zone="Europe/Berlin", missed="all")
    on.skip(worker, 367 * 24 * HOUR_MS)
    local = [due.astimezone(ZoneInfo("Europe/Berlin")) for due in await rung(clock, 12)]
    assert {(due.day, due.hour, due.minute) for due in local} == {(1, 9, 0)}
    assert len({due.month for due in local}) == 12


@staged
async def test_a_reminder_that_raises_is_tried_again_and_a_refused_one_is_over(on):
    """Every try has the same id, and only the last changes the state."""
    await on.worker(Clock)
    clock = on.client.actor("a", Clock)
    on.broken.add("bug")
    await clock.set(after_ms=0)
    await on.noted("ring", 2)
    on.broken.clear()
    await on.emptied(Clock, "a", "alarms")
    (_,) = {call.id for call in on.notes.pop("ring")}
    on.broken.add("refusal")
    await clock.set(after_ms=0)
    await on.emptied(Clock, "a", "alarms")
    assert (len(on.notes["ring"]), len(await clock.read())) == (1, 1)


@staged
async def test_sleeping_actors_are_not_loaded_and_wake_eight_at_a_time(on):
    """A worker that takes them over reads no record until their reminders are due."""
    on.partitions = 1
    first = await on.worker(Clock)
    for number in range(20):
        await on.client.actor(str(number), Clock).set(after_ms=HOUR_MS)
    await first.close()
    second = await on.worker(Clock)
    await until(lambda: any(each.is_serving for each in second.core.partitions.values()))
    assert second.core.counts["loads"] == 0
    on.broken.add("slow")
    on.skip(second, HOUR_MS)
    await on.noted("slow", 8)
    await on.client.actor("awake", Clock).read()
    assert len(on.notes["slow"]) == 8
    on.open("slow")
    assert len({call.key for call in await on.noted("slow", 20)}) == 20


@staged
async def test_an_alarm_that_was_deleted_by_hand_is_made_again(on):
    """The actor's next change of it is saved all the same."""
    await on.worker(Clock)
    clock = on.client.actor("a", Clock)
    await clock.set(after_ms=HOUR_MS)
    await on.client.delete(*await on.paths(Clock, "a", "alarms"))
    await clock.set(after_ms=2 * HOUR_MS)
    assert len(await on.paths(Clock, "a", "alarms")) == 1


@staged
async def test_a_wrong_reminder_fails_its_command(on):
    """Each error names what is wrong, and nothing is saved."""
    await on.worker(Clock)
    clock, now = on.client.actor("a", Clock), datetime.now(UTC)
    for when, text in [
        ({}, "say when"),
        ({"after_ms": -1}, "after_ms"),
        ({"every_ms": 0}, "every_ms"),
        ({"at": now.replace(tzinfo=None)}, "time zone"),
        ({"at": now, "after_ms": 1}, "at most one"),
        ({"cron": "soon"}, "soon"),
        ({"cron": "@daily", "zone": "Atlantis"}, "Atlantis"),
        ({"every_ms": 1, "missed": "skip"}, "missed"),
    ]:
        with pytest.raises(quorate.UsageError, match=text):
            await clock.set(**when)
    for name, text in [("read", "query"), ("set_other", "after_ms"), ("rung", "command of self")]:
        with pytest.raises(quorate.UsageError, match=text):
            await clock.set_wrong(name)
    assert await on.znode(Clock, "a") is None


@staged
async def test_a_query_sees_the_reminder_whose_alarm_is_gone(on):
    """Others can see that save before the worker hears of it."""
    client, clock = await on.connect(), on.client.actor("a", Clock)
    await on.worker(Clock, client=client)
    on.broken.add("slow")
    await clock.set(after_ms=0)
    (call,) = await on.noted("slow")
    with on.server.deafen(client):
        on.open("slow")
        await on.emptied(Clock, "a", "alarms")
        reading = asyncio.create_task(clock.read())
        await asyncio.sleep(0.1)
    assert await reading == [call.due]
