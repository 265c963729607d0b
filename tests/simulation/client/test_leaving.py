"""Users of the access policy log in, and whoever leaves loses its access and its locks."""

import asyncio
import random
from contextlib import suppress

import pytest

from quorate import EventKind, NoAuth, QuorateError, Sasl
from quorate.client.core import access
from quorate.protocol.access import Grant
from quorate.protocol.sasl import secrets_of
from quorate.service.access.departures import Departures
from quorate.tree.access.rights import ALL
from quorate.tree.tree import Tree
from support.mutants import catches
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import SimulatedCluster, in_virtual_time, until


def users(**passwords):
    return {name: [secrets_of(name, it) for it in each.split()] for name, each in passwords.items()}


@in_virtual_time(**WITH_OPERATOR)
async def test_either_password_logs_in_and_operators_see_which(cluster):
    """The list of sessions has names and ephemerals, and ends with an empty page."""
    await set_policy(cluster, users=users(ann="old new"))
    async with (
        cluster.connect(auth=Sasl("ann", "old")) as old,
        cluster.connect(auth=Sasl("ann", "new")),
        cluster.connect(auth=login("ops")) as ops,
    ):
        await old.create("/e", ephemeral=True)
        rows = await ops._call(access.sessions(0), None)
        assert [(it.identities[1:], it.uses_old_password, it.ephemerals) for it in rows[:2]] == [
            ((("sasl", "ann"),), True, [b"/e"]),
            ((("sasl", "ann"),), False, []),
        ]
        assert await ops._call(access.sessions(rows[-1].session_id), None) == []


@pytest.mark.parametrize("groups", [1, 2])
def test_a_revoked_holder_waiter_and_watcher_are_told(groups):
    """The lock passes on a full timeout later, and the other team keeps its connection."""
    cluster = SimulatedCluster(groups=groups, **WITH_OPERATOR)

    async def program():
        async with (
            two_teams(cluster, session_timeout_ms=4_000) as (ops, a, b),
            cluster.connect(auth=login("a"), session_timeout_ms=4_000) as waiter,
            cluster.connect(auth=login("a")) as watcher,
        ):
            hold, other = await a.lock("/a/l").acquire(), await b.lock("/b/l").acquire()
            if groups > 1:
                await ops.move("/a", group=2)
            waiting = asyncio.create_task(waiter.lock("/a/l").acquire())
            watch = await watcher.watch("/a").open()
            await asyncio.sleep(1)
            bystander = cluster.tree().sessions[b._entry.session.id]
            owner, began = bystander.owner, cluster.loop.time()
            await set_policy(cluster, grants=[grant("/b", "b")])
            assert (await watch.next()).kind is EventKind.MISSED
            for refused in (watch.next(), waiting):
                with pytest.raises(NoAuth):
                    await refused
            await until(lambda: not hold.is_sure)
            assert cluster.loop.time() - began < 1
            loaded = Tree()
            loaded.restore(list(cluster.tree(groups).snapshot()))
            assert loaded.digest() == cluster.tree(groups).digest()
            await ops.lock("/a/l").acquire()
            assert 4 < cluster.loop.time() - began < 4.6
            assert (other.is_sure, bystander.owner) == (True, owner)

    cluster.run(program)


@in_virtual_time(**WITH_OPERATOR)
async def test_a_cache_costs_no_session_when_its_grant_changes(cluster):
    """Neither after ``enable``, nor after a narrower grant."""
    async with cluster.connect(auth=login("a"), session_timeout_ms=4_000) as a:
        await a.create("/a/x/value", b"1", make_parents=True)
        async with a.lock("/a/x/l") as hold, a.cache("/a/x/value") as cache:
            for top in ("/a", "/a/x"):
                await cache.get()
                await set_policy(cluster, is_enabled=True, grants=[grant(top, "a")])
                await asyncio.sleep(10)
                assert hold.is_sure


NAMES = ("ann", "bob", "eve")


def ends_sessions_at_once(patches):
    let_go = Departures.let_go

    def end(self, session, former):
        let_go(self, session, former)
        self._tree.expire_session(session.session_id)

    patches.put(Departures, "let_go", end)


async def contend(cluster, seed=0):
    """Three users take turns at a lock, while its holders leave in every way, and under faults."""
    rng, holds = random.Random(seed), []
    everybody = {
        "users": users(**dict.fromkeys(NAMES, "old new")),
        "grants": [Grant(b"/a", "sasl", name, ALL) for name in NAMES],
    }

    async def take_turns(name):
        while True:
            with suppress(QuorateError):
                async with (
                    cluster.connect(auth=Sasl(name, "old"), session_timeout_ms=4_000) as client,
                    client.lock("/a/l") as hold,
                ):
                    assert not any(it.is_sure for *_, it in holds), "two holders"
                    holds.append((name, client, hold))
                    await asyncio.sleep(rng.uniform(2, 5))
            await asyncio.sleep(0.5)

    async def next_holder():
        count = len(holds)
        await until(lambda: len(holds) > count)
        return holds[-1]

    async def disturb(ops):
        for _ in range(6):
            name, client, _ = await next_holder()
            faults = (
                [rng.choice([cluster.cut, cluster.deafen])(client)] if rng.random() < 0.7 else []
            )
            if rng.random() < 0.3:
                cluster.disconnect(client)
            changes = [
                {"grants": [it for it in everybody["grants"] if it.id != name]},
                {"users": {key: it for key, it in everybody["users"].items() if key != name}},
                {"users": everybody["users"] | users(**{name: "new"})},
            ]
            await set_policy(cluster, **rng.choice(changes))
            await asyncio.sleep(rng.uniform(0, 3))
            if rng.random() < 0.5:
                faults.append(rng.choice([cluster.stop, cluster.pause])())
            elif len(cluster.groups) > 1:
                await ops.move("/a", group=rng.choice([1, 2]))
            async with asyncio.timeout(30):
                assert (await next_holder())[0] != name
            for fault in faults:
                fault.end()
            await asyncio.sleep(1)
            await cluster.serving()
            await set_policy(cluster, **everybody)

    async with cluster.connect(auth=login("ops")) as ops:
        await ops.create("/a")
        await set_policy(cluster, is_enabled=True, **everybody)
        tasks = [asyncio.create_task(it) for it in (disturb(ops), *map(take_turns, NAMES))]
        done, running = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        await asyncio.gather(*done)


@pytest.mark.long
@pytest.mark.parametrize("groups", [1, 2])
@pytest.mark.parametrize("seed", range(10))
def test_leaving_never_gives_two_holders(seed, groups):
    """Nor does it block the others."""
    cluster = SimulatedCluster(nodes=3, groups=groups, seed=seed, **WITH_OPERATOR)
    cluster.run(lambda: contend(cluster, seed), 300)


@pytest.mark.long
@catches(ends_sessions_at_once, match="two holders")
@in_virtual_time(nodes=3, limit_seconds=300, **WITH_OPERATOR)
async def test_a_session_must_outlast_its_rights(cluster):
    """A holder that is cut off still counts on its lease."""
    await contend(cluster)
