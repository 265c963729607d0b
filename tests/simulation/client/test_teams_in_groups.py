"""Clients of several groups that know only their team's part of the shard map."""

import asyncio

import pytest

import quorate
from quorate.client.core.groups import messages
from quorate.client.core.groups.procedure import Role, Send
from quorate.client.core.groups.router import Router
from quorate.client.core.requests import ProcedureRequest
from quorate.protocol.groups import TransactionId
from quorate.protocol.shards import ShardMap
from quorate.service.controls import OtherGroup
from quorate.service.groups.member import GroupMember
from support.mutants import catches
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import in_virtual_time, until

in_groups = in_virtual_time(groups=3, **WITH_OPERATOR)


async def shards_of(client):
    groups = await client.groups()
    return sorted({*groups.placed, *groups.spread})


@in_groups
async def test_a_team_uses_its_shards_and_others_do_not_learn_their_names(cluster, client):
    """It places, spreads, counts, lists, takes snapshots and deletes."""
    async with two_teams(cluster) as (ops, a, b):
        await a.place("/a/far", group=2)
        await a.spread("/a/wide")
        for name in "uvwxyz":
            await a.create(f"/a/wide/{name}")
        async with a.snapshot() as view:
            for reader in (a, view):
                assert (await reader.count("/a"), await reader.children("/a/wide")) == (
                    8,
                    [*"uvwxyz"],
                )
        assert await shards_of(a) == await shards_of(ops) == ["/a/far", "/a/wide"]
        assert await shards_of(b) == await shards_of(client) == []
        for path in ("/a/far", "/a/wide"):
            await a.delete(path, recursive=True)
        assert await shards_of(a) == []


@in_groups
async def test_a_team_works_below_a_spread_path(cluster):
    """It needs that row, and not those of its neighbours."""
    async with two_teams(cluster) as (ops, a, _):
        await ops.spread("/teams")
        await ops.ensure("/teams/a")
        await ops.place("/teams/b", group=3)
        await set_policy(cluster, grants=[grant("/teams/a", "a")])
        async with a.lock("/teams/a/deep/lock"):
            assert await a.exists("/teams")
        assert await shards_of(a) == ["/teams"]


@in_groups
async def test_a_later_login_or_grant_brings_its_rows(cluster, client):
    """The version of the map stays; an open snapshot and a reconnection have them too."""
    async with two_teams(cluster) as (_, a, b):
        await a.place("/a/far", group=2)
        await client.authenticate("digest", "a:pw-a")
        async with client.lock("/a/far/lock") as hold:
            cluster.disconnect(client)
            await asyncio.sleep(15)
            assert hold.is_sure
        async with b.snapshot() as view:
            await set_policy(cluster, grants=[grant("/a", "b"), grant("/b", "b")])
            assert await b.exists("/a/far")
            assert await view.exists("/a/far")


def believes_the_last_map(patches):
    patches.put(ShardMap, "completed", lambda self, *_: self)


async def hold_under_a_grant_that_group_3_lacks(cluster, a, b):
    await a.place("/a/far", group=2)
    await b.place("/b", group=3)
    grants = [grant("/a", "a"), grant("/b", "b"), grant("/a", "b")]
    await set_policy(cluster, groups=[1, 2], grants=grants)
    await b.lock("/a/near").acquire()  # or group 1 would send its layout again for the first lock
    hold = await b.lock("/a/far/lock").acquire()
    await b.get("/b")
    await cluster.restart(cluster.leader(3))
    await b.get("/b")
    return hold


@catches(believes_the_last_map)
@in_groups
async def test_a_group_with_an_older_policy_misroutes_no_hold(cluster):
    """Its layout is the last that the client has heard."""
    async with two_teams(cluster) as (_, a, b):
        hold = await hold_under_a_grant_that_group_3_lacks(cluster, a, b)
        await asyncio.sleep(30)
        assert hold.is_sure


def signs_nothing(patches):
    patches.put(Router, "sign", lambda _self, _home, number: number)


@catches(signs_nothing)
@in_groups
async def test_prepares_with_the_ids_of_another_team_abort_nothing_of_it(cluster):
    """They have the highest numbers, signed or not, of every session."""

    async def write(tx):
        tx.set("/a", b"")
        tx.set("/a/far", b"")

    def prepare_all(_context):
        yield [
            Send(3, Role.COMMIT, messages.prepare(TransactionId(home, session, top - n), [], None))
            for home in (1, 2)
            for session in cluster.tree(home).sessions
            for top in (1 << 60, (1 << 63) - 1)
            for n in range(32)
        ]

    async with two_teams(cluster) as (_, a, b):
        await a.place("/a/far", group=2)
        await asyncio.sleep(10)  # the supervisors' sessions end
        await a.transact(write)
        await b._call(ProcedureRequest("prepare", prepare_all), None)
        await until(lambda: not cluster.tree(3).state.group.ledger.prepared)
        assert await asyncio.gather(a.transact(write), return_exceptions=True) == [None]


def needs_no_secret(patches):
    patches.put(GroupMember, "needs_secret", lambda *_: False)


@catches(needs_no_secret)
@in_groups
async def test_a_node_that_has_heard_of_a_newer_policy_serves_nobody_with_the_old(cluster):
    """Nor a client that only calls itself a supervisor."""
    async with two_teams(cluster) as (_, a, _):
        await a.place("/a", group=2)
        await a.get("/a")
        await set_policy(cluster, groups=[1], grants=[])
        heard = OtherGroup(cluster.tree().state.group.namespace, 3, 1, 0, policy_version=2)
        with cluster.pause():
            cluster.leader(2).core.service.group.hear(heard)
            with pytest.raises(quorate.TimedOut):
                await a.get("/a", timeout_ms=500)
            pretender = cluster.connect(cluster.hosts(2), auth=login("a"), request_timeout_ms=500)
            pretender._engine.settings = pretender._engine.settings._replace(is_supervisor=True)
            with pytest.raises(quorate.QuorateError):
                async with pretender:
                    await pretender.get("/a")
        with pytest.raises(quorate.NoAuth):
            await a.get("/a")
