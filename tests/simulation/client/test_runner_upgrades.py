"""Edits of users' classes at feature level 3, where runners try and make the conversions."""

import asyncio

from quorate.lab.mutants.mutant import Patches
from quorate.objects.classes import register
from quorate.objects.runner import core
from quorate.objects.timers import Timers
from quorate.tree.objects import classes, outcomes
from support.edited_diary import Diary as Edited
from support.mutants import catches
from support.slow_diary import Diary
from support.upgraded_diary import DRAWS, DiaryV3, DiaryV4
from support.virtual_time import in_virtual_time, until

KINDS = {cls: register(cls, is_checked=False) for cls in (Diary, Edited, DiaryV3, DiaryV4)}

with_diaries = in_virtual_time(
    objects=(KINDS[Diary],),
    find_class=lambda _, number: next(it for it in KINDS.values() if number in it.fingerprints()),
)


def offer(cluster, cls):
    """As if the node had been started with this code, but without a restart."""
    cluster.tree().host.classes[b"Diary"] = KINDS[cls]


async def switch(cluster, cls):
    offer(cluster, cls)
    await until(lambda: cluster.tree().state.classes[b"Diary"].kind is KINDS[cls])


def wakes_no_call_at_a_switch(patches):
    def switching(*given):
        with Patches() as meanwhile:
            meanwhile.put(Timers, "set", lambda *_: None)
            original(*given)

    original = patches.put(classes, "switch", switching)


@catches(wakes_no_call_at_a_switch)
@with_diaries
async def test_a_parked_call_is_tried_under_the_new_code(cluster, ann):
    """Although its object needs no conversion."""
    waiting = asyncio.create_task(ann.object("/diary", Diary).take("a"))
    await asyncio.sleep(0.1)
    await switch(cluster, Edited)
    await asyncio.sleep(1)
    assert waiting.done()
    assert await waiting == -1


def takes_effects_of_other_code(patches):
    def is_current(state, transcript, zxid):
        return original(state, transcript._replace(version=state.classes[b"Diary"].version), zxid)

    original = patches.put(outcomes, "is_current", is_current)


@catches(takes_effects_of_other_code)
@with_diaries
async def test_a_command_runs_again_if_its_class_is_switched_meanwhile(cluster, ann):
    """No answer of the old code follows the switch in the log."""
    diary = ann.object("/diary", Diary)
    await diary.write(7)
    taking = asyncio.create_task(diary.take("a", 450))
    await asyncio.sleep(0.1)
    leader = cluster.leader()
    run = classes.switch_to(cluster.tree().state, KINDS[Edited], leader.replica.leadership.epoch)
    leader.core.service.submissions.add_run(run)
    offer(cluster, Edited)
    assert await taking == -1


def answers_from_its_own_conversion(patches):
    def ask(self, path, number, call, _is_present):
        return original(self, path, number, call, False)

    original = patches.put(core.Runner, "_ask", ask)


@with_diaries
async def test_the_next_switch_waits_until_the_objects_are_converted(cluster, ann):
    """The next code lacks that conversion."""
    diaries = [ann.object(f"/diary{number}", Diary) for number in range(4)]
    await asyncio.gather(*(each.write(400) for each in diaries))
    await switch(cluster, DiaryV3)
    await switch(cluster, DiaryV4)
    assert [await each.read() for each in diaries] == [[400, 3]] * 4


@catches(answers_from_its_own_conversion)
@with_diaries
async def test_a_query_waits_for_the_conversion_that_counts(cluster, ann):
    """Each run of this one gives another result."""
    diary = ann.object("/diary", Diary)
    await diary.write(300)
    DRAWS[:] = range(100)
    try:
        await switch(cluster, DiaryV3)
        first = await diary.read()
        await asyncio.sleep(1)
        assert await diary.read() == first != [300]
    finally:
        DRAWS.clear()


@with_diaries
async def test_a_conversion_that_hangs_holds_the_switch_back(cluster, ann):
    """The old code serves meanwhile, and the switch follows when the object is gone."""
    await ann.object("/bad", Diary).write(1_000_000)
    offer(cluster, DiaryV3)
    reason = await until(lambda: cluster.tree().host.waiting_for[b"Diary"])
    assert "held back: /bad cannot be converted: its conversion was ended" in reason
    assert await ann.object("/good", Diary).write(0) == [0]
    for _ in range(20):
        await asyncio.wait_for(ann.object("/bad", Diary).note(1), 0.1)
        await asyncio.sleep(0.5)
    await ann.delete("/bad")
    await switch(cluster, DiaryV3)
    assert await ann.object("/good", Diary).read() == [0, 3]
