"""A write through a cache also waits for the caches of 0.3.0, which have a shared hold."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.client.core import requests
from quorate.client.core.recipes.cache_lock import LOCKS, Writer, lock_of
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.recipes.cache import Cache
from quorate.client.transaction import Transaction
from quorate.protocol.access import UNLIMITED, Allowance, Grant
from quorate.protocol.cache_layout import lock_below
from quorate.protocol.recipe_layout import SHARED, prefix_of
from quorate.tree.access import cache_locks
from quorate.tree.access.rights import ALL
from support.caches import NO_COPY, served
from support.mutants import catches
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import in_virtual_time, until

PATH = "/a/x/value"
COMMON = lock_of(PATH.encode())
TEAMS = [grant("/a", "a"), grant("/b", "b")]
NESTED = [*TEAMS, grant("/a/x", "b")]
OPEN = [Grant(b"/", "world", "anyone", ALL)]
HELD_BACK = {"replica": {"level_offered": 3}, **WITH_OPERATOR}


def below(top):
    return lock_below(top.encode(), COMMON.encode()).decode()


async def old_reader(client, lock=COMMON):
    """Take a hold as a cache of 0.3.0 does."""
    name = f"{lock}/{prefix_of(1, SHARED)}"
    return await client.create(name, b"old", ephemeral=True, sequential=True, make_parents=True)


async def waits_for(hold, reader, write):
    """The write touches the hold if it is at its own lock, and ends only after the release."""
    task = asyncio.create_task(write)
    await asyncio.sleep(1)
    was_done = task.done()
    with suppress(quorate.NoAuth):
        await reader.delete(hold)
    await reader.close()
    await task
    assert not was_done


def takes_no_lock(patches):
    async def never(*_):
        return False

    patches.put(Cache, "_needs_lock", never)


def recalls_no_copy(patches):
    patches.put(Writer, "_invalidate", lambda *_: ())


@catches(takes_no_lock, recalls_no_copy)
@in_virtual_time(**HELD_BACK)
async def test_without_marks_a_cache_keeps_no_copy_and_its_write_takes_the_lock(ann, bob):
    """The write touches the hold, upon which an old cache releases it."""
    await bob.create(PATH, b"1", make_parents=True)
    cache, hold = bob.cache(PATH), await old_reader(ann)
    assert ((await cache.get()).data, served(cache)) == (b"1", NO_COPY)
    with pytest.raises(quorate.TimedOutBefore, match="the cache in 'old'"):
        await cache.set(b"2", timeout_ms=500)
    assert (await ann.exists(hold)).version == 1
    await waits_for(hold, ann, cache.set(b"2"))


@pytest.mark.parametrize("groups", [1, 2])
@catches(takes_no_lock)
def test_a_hold_from_before_the_upgrade_is_waited_for(groups):
    """It may be in another group than the znode. After it, a write takes no lock."""

    @in_virtual_time(groups=groups)
    async def run(cluster, ann, bob):
        await bob.create(PATH, make_parents=True)
        if groups > 1:
            await bob.move("/a", group=2)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(cache_locks, "refuse_old_reader", lambda *_: None)
            hold = await old_reader(ann)
        await waits_for(hold, ann, bob.cache(PATH).set(b"1"))
        await bob.delete(LOCKS, recursive=True)
        await bob.cache(PATH).set(b"2")
        assert LOCKS.encode() not in cluster.tree().znodes

    run()


def admits_old_readers(patches):
    patches.put(cache_locks, "refuse_old_reader", lambda *_: None)


@catches(admits_old_readers)
@in_virtual_time()
async def test_nodes_with_marks_admit_old_writers_and_no_old_readers(ann):
    """No write would wait for such a reader."""
    await ann.ensure(COMMON)
    with pytest.raises(quorate.NoAuth):
        await old_reader(ann)
    await ann.lock(COMMON).acquire()


def writes_without_the_guard(patches):
    patches.put(Writer, "guard", lambda _: requests.check(b"/", "/", None))
    patches.put(Writer, "lose", lambda *_: None)


@catches(writes_without_the_guard)
@in_virtual_time(**HELD_BACK)
async def test_a_writer_that_has_lost_its_turn_queues_again(ann, bob, monkeypatch):
    """An old cache may have filled meanwhile."""
    commit, attempts = Transaction.commit, []
    await bob.create("/late", b"old")

    async def late(self):
        if self._under is not None:
            attempts.append(self)
            if len(attempts) == 1:
                await bob.sync()
                await bob.delete(self._under.path)
        await commit(self)

    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "commit", late)
        assert (await ann.cache("/late").set(b"new")).version == 1
    assert len(attempts) == 2


def ignores_other_locks(patches):
    patches.put(Writer, "_confirm", ContenderCore._confirm)


@pytest.mark.parametrize(
    ("before", "lock", "after"),
    [
        (None, COMMON, TEAMS),
        (None, COMMON, OPEN),
        (TEAMS, below("/a"), NESTED),
        (NESTED, below("/a/x"), TEAMS),
    ],
)
@catches(ignores_other_locks)
@in_virtual_time(groups=2, **HELD_BACK)
async def test_a_write_waits_for_a_reader_at_the_former_lock(cluster, before, lock, after):
    """The two locks may be in different groups."""
    async with cluster.connect(auth=login("ops")) as ops, cluster.connect(auth=login("a")) as a:
        await ops.create(PATH, b"old", make_parents=True)
        await ops.move("/a/x", group=2)
        if before:
            await set_policy(cluster, is_enabled=True, grants=before)
        hold = await old_reader(a, lock)
        await set_policy(cluster, is_enabled=True, grants=after)
        await waits_for(hold, a, ops.cache(PATH).set(b"new"))


def leaves_the_common_lock_open(patches):
    patches.put(cache_locks, "refuse_common_hold", lambda _: None)


@pytest.mark.parametrize("name", ["a", "ops"])
@catches(leaves_the_common_lock_open)
@in_virtual_time(**WITH_OPERATOR)
async def test_nobody_joins_a_common_lock_under_a_policy(cluster, name):
    """A writer there would pass the caches that use the lock below a grant."""
    async with cluster.connect(auth=login(name)) as client:
        await set_policy(cluster, is_enabled=True, grants=OPEN)
        with pytest.raises(quorate.NoAuth):
            await client.lock(COMMON).acquire()


def trusts_every_group(patches):
    patches.put(cache_locks, "may_miss_contenders", lambda *_, **__: False)


@catches(trusts_every_group)
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_a_write_waits_while_another_group_may_miss_a_reader(cluster):
    """After a restore, a group lacks holds that still last."""
    async with two_teams(cluster) as (ops, a, _):
        await ops.move("/a", group=2)
        await a.cache(PATH).set(b"1")
        cluster.tree(1).state.withholds = True
        with pytest.raises(quorate.TimedOut):
            await a.cache(PATH).set(b"2", timeout_ms=1_000)
        cluster.tree(1).state.withholds = False
        await a.cache(PATH).set(b"2")


@pytest.mark.parametrize("is_spread", [False, True])
@in_virtual_time(groups=2, **HELD_BACK)
async def test_a_team_does_not_list_its_locks(cluster, is_spread):
    """So it deletes no hold when it clears its subtree."""
    async with two_teams(cluster) as (ops, a, _):
        if is_spread:
            await ops.spread("/a")
        await a.cache(PATH).set(b"1")
        async with a.snapshot() as snapshot:
            assert await a.children("/a") == await snapshot.children("/a") == ["x"]
        assert sorted(await ops.children("/a")) == ["__caches__", "x"]


@in_virtual_time(limit_seconds=200, **HELD_BACK)
async def test_at_a_full_quota_caches_write_what_a_plain_call_could(cluster):
    """The lock uses the reserve, and is removed after its last use."""
    async with two_teams(cluster) as (_, a, _):
        await set_policy(cluster, quotas={b"/a": Allowance(UNLIMITED, 3)})
        await a.create("/a/x")
        await a.cache(PATH).set(b"takes the last znode")
        await a.cache("/a/x").set(b"needs another lock")
        with pytest.raises(quorate.QuotaExceeded):
            await a.cache("/a/y").set(b"")
        await a.cache(PATH).delete()
        assert cluster.tree().state.policy_quotas.check(cluster.tree().state)
        await until(lambda: b"/a/__caches__" not in cluster.tree().znodes)


@in_virtual_time(**HELD_BACK)
async def test_a_hold_that_is_never_released_blocks_a_team_only_for_a_while(cluster):
    """Another team took it before the policy was enabled."""
    async with cluster.connect(auth=login("b")) as b:
        hold = await old_reader(b)
        async with two_teams(cluster) as (ops, a, _):
            await a.cache(PATH).set(b"1")
            assert await ops.exists(hold) is None


@in_virtual_time(**HELD_BACK)
async def test_a_cache_does_not_create_a_granted_path_for_the_sake_of_its_lock(cluster):
    """It says how to go on."""
    async with two_teams(cluster) as (_, a, _):
        await set_policy(cluster, grants=NESTED)
        with pytest.raises(quorate.UsageError, match="create it without a cache"):
            await a.cache("/a/x").set(b"1")


@in_virtual_time(**HELD_BACK)
async def test_a_client_that_is_shut_out_of_the_locks_cannot_write_past_them(cluster, bob):
    """It still reads."""
    async with cluster.connect(auth=login("a")) as a:
        await a.create(LOCKS, acl=quorate.CREATOR_ACL)
    assert await bob.cache("/a").get() is None
    with pytest.raises(quorate.NoAuth, match=r"/a was not written.*compatibility\.md"):
        await bob.cache("/a").delete()
