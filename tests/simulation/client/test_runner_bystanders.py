"""Calls that share a runner's work with an odd one get their own answers, in time."""

import asyncio

import pytest

import quorate
from quorate.lab.simulation.model.runners import Runners
from quorate.objects import codec
from quorate.objects.classes import register
from quorate.service.objects.runner_marks import Marks
from quorate.tree.objects import effects
from support.mutants import catches
from support.odd_classes import Gate, Large, SlowToMake
from support.slow_diary import Diary
from support.virtual_time import in_virtual_time

CLASSES = tuple(register(cls, is_checked=False) for cls in (Diary, Gate, Large, SlowToMake))
HANG_MS = 1_000_000


async def outcomes(*calls):
    return await asyncio.gather(*calls, return_exceptions=True)


async def finishes(call, seconds):
    task = asyncio.ensure_future(call)
    assert (await asyncio.wait([task], timeout=seconds))[0], f"no answer within {seconds} s"
    return task.result()


@in_virtual_time(objects=CLASSES)
async def test_a_call_runs_as_its_own_class_after_another_has_failed_to_create_the_object(ann):
    """Both are in one work, and their methods have one name."""
    gate, diary = ann.object("/x", Gate), ann.object("/x", Diary)
    await outcomes(ann.object("/a", Gate).note(1), ann.object("/b", Diary).note(1))
    refused, written = await outcomes(gate.note(-1), diary.note(7))
    assert (type(refused), written, await diary.read()) == (quorate.Refused, [7], [7])


@in_virtual_time(objects=CLASSES)
async def test_a_delay_or_an_error_that_msgpack_lacks_fails_no_other_call(ann):
    """An integer of over 64 bits, and a lone surrogate in a traceback."""
    odd, other = ann.object("/odd", Gate), ann.object("/other", Gate)
    waiting = asyncio.create_task(odd.take(1, 0, 1e20))
    failed, count = await outcomes(odd.look_up('"\\ud800"'), other.note(1))
    assert (type(failed), count) == (AttributeError, 1)
    await asyncio.gather(odd.note(1), waiting)


def has_no_suspects(patches):
    patches.put(Marks, "add_suspect", lambda *_: None)


@pytest.mark.long
@pytest.mark.parametrize("method", ["read", "write"])
def test_two_clients_that_repeat_a_hanging_call_only_delay_others_of_that_method(method):
    """Each end of the slow runner undoes all of its work."""

    def call(client, path, duration_ms):
        diary = client.object(path, Diary)
        return diary.read(duration_ms) if method == "read" else diary.write(1, duration_ms)

    @catches(has_no_suspects)
    @in_virtual_time(objects=CLASSES)
    async def story(client, ann, bob):
        async def repeat(caller, path):
            while True:
                await outcomes(call(caller, path, HANG_MS))

        tasks = [asyncio.create_task(repeat(*each)) for each in [(ann, "/a"), (bob, "/b")]]
        await asyncio.sleep(5)
        for _ in range(3):
            await finishes(call(client, "/good", 0), 10)
        for task in tasks:
            task.cancel()

    story()


@in_virtual_time(objects=CLASSES)
async def test_clients_that_have_ended_a_runner_take_turns(ann, bob):
    """Although the first always has a slow query waiting."""
    first, second = ann.object("/a", Diary), bob.object("/b", Diary)
    for diary in (first, second):
        await outcomes(diary.read(HANG_MS))
    busy = asyncio.gather(*(first.read(120) for _ in range(20)))
    await asyncio.sleep(0.1)
    await finishes(second.read(), 0.5)
    await busy


def gives_parked_calls_one_time(patches):
    patches.put(Runners, "_renew", lambda _: None)


@catches(gives_parked_calls_one_time)
@in_virtual_time(objects=CLASSES)
async def test_each_parked_call_has_its_own_time(ann, bob):
    """Together they take longer than a call may."""
    waiting = []
    for count in range(2, 7):
        waiting.append(asyncio.create_task(ann.object("/gate", Gate).take(count, 900)))
        await asyncio.sleep(1.5)
    await bob.object("/gate", Gate).note(1)
    await asyncio.sleep(1)
    assert not any(task.done() for task in waiting)
    await asyncio.gather(bob.object("/gate", Gate).note(19), *waiting)


@pytest.mark.long
@in_virtual_time(objects=CLASSES, nodes=3)
async def test_a_command_waits_for_one_of_the_parked_calls_that_hang_when_it_wakes_them(ann, bob):
    """The others fail after it, one by one."""
    taker = ann.object("/diary", Diary)
    waiting = asyncio.create_task(outcomes(*(taker.take(name, HANG_MS) for name in "abcde")))
    await asyncio.sleep(0.1)
    assert await finishes(bob.object("/diary", Diary).note(7), 4) == [7]
    assert {type(each) for each in await finishes(waiting, 13)} == {quorate.CallFailed}


@in_virtual_time(objects=CLASSES)
async def test_no_command_overtakes_the_parked_calls_behind_one_that_runs_out_of_steps(ann, bob):
    """Those are tried in the next work."""
    older, newer = ann.object("/gate", Gate), bob.object("/gate", Gate)
    waiting = asyncio.create_task(outcomes(older.spin(), older.take(1)))
    await asyncio.sleep(0.1)
    assert await asyncio.gather(newer.note(1), newer.note(5)) == [1, 5]
    await waiting


@in_virtual_time(objects=CLASSES)
async def test_a_parked_call_that_is_always_due_starves_no_command(ann, bob):
    """Each of its tries uses up a slice."""
    waiting = asyncio.create_task(ann.object("/gate", Gate).take(1, 80, 1))
    await asyncio.sleep(0.5)
    await finishes(asyncio.gather(bob.object("/gate", Gate).note(1), waiting), 0.5)


@pytest.mark.parametrize("delay_ms", range(0, 110, 11))
@in_virtual_time(objects=CLASSES)
async def test_a_set_during_the_try_of_a_parked_call_has_it_tried_again(ann, bob, delay_ms):
    """Before any later command."""
    older = asyncio.create_task(ann.object("/gate", Gate).take(1, 80, 20))
    await asyncio.sleep(0.5 + delay_ms / 1_000)
    await bob.set("/gate", codec.encode({"count": 1}))
    await finishes(older, 0.3)


@pytest.mark.parametrize(("cls", "count"), [(SlowToMake, 100), (Large, 40)])
@in_virtual_time(objects=CLASSES)
async def test_a_transaction_whose_sets_take_too_much_time_or_room_is_refused(ann, cls, count):
    """Once, and as a whole."""
    await ann.object("/o", cls).note(1)

    async def transact():
        async with ann.transaction() as change:
            for number in range(count):
                change.set("/o", codec.encode({"count": number + 2}))

    with pytest.raises(quorate.UsageError, match="rejected the arguments"):
        await finishes(transact(), 8)
    assert codec.decode((await ann.get("/o")).data)["count"] == 1


@in_virtual_time(objects=CLASSES)
async def test_a_transaction_replaces_an_object_by_a_plain_znode_and_sets_another(ann):
    """The data of the first set is no state, and need not be one."""
    await outcomes(ann.object("/o", Gate).note(1), ann.object("/p", Gate).note(1))

    async def transact():
        async with ann.transaction() as change:
            change.delete("/o")
            change.create("/o")
            change.set("/o", b"plain text")
            change.set("/p", codec.encode({"count": 5}))

    await finishes(transact(), 1)
    assert await ann.object("/p", Gate).note(1) == 6


def doubts_every_refusal(patches):
    patches.put(effects, "depends_on_room", lambda *_: True)


@catches(doubts_every_refusal)
@in_virtual_time(objects=CLASSES)
async def test_a_slow_command_over_a_quota_is_refused_while_the_room_changes(ann, bob):
    """It would not fit in any of them."""
    diary = ann.object("/team/diary", Diary)
    await diary.write(0)
    await ann.ensure("/zookeeper/quota/team")
    limits = b"count=-1,bytes=-1,byteHardLimit=50000"
    await ann.create("/zookeeper/quota/team/zookeeper_limits", limits)
    growing = asyncio.create_task(diary.grow(100_000, 120))
    for size in range(1, 20):
        await bob.set("/team", bytes(size))
        await asyncio.sleep(0.03)
    assert growing.done()
    assert isinstance(growing.exception(), quorate.QuotaExceeded)


@in_virtual_time(objects=CLASSES)
async def test_a_query_that_waits_for_a_runner_sees_no_later_write_of_its_client(ann, bob):
    """Another client occupies the slow runner."""
    diary = ann.object("/diary", Diary)
    await diary.read(200)
    other = asyncio.create_task(bob.object("/other", Diary).read(2_500))
    await asyncio.sleep(0.1)
    assert await asyncio.gather(diary.read(), diary.note(1), other) == [[], [1], []]


@in_virtual_time(objects=CLASSES)
async def test_replies_behind_a_query_stay_within_the_limit_of_output(cluster, ann):
    """Each ping that overtakes has the output counted again."""
    await ann.create("/large", bytes(200_000))
    diary, service = ann.object("/diary", Diary, reads="local"), cluster.leader().core.service
    await diary.read(200)
    calls = [asyncio.create_task(diary.read(2_000))]
    (client,) = service.connections.clients.values()
    for _ in range(50):
        calls.append(asyncio.create_task(ann.get("/large")))
        await asyncio.sleep(0.01)
        service.connections.answer_ping_early(client, client.queries)
    assert sum(map(len, client.out)) < 2 * service.settings.output_bytes_max
    await asyncio.gather(*calls)
