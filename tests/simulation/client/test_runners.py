"""Users' classes in runners: bad calls fail alone, and an effect counts only where it fits."""

import asyncio

import pytest

import quorate
from quorate.objects import codec
from quorate.objects.classes import register
from quorate.objects.runner import core
from quorate.objects.shipped import Counter, SharedCounter
from quorate.objects.work import FOLLOW
from quorate.service import parking_state_machine
from quorate.service.connections import Connections
from quorate.service.objects import parked_requests
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.tree.objects import effects, outcomes
from quorate.tree.objects.effects import Effects, Place
from quorate.tree.tree import Tree
from support.mutants import catches
from support.slow_diary import Diary
from support.virtual_time import in_virtual_time, until

HANG_MS = 1_000_000


CLASSES = (register(Diary, is_checked=False), register(Counter))


def now():
    return asyncio.get_running_loop().time()


async def after(seconds, call):
    await asyncio.sleep(seconds)
    return await call


async def diaries(*clients):
    handles = [client.object("/diary", Diary) for client in clients]
    await handles[0].write(0)
    return handles


# ---- bad calls -----------------------------------------------------------------------------------


def runs_a_bad_call_again(patches):
    def forgetting(self, *given):
        original(self, *given)
        self._marks.verdicts.clear()

    original = patches.put(RunnerSchedule, "_blame", forgetting)


@pytest.mark.long
@pytest.mark.parametrize("groups", [1, pytest.param(2, marks=pytest.mark.long)])
def test_a_call_that_hangs_or_crashes_fails_alone(groups):
    """The calls around it in the same work happen once, and its own client keeps its lock."""

    @catches(runs_a_bad_call_again)
    @in_virtual_time(objects=CLASSES, nodes=3, groups=groups)
    async def story(ann):
        (diary,) = await diaries(ann)
        async with ann.lock("/lock") as hold:
            calls = diary.write(1), diary.write(2, HANG_MS), diary.crash(), diary.write(3)
            first, hung, crashed, last = await asyncio.gather(*calls, return_exceptions=True)
            assert (first, last, hold.is_sure) == ([0, 1], [0, 1, 3], True)
        assert str(hung).startswith("Diary.write: it was ended")
        assert str(crashed).startswith("Diary.crash: it crashed")

    story()


def has_one_runner(patches):
    patches.put(RunnerSchedule, "_lane_of", lambda self, *_: int(bool(self._marks.slow)))


@pytest.mark.long
@catches(has_one_runner)
@in_virtual_time(objects=CLASSES, nodes=3)
async def test_a_repeated_bad_call_delays_other_methods_once(ann, bob):
    """And shipped classes and plain writes never."""
    (bad,), good = await diaries(ann), bob.object("/other", Diary)

    async def repeat():
        while True:
            with pytest.raises(quorate.CallFailed):
                await bad.write(1, HANG_MS)

    repeating, waits = asyncio.create_task(repeat()), []
    for number in range(100):
        began = now()
        await asyncio.gather(bob.set("/", b""), bob.object("/n", SharedCounter).add())
        assert now() - began < 0.1
        await asyncio.gather(good.note(number), good.read())
        waits.append(now() - began)
        await asyncio.sleep(0.1)
    repeating.cancel()
    assert max(waits) < 0.7
    assert sorted(waits)[-2] < 0.1


def never_puts_off(patches):
    patches.put(RunnerSchedule, "_put_off", lambda *_: None)


@pytest.mark.long
@catches(never_puts_off)
@in_virtual_time(objects=CLASSES)
async def test_a_client_keeps_its_lock_and_its_order_behind_many_slow_calls(cluster):
    """And its connection, although they take longer than its session lasts."""
    ann = await cluster.connect(session_timeout_ms=10_000).open()
    (diary,) = await diaries(ann)
    hold = await ann.lock("/lock").acquire()
    (session,) = cluster.tree().sessions.values()
    owner = session.owner
    calls = [call for n in range(1, 11) for call in (diary.write(n, 1_500), ann.set("/", b""))]
    work, is_sure = asyncio.gather(*calls, return_exceptions=True), True
    while not work.done():
        is_sure &= hold.is_sure
        await asyncio.sleep(0.1)
    results = await work
    await ann.close()
    assert (is_sure, session.owner) == (True, owner)
    assert results[-2] == list(range(11))
    assert [stat.version for stat in results[1::2]] == list(range(1, 11))


@in_virtual_time(objects=CLASSES, nodes=3)
async def test_a_query_that_hangs_fails_on_one_node_and_holds_up_no_connection(cluster):
    """Pings overtake it, and later replies keep their order."""
    async with cluster.connect(session_timeout_ms=4_000) as client:
        (diary,) = await diaries(client)
        endpoint, calls = client._entry.endpoint, (diary.read(HANG_MS), diary.write(1))
        hung, written = await asyncio.gather(*calls, return_exceptions=True)
        assert (str(hung)[:24], written) == ("Diary.read: it was ended", [0, 1])
        assert client._entry.endpoint == endpoint
    reports = [node.core.service.tree.host.reports for node in cluster.nodes()]
    assert sorted([event for event, _ in each].count("call_ended") for each in reports) == [0, 0, 1]


@in_virtual_time(objects=CLASSES)
async def test_a_parked_call_that_hangs_fails_and_its_waker_does_not(ann, bob):
    """The next one that waits is served."""
    taker, writer = await diaries(ann, bob)
    await taker.take("first")
    waiting = asyncio.gather(taker.take("a", HANG_MS), taker.take("b"), return_exceptions=True)
    assert await after(0.1, writer.note(7)) == [7]
    hung, served = await waiting
    assert (str(hung)[:24], served) == ("Diary.take: it was ended", 7)


def runs_forbidden_commands(patches):
    patches.put(parked_requests, "may_call", lambda *_: True)


@catches(runs_forbidden_commands)
@in_virtual_time(objects=CLASSES)
async def test_no_code_runs_for_a_caller_without_the_right(cluster, ann):
    """Although the leader has commands run before it applies them."""
    (diary,) = await diaries(ann)
    await ann.set_acl("/diary", [quorate.AclEntry(quorate.Permission.READ, "world", "anyone")])
    await asyncio.sleep(0.1)
    with pytest.raises(quorate.NoAuth):
        await diary.crash()
    await asyncio.sleep(0.1)
    assert "call_ended" not in dict(cluster.tree().host.reports)


# ---- what comes between a run and its outcome ----------------------------------------------------


def trusts_any_transcript(patches):
    patches.put(outcomes, "is_current", lambda *_: True)


@catches(trusts_any_transcript)
@in_virtual_time(objects=CLASSES)
async def test_a_command_runs_again_if_its_object_is_set_meanwhile(ann, bob):
    """It must not undo the set, nor answer from the state before."""
    (diary,) = await diaries(ann)
    await diary.write(0, 200)  # from now on in the slow runner, so that the other takes the set
    replacing = after(0.1, bob.set("/diary", codec.encode({"lines": [9]})))
    written, stat = await asyncio.gather(diary.write(1, 300), replacing)
    assert (written, await diary.read(), stat.version) == ([9, 1], [9, 1], 3)


def takes_effects_for_any_instance(patches):
    def find(self, path, _instance, *given):
        place = self.places.get(path)
        return original(self, path, place and place.instance, *given)

    original = patches.put(Effects, "find", find)


@catches(takes_effects_for_any_instance)
@in_virtual_time(objects=CLASSES)
async def test_commands_see_the_writes_of_their_client_between_them(ann):
    """The runner has tried them all on the state before."""
    (diary,) = await diaries(ann)
    data = codec.encode({"lines": [9]})
    calls = diary.write(1), ann.set("/diary", data), diary.write(2), ann.delete("/diary")
    results = await asyncio.gather(*calls, diary.write(3))
    assert results[::2] == [[0, 1], [9, 2], [3]]


def leaves_changes_out(patches):
    def find(self, path, instance, name, key, size_max):
        if (place := self.places.get(path)) is not None:
            keys = [effect.key for effect in place.effects]
            place.at = keys.index(key) if key in keys else place.at
        return original(self, path, instance, name, key, size_max)

    original = patches.put(Effects, "find", find)


def trusts_the_runners_copy(patches):
    patches.put(Place, "has_all_changes", True)


@catches(leaves_changes_out, trusts_the_runners_copy)
@in_virtual_time(objects=CLASSES)
async def test_a_command_that_a_reconnection_drops_leaves_no_trace(cluster, ann, bob):
    """Neither in the runner's copy, nor in the answer to the command that ran after it."""
    first, second = await diaries(ann, bob)
    async with cluster.connect() as third:
        busy = asyncio.create_task(third.object("/busy", Diary).write(0, 90))
        lost = asyncio.create_task(after(0.01, first.note(1)))
        kept = asyncio.create_task(after(0.02, second.write(2, 90)))
        await busy
    lost.cancel()
    await asyncio.sleep(0.01)
    cluster.disconnect(ann)
    assert await kept == await second.read() == [0, 2]


def ignores_the_room(patches):
    patches.put(effects, "depends_on_room", lambda *_: False)


@catches(ignores_the_room)
@in_virtual_time(objects=CLASSES)
async def test_commands_that_run_together_keep_a_quota(ann):
    """Each of them alone would fit."""
    handles = [ann.object(f"/team/{name}", Diary) for name in "ab"]
    await asyncio.gather(*(each.write(0) for each in handles))
    await ann.ensure("/zookeeper/quota/team")
    await ann.create(
        "/zookeeper/quota/team/zookeeper_limits", b"count=-1,bytes=-1,byteHardLimit=3500"
    )
    results = await asyncio.gather(*(each.grow(1_000) for each in handles), return_exceptions=True)
    assert [type(each) for each in results] == [type(None), quorate.QuotaExceeded]


def lets_commands_pass_untried_calls(patches):
    patches.put(RunnerSchedule, "_is_wake_due", lambda *_: False)
    patches.put(RunnerSchedule, "_add_wakes", lambda *_: None)


@catches(lets_commands_pass_untried_calls)
@in_virtual_time(objects=CLASSES)
async def test_no_command_overtakes_a_parked_call_that_a_set_lets_run(ann, bob):
    """The set cannot try it, as it has no effect for that."""
    first, second = await diaries(ann, bob)
    await first.take("first")
    waiting = asyncio.create_task(first.take("older"))
    await asyncio.sleep(0.1)
    data = codec.encode({"lines": [1, 2]})
    assert (await asyncio.gather(bob.set("/diary", data), second.take("newer")))[1] == 1
    assert await waiting == 2


def takes_outcomes_of_any_leader(patches):
    patches.put(parking_state_machine, "is_of_its_epoch", lambda *_: True)


def trusts_any_moment(patches):
    patches.put(outcomes, "is_timely", lambda *_: True)


@pytest.mark.parametrize(
    ("mutant", "epochs", "ahead_ms", "floor"),
    [
        (takes_outcomes_of_any_leader, 1, 0, 0),
        *((trusts_any_moment, 0, *it) for it in [(9, 0), (0, 1)]),
    ],
    ids=["earlier leader", "later time", "restore"],
)
def test_an_outcome_from_another_history_has_no_effect(mutant, epochs, ahead_ms, floor):
    """The command runs again."""

    @catches(mutant)
    @in_virtual_time(objects=CLASSES)
    async def story(cluster, ann):
        (diary,) = await diaries(ann)
        schedule = cluster.leader().core.service.schedule
        propose, runs = schedule._propose, []

        def spoiled_once(flight, done):
            runs.append(flight)
            if len(runs) > 1:
                return propose(flight, done)
            time_ms = flight.moment.time_ms + 1_000 * ahead_ms
            flight.moment = flight.moment._replace(time_ms=time_ms, floor=floor)
            schedule._epoch -= epochs
            propose(flight, done)
            schedule._epoch += epochs
            return None

        schedule._propose = spoiled_once
        assert (await diary.write(1), len(runs)) == ([0, 1], 2)

    story()


def forgets_parked_writes_in_snapshots(patches):
    patches.put(Tree, "_rows", lambda *_, **__: [])


@catches(forgets_parked_writes_in_snapshots)
@in_virtual_time(objects=CLASSES, nodes=3)
async def test_a_node_that_restarts_from_a_snapshot_knows_the_commands_that_wait(cluster):
    """The snapshot is taken between a command and its outcome."""
    follower = next(node for node in cluster.nodes() if node is not cluster.leader())
    async with cluster.connect(cluster.address(cluster.leader())) as client:
        (diary,) = await diaries(client)
        call = asyncio.create_task(diary.write(1, 400))
        await asyncio.sleep(0.1)
        follower.core.ask_for_snapshot()
        await call
        await cluster.restart(follower)
        await until(
            lambda: follower.replica.applied_index >= cluster.leader().replica.applied_index
        )
        mine, right = (each.core.service.tree for each in (follower, cluster.leader()))
        assert mine.state.objects[b"/diary"].version == right.state.objects[b"/diary"].version


@in_virtual_time(objects=CLASSES, nodes=3)
async def test_a_slow_command_happens_once_although_its_leader_dies(cluster, ann):
    """The next leader runs it again."""
    (diary,) = await diaries(ann)
    call = asyncio.create_task(diary.write(1, 400))
    await after(0.1, cluster.restart())
    assert await call == await diary.read() == [0, 1]


@in_virtual_time(objects=CLASSES, groups=2)
async def test_an_object_with_changes_moves_while_a_command_runs(ann, bob):
    """The command then runs in the new group."""
    diary = ann.object("/shard/diary", Diary)
    await asyncio.gather(*(diary.write(line) for line in range(3)))
    await bob.place("/shard", group=1)
    written, _ = await asyncio.gather(diary.write(3, 450), bob.move("/shard", group=2))
    assert written == [0, 1, 2, 3]
    assert await diary.write(4) == await diary.read() == [0, 1, 2, 3, 4]


# ---- queries -------------------------------------------------------------------------------------


def queries_a_stale_copy(patches):
    patches.put_item(core._STEPS, FOLLOW, lambda *_: False)


@catches(queries_a_stale_copy)
@in_virtual_time(objects=CLASSES)
async def test_a_query_sees_the_writes_before_it_and_none_after(ann):
    """Although it runs later, and also in a snapshot."""
    await diaries(ann)
    diary = ann.object("/diary", Diary, reads="local")
    async with ann.snapshot() as snapshot:
        await snapshot.exists("/")
        calls = [call for line in (1, 2, 3) for call in (diary.note(line), diary.read(60))]
        assert (await asyncio.gather(*calls))[1::2] == [[0, 1], [0, 1, 2], [0, 1, 2, 3]]
        assert await snapshot.object("/diary", Diary).read() == [0]
    for line in (4, 5):
        assert await diary.note(line) == await diary.read()


def pings_with_the_present_zxid(patches):
    def answer(self, client, queries):
        queries[0].zxid, zxid = self._handler.tree.zxid, queries[0].zxid
        original(self, client, queries)
        queries[0].zxid = zxid

    original = patches.put(Connections, "answer_ping_early", answer)


@catches(pings_with_the_present_zxid)
@in_virtual_time(objects=CLASSES)
async def test_a_ping_that_overtakes_a_query_hides_no_event(cluster, bob):
    """The client's last zxid decides which events it gets after a reconnection."""
    async with cluster.connect(session_timeout_ms=4_000) as ann:
        (diary,) = await diaries(ann)
        query = asyncio.create_task(diary.read(2_900))
        stat = await after(0.1, bob.set("/", b""))
        await asyncio.sleep(2.5)
        assert ann._entry.traffic.last_zxid < stat.mzxid
        await query


@in_virtual_time(objects=CLASSES, copies_bytes_max=3_000)
async def test_a_runner_keeps_only_so_many_objects(cluster, ann):
    """The others are sent again when they are needed."""
    handles = [ann.object(f"/diary{number}", Diary) for number in range(8)]
    for line in range(3):
        for each in handles:
            assert await each.write(line) == await each.read() == list(range(line + 1))
    leader = cluster.leader()
    assert sum(map(len, leader.runners_of(leader.core)._runners[0]._copies)) <= 4
