"""Caches under an access policy, and while it gives their locks another place."""

import asyncio
import random
from contextlib import AsyncExitStack, suppress

import pytest

import quorate
from quorate.client.core.recipes import cache as core
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import TRANSIENT
from quorate.protocol.access import UNLIMITED, Allowance, Grant
from quorate.protocol.cache_layout import is_hold
from quorate.tree.access import cache_locks
from quorate.tree.access.acl import READ
from quorate.tree.access.rights import ALL
from support.mutants import catches
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import in_virtual_time, until

PATH = "/a/x/value"
TEAMS = [grant("/a", "a"), grant("/b", "b")]
NESTED = [*TEAMS, grant("/a/x", "b")]
OPEN = [Grant(b"/", "world", "anyone", ALL)]


def holds(cluster):
    """The znodes of all contenders."""
    sessions = [each for group in cluster.groups for each in cluster.tree(group).sessions.values()]
    return sorted(path.decode() for each in sessions for path in each.ephemerals if is_hold(path))


def tops(cluster):
    return [path.partition("/__caches__")[0] for path in holds(cluster)]


def served(cache):
    """The data that a cache would return from memory now, or None."""
    copy = cache._caching.core and cache._caching.core.copy
    return copy.znode.data if copy and copy.is_valid(cache._engine.now_ms()) else None


async def filled(cache):
    async def read():
        await cache.get()
        return served(cache)

    await until(read)
    return cache


def ignores_other_locks(patches):
    patches.put(core._Contender, "_confirm", ContenderCore._confirm)


def trusts_every_group(patches):
    patches.put(cache_locks, "may_miss_contenders", lambda *_, **__: False)


def leaves_the_common_lock_open(patches):
    patches.put(cache_locks, "refuse_common_hold", lambda _: None)


@in_virtual_time(limit_seconds=200, **WITH_OPERATOR)
async def test_chroots_and_superusers_meet_at_a_lock_in_the_subtree(cluster):
    """The first read already keeps a copy, and nothing remains after the last use."""
    async with (
        two_teams(cluster) as (ops, a, b),
        cluster.connect(cluster.hosts() + "/a/x", auth=login("a")) as inside,
    ):
        caches = [a.cache(PATH), ops.cache(PATH), inside.cache("/value")]
        for number, writing in enumerate(caches):
            await writing.set(data := b"%d" % number, timeout_ms=500)
            await until(lambda: not holds(cluster))
            for cache in caches:
                assert (await cache.get()).data == served(cache) == data
        assert (tops(cluster), await ops.exists("/__caches__")) == (["/a"] * 3, None)
        for call in (b.cache(PATH).get, b.cache(PATH).delete):
            with pytest.raises(quorate.NoAuth):
                await call()
        for cache in caches:
            await cache.close()
        await until(lambda: b"/a/__caches__" not in cluster.tree().znodes)


@in_virtual_time(**WITH_OPERATOR)
async def test_a_reader_without_a_writing_grant_reads_through(cluster):
    """So it blocks no writer."""
    async with two_teams(cluster) as (_, a, b):
        await set_policy(cluster, grants=[*TEAMS, grant("/a/x", "b", READ)])
        cache = b.cache(PATH)
        for data in (b"1", b"2"):
            with cluster.cut(b):
                await a.cache(PATH).set(data, timeout_ms=500)
            assert ((await cache.get()).data, served(cache)) == (data, None)
        with pytest.raises(quorate.NoAuth):
            await cache.set(b"3")


@pytest.mark.parametrize(
    ("before", "after"), [(None, TEAMS), (None, OPEN), (TEAMS, NESTED), (NESTED, TEAMS)]
)
@catches(ignores_other_locks)
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_a_write_waits_for_a_cut_off_reader_at_the_former_lock(cluster, before, after):
    """The two locks may be in different groups."""
    async with cluster.connect(auth=login("ops")) as ops, cluster.connect(auth=login("a")) as a:
        await ops.create(PATH, b"old", make_parents=True)
        await ops.move("/a/x", group=2)
        if before:
            await set_policy(cluster, is_enabled=True, grants=before)
        cache = await filled(a.cache(PATH))
        with cluster.cut(a):
            await set_policy(cluster, is_enabled=True, grants=after)
            await ops.cache(PATH).set(b"new")
            assert served(cache) is None
        assert served(await filled(cache)) == b"new"


@pytest.mark.parametrize("name", ["a", "ops"])
@in_virtual_time(limit_seconds=400, **WITH_OPERATOR)
async def test_idle_caches_leave_a_former_lock_and_keep_their_session(cluster, name):
    """A cache whose lock stays the same keeps its hold and its copy."""
    async with cluster.connect(auth=login(name)) as a, a.lock("/a/lock") as hold:
        await a.create(PATH, b"1", make_parents=True)
        await a.create("/a/beside", b"1")
        cache = await filled(a.cache(PATH))
        await set_policy(cluster, is_enabled=True, grants=TEAMS)
        await asyncio.sleep(0.1)
        assert holds(cluster) == []
        beside = await filled(a.cache("/a/beside"))
        kept = holds(cluster)
        for grants in (NESTED, TEAMS):
            await filled(cache)
            await set_policy(cluster, grants=grants)
            await asyncio.sleep(0.1)
            assert (holds(cluster), served(beside)) == (kept, b"1")
        await asyncio.sleep(100)
        assert hold.is_sure


@pytest.mark.parametrize("is_cut", [False, True])
@in_virtual_time(**WITH_OPERATOR)
async def test_a_revoked_reader_loses_its_copy(cluster, is_cut):
    """It does so at once, or with its lease if it hears nothing."""
    async with two_teams(cluster, session_timeout_ms=3_000) as (_, a, _), AsyncExitStack() as stack:
        await a.cache(PATH).set(b"secret")
        cache = await filled(a.cache(PATH))
        if is_cut:
            stack.enter_context(cluster.cut(a))
        await set_policy(cluster, grants=TEAMS[1:])
        await asyncio.sleep(3 if is_cut else 0.1)
        assert served(cache) is None


@pytest.mark.parametrize("name", ["a", "ops"])
@catches(leaves_the_common_lock_open)
@in_virtual_time(**WITH_OPERATOR)
async def test_nobody_joins_a_common_lock_under_a_policy(cluster, name):
    """A writer there would pass the caches that use the lock below a grant."""
    async with cluster.connect(auth=login(name)) as client:
        await set_policy(cluster, is_enabled=True, grants=OPEN)
        with pytest.raises(quorate.NoAuth):
            await client.lock(core.lock_of(PATH.encode())).acquire()


@catches(trusts_every_group)
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_no_copy_is_kept_while_another_group_may_miss_a_writer(cluster):
    """After a restore, a group lacks holds that still last."""
    async with two_teams(cluster) as (ops, a, _):
        await ops.move("/a", group=2)
        cache = a.cache(PATH)
        await cache.set(b"1")
        cluster.tree(1).state.withholds = True
        assert ((await cache.get()).data, served(cache)) == (b"1", None)
        with pytest.raises(quorate.TimedOut):
            await cache.set(b"2", timeout_ms=1_000)
        cluster.tree(1).state.withholds = False
        await filled(cache)


@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_a_granted_path_may_be_spread_cached_or_missing(cluster):
    """A cache does not create it for the sake of its lock."""
    async with two_teams(cluster) as (ops, a, _):
        await ops.spread("/a")
        for path in ["/a", *(f"/a/{number}" for number in range(4))]:
            await ops.cache(path).set(b"old")
            cache = await filled(a.cache(path))
            await ops.cache(path).set(b"new")
            assert served(cache) is None
        await set_policy(cluster, grants=NESTED)
        assert await a.cache("/a/x").get() is None
        with pytest.raises(quorate.UsageError, match="create it without a cache"):
            await a.cache("/a/x").set(b"1")
        await a.cache(PATH).set(b"1")


@pytest.mark.parametrize("is_spread", [False, True])
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_a_team_does_not_list_its_locks(cluster, is_spread):
    """So it deletes no hold when it clears its subtree."""
    async with two_teams(cluster) as (ops, a, _):
        if is_spread:
            await ops.spread("/a")
        await a.cache(PATH).set(b"1")
        async with a.snapshot() as snapshot:
            assert await a.children("/a") == await snapshot.children("/a") == ["x"]
        assert sorted(await ops.children("/a")) == ["__caches__", "x"]


@in_virtual_time(**WITH_OPERATOR)
async def test_at_a_full_quota_caches_write_what_a_plain_call_could(cluster):
    """Readers take none of the reserve, however many they are."""
    async with two_teams(cluster) as (ops, a, _):
        await set_policy(cluster, quotas={b"/a": Allowance(UNLIMITED, 3)})
        await a.create("/a/x")
        await a.cache(PATH).set(b"takes the last znode")
        caches = [a.cache(f"/a/{number}") for number in range(150)]
        assert not any(await asyncio.gather(*(cache.get() for cache in caches)))
        assert (holds(cluster), len(await ops.children("/a/__caches__"))) == ([], 1)
        await a.cache("/a/x").set(b"needs another lock")
        with pytest.raises(quorate.QuotaExceeded):
            await caches[0].set(b"")
        await a.cache(PATH).delete()
        assert cluster.tree().state.policy_quotas.check(cluster.tree().state)


@in_virtual_time(**WITH_OPERATOR)
async def test_a_hold_that_is_never_released_blocks_a_team_only_for_a_while(cluster):
    """Another team took it before the policy was enabled."""
    async with cluster.connect(auth=login("b")) as b:
        name = core.lock_of(PATH.encode()) + "/__rlock__"
        await b.create(name, ephemeral=True, sequential=True, make_parents=True)
        async with two_teams(cluster) as (_, a, _):
            await a.cache(PATH).set(b"1")
            assert not any(path.startswith(name) for path in holds(cluster))


@in_virtual_time(groups=2, limit_seconds=20, **WITH_OPERATOR)
async def test_a_team_finds_the_groups_of_the_locks_above_its_grant(cluster):
    """Its map has nothing else from outside its subtree."""
    async with two_teams(cluster) as (ops, _, b):
        await ops.ensure("/a/x")
        await set_policy(cluster, grants=NESTED)
        for path in ("/__caches__", "/a/__caches__"):
            await ops.ensure(path)
            await ops.move(path, group=2)
        await b.cache(PATH).set(b"1")
        await filled(b.cache(PATH))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
@in_virtual_time(groups=2, nodes=3, **WITH_OPERATOR)
async def test_no_cache_is_stale_among_changes_of_policy_moves_and_faults(cluster, seed):
    """Each change reaches one group first."""
    rng, written = random.Random(seed), 0

    async def repeat(step, pause_max):
        while written < 20:
            with suppress(*TRANSIENT, quorate.TimedOut):
                await step()
            await asyncio.sleep(rng.uniform(0, pause_max))

    async def write():
        nonlocal written
        await rng.choice(caches).set(data := b"%d" % (written + 1))
        written += 1
        assert {served(cache) for cache in caches} <= {None, data}

    async def read():
        least = written
        assert int((await rng.choice(caches).get(timeout_ms=200)).data) >= least

    async def change():
        grants = rng.choice([TEAMS, NESTED, OPEN, [*TEAMS, grant(PATH, "b")]])
        for groups in ([rng.choice([1, 2])], None):
            await asyncio.sleep(rng.uniform(0, 0.7))
            await set_policy(cluster, groups=groups, is_enabled=True, grants=grants)

    async def move():
        await ops.move(rng.choice(["/a", "/a/x", "/__caches__"]), group=rng.choice([1, 2]))

    async def disturb():
        if rng.random() < 0.15:
            cluster.block(rng.uniform(0, 2))
        with rng.choice([cluster.cut, cluster.deafen])(rng.choice(clients)):
            await asyncio.sleep(rng.uniform(0, 2.5))

    async with AsyncExitStack() as stack:
        ops = await stack.enter_async_context(cluster.connect(auth=login("ops")))
        clients = [
            await stack.enter_async_context(cluster.connect(auth=auth, session_timeout_ms=2_000))
            for auth in map(login, ["a", "a", "a", "ops"])
        ]
        caches = [client.cache(PATH) for client in clients]
        await caches[0].set(b"0")
        steps = [(write, 0.6), (read, 0.1), (change, 1), (move, 2), (disturb, 0.5)]
        await asyncio.gather(*(repeat(*each) for each in steps))
        for cache in caches:
            await filled(cache)
