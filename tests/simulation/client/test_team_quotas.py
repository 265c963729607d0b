"""The quotas of the access policy, as a team meets them. In virtual time."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import pytest

import quorate
from quorate.client.core import access
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.shipped import Queue, Semaphore
from quorate.protocol.access import UNLIMITED, Allowance
from quorate.tree.limits import policy_quotas
from quorate.tree.state import check_state
from quorate.tree.tree import Tree
from support.mutants import catches
from support.object_replicas import host_with
from support.teams import WITH_OPERATOR, set_policy, two_teams
from support.virtual_time import in_virtual_time, until

LIMIT = 2 << 20


@dataclass
class Pile:
    items: list[bytes] = field(default_factory=list)

    @quorate.command
    def put(self, data: bytes) -> None:
        self.items.append(data)


OPTIONS = {"objects": tuple(map(register, (Queue, Semaphore, Pile))), **WITH_OPERATOR}


@asynccontextmanager
async def limited(cluster, znodes=UNLIMITED):
    async with two_teams(cluster) as (ops, a, b):
        await set_policy(cluster, quotas={b"/a": Allowance(LIMIT, znodes)})
        yield ops, a
        await b.create("/b/undisturbed")
        for group in cluster.groups:
            check_state(cluster.tree(group).state)


def _counts_objects_only_at_audits(patches):
    patches.put(Instance, "has_outgrown", lambda *_: False)


async def _grow_together(cluster, cls):
    async with limited(cluster) as (_, a):
        handles = [a.object(f"/a/{number}", cls) for number in range(10)]
        await asyncio.gather(*(each.put(bytes(5_000)) for each in handles))
        puts = [each.put(bytes(500)) for _ in range(60) for each in handles]
        answers = await asyncio.gather(*puts, return_exceptions=True)
        assert isinstance(answers[-1], quorate.QuotaExceeded)
        copy = Tree(host=host_with(Queue, Semaphore, Pile))
        copy.restore(cluster.tree().snapshot())
        assert copy.state.usage() == cluster.tree().state.usage()
        await asyncio.sleep(3)
        assert 0.95 * LIMIT < cluster.tree().state.usage()[b"/a"].size_bytes < 1.04 * LIMIT


@catches(_counts_objects_only_at_audits)
@in_virtual_time(**OPTIONS)
async def test_objects_that_grow_together_keep_the_quota(cluster):
    """Each alone would fit, and no audit comes between the commands."""
    await _grow_together(cluster, Queue)


@in_virtual_time(**OPTIONS)
async def test_objects_in_a_runner_keep_the_quota(cluster):
    """The node sees only their changes."""
    await _grow_together(cluster, Pile)


def _has_no_reserve(patches):
    patches.put(policy_quotas, "reserve_of", lambda *_: 0)


@catches(_has_no_reserve)
@in_virtual_time(**OPTIONS)
async def test_at_a_full_quota_a_team_goes_on_working(cluster):
    """It takes locks, runs its job and empties its queue, which makes room."""
    async with limited(cluster) as (ops, a):
        queue, permits = a.object("/a/q", Queue), a.object("/a/s", Semaphore)
        runs, is_done = asyncio.Queue(), False
        await permits.resize(1)
        await queue.put(bytes(5_000))
        async with a.job("/a/job", runs.put, every_ms=100):
            await runs.get()
        await asyncio.sleep(1)
        await set_policy(cluster, quotas=await ops._call(access.usage(), None))
        for grow in (a.create("/a/x"), queue.put(b"x"), a.object("/a/new", Queue).put(b"")):
            with pytest.raises(quorate.QuotaExceeded, match="delete data"):
                await grow
        with suppress(quorate.QuotaExceeded):
            async with a.lock("/a/lock", delay_ms=100), a.job("/a/job", runs.put, every_ms=100):
                await runs.get()
                await runs.get()
                await permits.acquire()
                await queue.ack((await queue.take(lease_ms=1 << 33)).receipt)
                is_done = True
        assert is_done
        await asyncio.sleep(1)
        await queue.put(b"x")


@in_virtual_time(groups=2, **OPTIONS)
async def test_a_quota_follows_its_subtree(cluster):
    """An exceeded one does not prevent the move, and the old group stops counting."""
    async with limited(cluster, znodes=3) as (ops, a):
        await a.create("/a/x", b"data")
        await a.object("/a/q", Queue).put(b"job")
        await a.create("/a/lock", ephemeral=True)
        before = cluster.tree(1).state.usage()
        await ops.move("/a", group=2)
        assert cluster.tree(2).state.usage() == before
        await until(lambda: cluster.tree(1).state.usage()[b"/a"].znodes <= 1)
        with pytest.raises(quorate.QuotaExceeded):
            await a.create("/a/y")


@in_virtual_time(groups=2, **OPTIONS)
async def test_each_group_counts_its_part_of_a_spread_subtree(cluster):
    """Both have the top."""
    async with limited(cluster, znodes=5) as (ops, a):
        await a.create("/a/first")
        await ops.spread("/a")
        await asyncio.sleep(5)
        await asyncio.gather(*(a.create(f"/a/{n}") for n in range(40)), return_exceptions=True)
        assert len(await a.children("/a")) == 8
