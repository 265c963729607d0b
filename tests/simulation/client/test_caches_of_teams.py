"""Caches under an access policy, and while it changes."""

import asyncio
import random
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest

import quorate
from quorate.client.core.recipes.participant import TRANSIENT
from quorate.protocol.access import UNLIMITED, Allowance, Grant
from quorate.tree.access.acl import READ
from quorate.tree.access.rights import ALL
from quorate.tree.caches.requests import apply_mark
from support.caches import NO_COPY, filled, seconds_of, served
from support.mutants import catches, rewritten
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import in_virtual_time

PATH = "/a/x/value"
TEAMS = [grant("/a", "a"), grant("/b", "b")]
NESTED = [*TEAMS, grant("/a/x", "b")]
OPEN = [Grant(b"/", "world", "anyone", ALL)]


@in_virtual_time(**WITH_OPERATOR)
async def test_chroots_and_superusers_share_a_cached_znode(cluster):
    """The first read already keeps a copy, and caches add no znode."""
    async with (
        two_teams(cluster) as (ops, a, b),
        cluster.connect(cluster.hosts() + "/a/x", auth=login("a")) as inside,
    ):
        caches = [a.cache(PATH), ops.cache(PATH), inside.cache("/value")]
        for number, writing in enumerate(caches):
            await writing.set(data := b"%d" % number, timeout_ms=500)
            for cache in caches:
                assert (await cache.get()).data == served(cache) == data
        assert not any(b"__caches__" in path for path in cluster.tree().znodes)
        for call in (b.cache(PATH).get, b.cache(PATH).delete):
            with pytest.raises(quorate.NoAuth):
                await call()


@catches(rewritten(apply_mark, "path, WRITE)", "path, READ)"), error=AssertionError)
@in_virtual_time(**WITH_OPERATOR)
async def test_a_reader_without_a_writing_grant_reads_through(cluster):
    """So it blocks no writer."""
    async with two_teams(cluster) as (_, a, b):
        await set_policy(cluster, grants=[*TEAMS, grant("/a/x", "b", READ)])
        cache = b.cache(PATH)
        for data in (b"1", b"2"):
            with cluster.cut(b):
                assert await seconds_of(a.cache(PATH).set(data)) < 0.5
            assert ((await cache.get()).data, served(cache)) == (data, NO_COPY)
        with pytest.raises(quorate.NoAuth):
            await cache.set(b"3")


@pytest.mark.parametrize(("before", "after"), [(None, TEAMS), (TEAMS, NESTED), (TEAMS, [])])
@in_virtual_time(groups=2, **WITH_OPERATOR)
async def test_a_write_waits_for_a_cut_off_reader_while_grants_change(cluster, before, after):
    """Even one who has lost all rights is not stale, and delays the write only for its lease."""
    async with cluster.connect(auth=login("ops")) as ops, cluster.connect(auth=login("a")) as a:
        await ops.create(PATH, b"old", make_parents=True)
        await ops.move("/a/x", group=2)
        if before:
            await set_policy(cluster, is_enabled=True, grants=before)
        cache = await filled(a.cache(PATH))
        with cluster.cut(a):
            await set_policy(cluster, is_enabled=True, grants=after)
            assert await seconds_of(ops.set(PATH, b"new")) < 10.5
            assert served(cache) == NO_COPY


@pytest.mark.parametrize("is_cut", [False, True])
@in_virtual_time(**WITH_OPERATOR)
async def test_a_revoked_reader_loses_its_copy(cluster, is_cut):
    """It does so at its next renewal, or with its lease if it hears nothing."""
    async with two_teams(cluster, session_timeout_ms=3_000) as (_, a, _), AsyncExitStack() as stack:
        await a.cache(PATH).set(b"secret")
        cache = await filled(a.cache(PATH))
        if is_cut:
            stack.enter_context(cluster.cut(a))
        await set_policy(cluster, grants=TEAMS[1:])
        await asyncio.sleep(3 if is_cut else 1.5)
        assert served(cache) == NO_COPY


@in_virtual_time(**WITH_OPERATOR)
async def test_a_client_that_loses_read_loses_its_copy_first(cluster):
    """A change of the ACL is a write."""
    async with two_teams(cluster) as (ops, a, _):
        await a.cache(PATH).set(b"secret")
        cache = await filled(a.cache(PATH))
        await ops.set_acl(PATH, quorate.CREATOR_ACL)
        with pytest.raises(quorate.NoAuth):
            await cache.get()
        assert not cluster.tree().state.has_marks


@in_virtual_time(**WITH_OPERATOR)
async def test_caches_take_nothing_of_a_quota(cluster):
    """A cache also creates a granted path, which a plain call could."""
    async with two_teams(cluster) as (_, a, _):
        await set_policy(cluster, grants=NESTED, quotas={b"/a": Allowance(UNLIMITED, 3)})
        await a.cache("/a/x").set(b"")
        await a.cache(PATH).set(b"takes the last znode")
        cache = await filled(a.cache("/a/y"))
        with pytest.raises(quorate.QuotaExceeded):
            await cache.set(b"")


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
        data, plain = b"%d" % (written + 1), partial(rng.choice(clients).set, PATH)
        await rng.choice([rng.choice(caches).set, plain])(data)
        written += 1
        assert {served(cache) for cache in caches} <= {NO_COPY, data}

    async def read():
        least = written
        assert int((await rng.choice(caches).get(timeout_ms=200)).data) >= least

    async def change():
        grants = rng.choice([TEAMS, NESTED, OPEN, [*TEAMS, grant(PATH, "b")]])
        for groups in ([rng.choice([1, 2])], None):
            await asyncio.sleep(rng.uniform(0, 0.7))
            await set_policy(cluster, groups=groups, is_enabled=True, grants=grants)

    async def move():
        await ops.move(rng.choice(["/a", "/a/x"]), group=rng.choice([1, 2]))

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
