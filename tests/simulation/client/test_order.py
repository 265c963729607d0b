"""One client's writes keep their order when the nodes put one of them off."""

import asyncio
from dataclasses import dataclass, field

import pytest

import quorate
from quorate.client.core.traffic import Traffic
from quorate.objects.classes import register
from quorate.objects.shipped import KeyValue, Queue, SharedKeyValue, SharedQueue
from quorate.tree.objects.audits import FREEZE, Audit
from support.mutants import catches
from support.shop import Stock
from support.virtual_time import in_virtual_time


@dataclass
class Diary:
    lines: list[int] = field(default_factory=list)

    @quorate.command
    def write(self, line: int, effort: int = 0) -> int:
        for _ in range(effort):
            bytes(100_000)  # many steps in little real time
        self.lines.append(line)
        return len(self.lines)

    @quorate.command
    def after(self, count: int) -> int:
        if len(self.lines) < count:
            raise quorate.NotYet
        return len(self.lines)

    @quorate.query
    def read(self) -> list[int]:
        return self.lines


CLASSES = tuple(map(register, (Diary, KeyValue, Queue)))
CLASSES[0].is_shipped = True  # so that it rests by its steps; test_runners.py has users' classes
HEAVY = 150
"""A call with this effort makes its method rest for about 0.1 s."""


async def changes_of(client, *paths):
    """Watch these paths; return a function that lists those that have changed, in log order."""
    watch = client.watch("/", recursive=True)
    await watch.__aenter__()

    async def changed():
        await client.create("/end")
        found = []
        while (event := await watch.next()).path != "/end":
            found += [event.path] * (event.path in paths)
        return found

    return changed


async def in_transaction(client, path):
    async with client.transaction() as change:
        change.set(path, b"")


async def fill(client):
    """Return calls whose answers are more than a node stores for one session."""
    queue = client.object("/queue", SharedQueue)
    for _ in range(14):
        await queue.put(bytes(30_000))
    return [queue.take() for _ in range(14)]


@catches("resends-at-the-end-of-the-queue")
@in_virtual_time(objects=CLASSES)
async def test_writes_behind_large_answers_succeed_in_order(client):
    """Commands and plain writes alike, and more of them than may be in flight."""
    store = client.object("/store", SharedKeyValue)
    await client.create("/plain")
    calls = await fill(client)
    for number in range(600):
        calls += [store.set("key", b"%d" % number), client.set("/plain", b"")]
    results = await asyncio.gather(*calls)
    assert [job.id - results[0].id for job in results[:14]] == list(range(14))
    assert [revision - results[14] for revision in results[14::2]] == list(range(600))
    assert [stat.version for stat in results[15::2]] == list(range(1, 601))


@pytest.mark.parametrize("groups", [1, 2])
def test_commands_that_rest_keep_their_place_among_other_writes(groups):
    """Plain writes, transactions and commands of shipped classes; a read sees all before it."""

    @catches("executes-writes-behind-a-gap")
    @in_virtual_time(objects=CLASSES, groups=groups)
    async def story(ann, bob):
        diary, store = ann.object("/diary", Diary), ann.object("/store", SharedKeyValue)
        paths = ("/diary", "/diary", "/plain", "/diary", "/store", "/multi")
        await asyncio.gather(diary.write(0), store.set("key", b""))
        await asyncio.gather(ann.create("/plain"), ann.create("/multi"))
        changed, calls = await changes_of(bob, *paths), []
        for _ in range(3):
            calls += [diary.write(1, HEAVY), diary.write(2), ann.set("/plain", b"")]
            calls += [diary.write(3, HEAVY), diary.read(), store.set("key", b"")]
            calls += [in_transaction(ann, "/multi")]
        results = await asyncio.gather(*calls)
        assert await changed() == [*paths] * 3
        assert [len(lines) for lines in results[4::7]] == [4, 7, 10]

    story()


@pytest.mark.parametrize("seed", range(6))
@in_virtual_time(objects=CLASSES, nodes=3)
async def test_the_order_outlasts_lost_replies_and_leaders(cluster, client, seed):
    """Each write happens once, too."""
    diary, store = client.object("/diary", Diary), client.object("/store", SharedKeyValue)
    calls = await fill(client)
    for number in range(24):
        calls += [diary.write(number, HEAVY * (number % 3 == 0))]
        calls += [] if number % 6 else [store.set("key", b"")]
    work, rng = asyncio.gather(*calls), cluster.world.rng("faults")
    for turn in range(8):
        await asyncio.sleep(rng.draw(60) / 1e3)
        with cluster.deafen(client):
            await asyncio.sleep(rng.draw(20) / 1e3)
            cluster.disconnect(client)
        if turn == seed:
            await cluster.restart()
    jobs = (await work)[:14]
    assert [job.id - jobs[0].id for job in jobs] == list(range(14))
    assert await diary.read() == list(range(24))


@catches("confirms-a-put-off-at-once")
@in_virtual_time(objects=CLASSES)
async def test_the_order_outlasts_a_connection_that_breaks_among_the_replies(cluster, client):
    """The client knows that the first command was put off, and sends the second again."""
    diary = client.object("/diary", Diary)
    await diary.write(0, 4 * HEAVY)
    first = asyncio.create_task(diary.write(1))
    with cluster.deafen(client):
        await asyncio.sleep(0.01)
        lost = cluster._hold(client._engine._process.outbound)
        second = asyncio.create_task(diary.after(0))
        await asyncio.sleep(0.001)
    await asyncio.sleep(0.01)
    cluster.disconnect(client)
    lost.end()
    assert (await first, await second) == (2, 2)


@catches("executes-writes-behind-a-gap")
@in_virtual_time(objects=CLASSES)
async def test_a_shipped_method_that_rests_holds_back_plain_writes_on_the_node(cluster, client):
    """The client need not wait for its answers; the debts of users' methods do not delay it."""
    store = client.object("/store", SharedKeyValue)
    await store.set("key", b"")
    state = cluster.tree().state
    state.throttle.until_us[b""] = (state.time_ms + 60_000) * 1000
    state.throttle.until_us[b"KeyValue.set"] = (state.time_ms + 500) * 1000
    began = cluster.loop.time()
    _, created = await asyncio.gather(store.set("key", b""), client.create("/later"))
    assert 0.4 < cluster.loop.time() - began < 2
    assert (await client.exists("/store")).mzxid < created.stat.czxid


@in_virtual_time(objects=CLASSES)
async def test_a_command_keeps_its_place_while_its_class_or_its_parents_are_made(client):
    """The first call of a cluster; the later write needs the parent too."""
    store = client.object("/a/b/store", SharedKeyValue)
    calls = store.set("key", b""), client.create("/a/b/later"), store.set("key", b"")
    first, _, second = await asyncio.gather(*calls)
    assert second == first + 1


@in_virtual_time(objects=CLASSES)
async def test_a_command_that_cannot_run_fails_alone(cluster, client):
    """Its class is missing, it may not create its parents, or its object stays frozen."""
    await client.create("/shut", acl=[quorate.AclEntry(quorate.Permission.READ, "world", "anyone")])
    diary = client.object("/diary", Diary)
    await diary.write(0)
    cluster.tree().audit(Audit(FREEZE, 0, (b"/diary",)), 0)
    missing, shut, thawed, later = await asyncio.gather(
        client.object("/stock", Stock).put("apple"),
        client.object("/shut/in/diary", Diary).write(1),
        diary.write(1),
        client.create("/later"),
        return_exceptions=True,
    )
    assert "add it to --objects" in str(missing)
    assert (type(shut), thawed, later) == (quorate.NoAuth, 2, "/later")


@in_virtual_time(objects=CLASSES)
async def test_a_parked_command_holds_back_no_later_write(client):
    """It has taken its place when it began to wait."""
    diary = client.object("/diary", Diary)
    assert await asyncio.gather(diary.after(2), diary.write(1), diary.write(2)) == [2, 1, 2]


def rest_for_an_hour(cluster):
    state = cluster.tree().state
    state.throttle.until_us[b"Diary.write"] = (state.time_ms + 3_600_000) * 1000


def rest_queries_for_an_hour(cluster):
    tree = cluster.tree()
    tree.host.query_throttle.until_us[b"Diary.read"] = (tree.state.time_ms + 3_600_000) * 1000


@pytest.mark.parametrize("timeout_ms", [None, 2_000])
@in_virtual_time(objects=CLASSES)
async def test_a_command_is_put_off_only_until_a_timeout(cluster, client, timeout_ms):
    """The error says why it did not happen, and then the next write runs."""
    diary = client.object("/diary", Diary, timeout_ms=timeout_ms)
    await diary.write(0)
    rest_for_an_hour(cluster)
    began, command = cluster.loop.time(), asyncio.create_task(diary.write(1))
    await asyncio.sleep(1)
    await client.create("/later")
    assert cluster.loop.time() - began == pytest.approx((timeout_ms or 30_000) / 1e3, abs=0.1)
    with pytest.raises(quorate.TimedOutBefore if timeout_ms else quorate.Overloaded, match="rests"):
        await command
    assert await diary.read() == [0]


@pytest.mark.sampled
@pytest.mark.parametrize("command_at", [-5, 20], ids=["first try", "later try"])
@in_virtual_time(objects=CLASSES)
async def test_a_query_has_one_request_timeout_for_all_tries(cluster, client, command_at):
    """Also if one of them waits behind a command that is put off."""
    diary = client.object("/diary", Diary)
    await diary.write(0)
    rest_for_an_hour(cluster)
    rest_queries_for_an_hour(cluster)

    async def seconds_to_fail(start, call):
        await asyncio.sleep(start)
        began = cluster.loop.time()
        with pytest.raises(quorate.Overloaded, match="rests"):
            await call()
        return cluster.loop.time() - began

    command = seconds_to_fail(5 + command_at, lambda: diary.write(1))
    seconds = await asyncio.gather(command, seconds_to_fail(5, diary.read))
    assert seconds == pytest.approx([30, 30], abs=0.1)


@in_virtual_time(objects=CLASSES)
async def test_the_limit_of_a_query_in_a_snapshot_counts_from_the_call(cluster, client):
    """Not from its first answer, which is late here."""
    await client.object("/diary", Diary).write(0)
    rest_queries_for_an_hour(cluster)
    async with client.snapshot() as snapshot:
        began = cluster.loop.time()
        cluster.loop.call_later(2, cluster.cut(client).end)
        with pytest.raises(quorate.Overloaded, match="rests"):
            await snapshot.object("/diary", Diary).read()
    assert cluster.loop.time() - began == pytest.approx(30, abs=0.1)


@in_virtual_time(objects=CLASSES)
async def test_a_query_that_was_put_off_reports_a_later_outage(cluster, client):
    """The reason of the last answer would be stale."""
    diary = client.object("/diary", Diary)
    await diary.write(0)
    rest_queries_for_an_hour(cluster)
    began, query = cluster.loop.time(), asyncio.create_task(diary.read())
    await asyncio.sleep(10)
    with cluster.stop(), pytest.raises(quorate.Unreachable):
        await query
    assert cluster.loop.time() - began == pytest.approx(30, abs=0.1)


@in_virtual_time(objects=CLASSES)
async def test_locks_are_taken_renewed_and_released_beside_a_command_that_rests(cluster, ann, bob):
    """Only a write that was made under a hold delays a release."""
    diary = ann.object("/diary", Diary)
    await diary.write(0)
    rest_for_an_hour(cluster)
    command = asyncio.create_task(diary.write(1))
    await asyncio.sleep(0.1)
    async with ann.lock("/lock") as hold:
        await asyncio.sleep(20)
        assert hold.is_sure
    assert await bob.lock("/lock").try_acquire()
    assert not command.done()
    command.cancel()

    hold = await ann.lock("/other").acquire()
    command = asyncio.gather(diary.write(2), hold.release())
    await asyncio.sleep(5)
    assert not await bob.lock("/other").try_acquire()
    cluster.tree().state.throttle.until_us.clear()
    await bob.lock("/other").acquire()
    assert await bob.object("/diary", Diary).read() == [0, 2]
    await command


@in_virtual_time(objects=CLASSES)
async def test_a_client_closes_its_session_although_a_command_rests(cluster, client):
    """The command did not happen."""
    diary = client.object("/diary", Diary)
    await diary.write(0)
    rest_for_an_hour(cluster)
    command, session = asyncio.create_task(diary.write(1)), client.session.id
    await asyncio.sleep(0.5)
    await client.close()
    assert session not in cluster.tree().sessions
    with pytest.raises(quorate.ClientClosed):
        await command


@in_virtual_time(objects=CLASSES)
async def test_commands_that_rest_go_on_in_the_next_session(cluster, client):
    """None of them has happened in the one that expired."""
    diary = client.object("/diary", Diary)
    await diary.write(0, 6 * HEAVY)
    work = asyncio.gather(*(diary.write(number) for number in range(1, 5)))
    await asyncio.sleep(0.01)
    await cluster.expire(client)
    assert await work == [2, 3, 4, 5]


@pytest.mark.parametrize("seed", range(4))
@in_virtual_time(objects=CLASSES, groups=2)
async def test_the_order_outlasts_a_move_to_another_group(ann, bob, seed):
    """Some writes are put off by the old group, and others are refused there."""
    diary = ann.object("/shard/diary", Diary)
    await diary.write(0)
    await ann.create("/shard/plain")
    await bob.place("/shard", group=1)
    calls = []
    for number in range(1, 13):
        calls += [diary.write(number, HEAVY), diary.write(number), ann.set("/shard/plain", b"")]
    work = asyncio.gather(*calls)
    await asyncio.sleep(0.05 + seed / 10)
    await bob.move("/shard", group=2)
    assert not work.done()
    assert [stat.version for stat in (await work)[2::3]] == list(range(1, 13))
    assert await diary.read() == sorted([0, *range(1, 13), *range(1, 13)])


def lets_a_moving_queue_time_out(patches):
    patches.put(Traffic, "_renew_deadlines", lambda _self, _now_ms: None)


@catches(lets_a_moving_queue_time_out)
@in_virtual_time(objects=CLASSES)
async def test_a_long_mix_of_commands_and_plain_writes_does_not_time_out(cluster):
    """Without serials each write waits for the command before it, which takes many timeouts."""
    async with cluster.connect(request_timeout_ms=100, exactly_once=False) as client:
        diary, began = client.object("/diary", Diary), asyncio.get_running_loop().time()
        await diary.write(0)
        pairs = [(diary.write(line), client.set("/", b"")) for line in range(300)]
        calls = [call for pair in pairs for call in pair]
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert not [each for each in results if isinstance(each, Exception)]
        assert asyncio.get_running_loop().time() - began > 0.2


@in_virtual_time()
async def test_followers_outlast_a_read_that_expires_behind_a_write(client):
    """``async for`` would end with that error, although it waits through every outage."""
    await client.create("/limit", b"1")
    setting = client.follow("/limit", decode=int, default=0)
    assert await setting.get() == 1
    await client.set("/limit", b"2")
    get, errors = client.get, [quorate.Overloaded("put off")] * 2

    async def get_after_errors(*arguments, **options):
        if errors:
            raise errors.pop()
        return await get(*arguments, **options)

    client.get = get_after_errors
    assert await setting.get() == 1
    assert await setting.next() == 2
    assert not errors
