"""Idle holds, jobs, caches, merging values and members cause little work, and miss nothing."""

import asyncio
import dataclasses
import gc
import weakref
from collections import Counter

import pytest

from quorate import merging
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.participants import Participants
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.traffic import Traffic
from support.no_cycles import without_the_collector
from support.virtual_time import in_virtual_time

MANY = 12


@dataclasses.dataclass
class Usage:
    total: merging.Count


@pytest.fixture
def count(monkeypatch):
    """Counts a method's calls from now on, by ``key`` of its arguments."""

    def begin(owner, name, key):
        original, counts = getattr(owner, name), Counter()

        def counting(*given):
            counts[key(*given)] += 1
            return original(*given)

        monkeypatch.setattr(owner, name, counting)
        return counts

    return begin


def requests_by_name(count):
    return count(Traffic, "submit", lambda _traffic, request, _now_ms: request.name)


async def open_jobs(client, runs=None, every_ms=10**9):
    work = (runs or asyncio.Queue()).put
    return [await client.job(f"/j/{n}", work, every_ms=every_ms).open() for n in range(MANY)]


@in_virtual_time(groups=2)
async def test_a_lock_in_groups_looks_at_no_other_hold(client, count):
    """Each hold has a lease of its own there."""
    holds = [await client.lock(f"/l/{n}").acquire() for n in range(MANY)]
    await asyncio.sleep(0.01)
    looks = count(ContenderCore, "__getattribute__", lambda each, _name: each)
    async with client.lock("/l/more"):
        pass
    assert {each.parent for each in list(looks)} == {"/l/more"}
    assert all(hold.is_sure for hold in holds)


@in_virtual_time()
async def test_waiting_jobs_share_one_write_in_five_seconds(ann, bob, count):
    """Each process leads half of them. Only that job is read, also by the one that stands by."""
    await open_jobs(ann)
    await open_jobs(bob)
    await asyncio.sleep(21)
    sent = requests_by_name(count)
    await asyncio.sleep(10)
    assert sent["set"] == 2 * 2
    assert sent.total() <= 2 * 12


@in_virtual_time()
async def test_all_jobs_follow_a_jump_of_the_clock(cluster, client):
    """Only one of them reads the clock, also after the one with the next turn has closed."""
    runs = asyncio.Queue()
    await asyncio.sleep((45_000 - client._engine.wall_ms()) % 50_000 / 1_000)
    cluster.set_clock(client, ahead_ms=-45_000)  # behind, since no job runs ahead of the cluster
    jobs = await open_jobs(client, runs, every_ms=50_000)
    await asyncio.sleep(6)
    await jobs[1].close()
    assert runs.empty()
    cluster.set_clock(client, ahead_ms=0)
    await asyncio.sleep(5)
    assert runs.qsize() == MANY - 1


@pytest.mark.long
@in_virtual_time(groups=2)
async def test_moved_jobs_follow_their_new_group_back_in_time(cluster, client, caplog):
    """They take turns in the new session, and each corrects its record after a long jump."""
    await open_jobs(client, every_ms=3_600_000)
    await client.move("/j", group=2)
    await asyncio.sleep(6)
    cluster.leader(2).clock.jump(-7_200_000)
    await asyncio.sleep(20)  # the cluster doubts the jump at first
    assert caplog.text.count("so a clock was or is wrong") == MANY


@in_virtual_time()
async def test_each_waiting_job_restores_its_record(cluster, client, other):
    """It does so within five seconds, whoever has the turn, also on a new connection."""
    await open_jobs(client)
    await asyncio.sleep(6)
    path = f"/j/{MANY - 1}/__job__"
    for _ in range(2):
        await other.delete(path)
        await asyncio.sleep(5.5)
        assert await other.exists(path)
        cluster.disconnect(client)
        await asyncio.sleep(6)


@in_virtual_time()
async def test_caches_check_their_znodes_together(client, count):
    """The checks of caches that were filled at about the same time share a turn."""
    caches = [client.cache(f"/c{n}") for n in range(MANY)]
    for cache in caches:
        await cache.get()
    turns = count(Traffic, "submit", lambda _traffic, _request, now_ms: now_ms)
    await asyncio.sleep(5)
    assert turns.total() == MANY
    assert len(turns) <= 2


@in_virtual_time()
async def test_only_a_replica_with_news_has_intervals(ann, bob, count):
    """An update takes at most one interval on either side, as if neither had rested."""
    values = [await ann.merging(f"/m{n}", Usage).open() for n in range(MANY)]
    seen = await bob.merging("/m3", Usage).open()
    await asyncio.sleep(1)
    intervals = count(ReplicaCore, "on_interval", lambda replica: replica.parent)
    await asyncio.sleep(1)
    assert not intervals
    values[3].state.total.add()
    await seen.when(lambda usage: usage.total.at_least(1), timeout_ms=230)
    assert list(intervals) == ["/m3"]


@in_virtual_time(nodes=3, read_only=True)
async def test_a_resting_replica_hears_relayed_updates(cluster, ann, bob):
    """The loss of its connection ends its rest, although nobody updates it."""
    made, seen = [await each.merging("/m", Usage).open() for each in (ann, bob)]
    await asyncio.sleep(1)
    with cluster.stop(cluster.nodes()[0]), cluster.stop(cluster.nodes()[1]):
        made.state.total.add()
        await seen.when(lambda usage: usage.total.at_least(1), timeout_ms=20_000)


@in_virtual_time()
async def test_a_follower_reads_only_the_members_that_change(cluster, ann, bob, count):
    """It reads all of them only if it may have missed an event."""
    joined = [await bob.members("/g").join(b"%d" % n).open() for n in range(MANY)]
    changes = ann.members("/g").changes()
    notes, name = await changes.next(), (await bob.children("/g"))[0]
    sent = requests_by_name(count)
    async with bob.members("/g").join(b"new"):
        assert await changes.next() == [*notes, b"new"]
        await bob.set(f"/g/{name}", b"edited")
    assert b"edited" in await changes.next()
    assert sent["get"] == 2
    with cluster.cut(ann):
        cluster.disconnect(ann)
        await bob.set(f"/g/{name}", b"unseen")
        await joined[5].close()
    assert await changes.next() == await bob.members("/g").get()


@in_virtual_time(groups=2)
async def test_the_client_keeps_nothing_of_closed_recipes(client, count):
    """Neither their participants nor their watches remain."""
    started = count(Participants, "add", lambda _scheduler, each: weakref.ref(each))

    async def use(n):
        async with (
            client.lock(f"/l{n}"),
            client.members(f"/g{n}").join(),
            client.job(f"/j{n}", print, every_ms=10**9),
            client.cache(f"/c{n}") as cache,
            client.merging(f"/m{n}", Usage),
        ):
            await cache.get()
            await client.merging(f"/s{n}", Usage).ready()
            await asyncio.sleep(6)
            await client.merging(f"/s{n}", Usage).close()

    await asyncio.gather(*map(use, range(3)))
    await asyncio.sleep(1)
    gc.collect()
    assert not [each() for each in started if each()]
    assert not any(core.one_shots for core in client._engine.cores)


@pytest.mark.parametrize("groups", [1, 2])
def test_a_released_hold_is_freed_without_the_collector(groups):
    """A long one would wait for a full collection, which a steady program hardly ever has."""

    @in_virtual_time(groups=groups)
    async def story(client):
        with without_the_collector():
            async with client.lock("/l") as hold:
                hold.on_lost(print)
                await asyncio.sleep(20)
            references = weakref.ref(hold), weakref.ref(hold.contender)
            del hold
            await asyncio.sleep(30)
            assert [each() for each in references] == [None, None]

    story()
