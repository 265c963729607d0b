"""Whatever one team repeats, another gets its snapshots and the operator a backup."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import count, product

import pytest

from quorate.protocol import groups
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.cut_turns import ASK, END, NO_FLOOR
from quorate.protocol.cuts import encode_cut
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.zookeeper import OpCode
from quorate.service.controls import BackupStep
from quorate.tree.cuts import cuts
from quorate.tree.cuts.shares import CutShares
from quorate.tree.groups.cut_turns import CutTurns, TeamQueue
from support.mutants import catches, must_fail
from support.teams import WITH_OPERATOR, grant, login, set_policy, two_teams
from support.virtual_time import in_virtual_time
from support.wire_sessions import WireSession, simulated_link

simulated = partial(in_virtual_time, groups=2, limit_seconds=300, **WITH_OPERATOR)
LEAP = 1 << 17  # over the number that a backup chooses


def decide(txn, mark):
    head = groups.encode_id(txn) + encode_buffer(b"") + groups.encode_longs([])
    return [(OpCode.DECIDE, head + zk.multi([]).body + groups.encode_mark(mark))]


def finish(txn, mark):
    head = groups.encode_id(txn._replace(home=3 - txn.home))
    ending = head + b"\1" + groups.encode_mark(mark)
    return [(OpCode.PREPARE, head + zk.multi([]).body), (OpCode.FINISH, ending)]


LOOPS = {
    "long-cuts": lambda _, mark: [(OpCode.CUT, encode_cut(mark + LEAP, 1_000))],
    "short-cuts": lambda _, mark: [(OpCode.CUT, encode_cut(mark + LEAP, 0))],
    "stale-cuts": lambda *_: [(OpCode.CUT, encode_cut(1, 0))],
    "turns": lambda *_: [(OpCode.TURN, ASK.pack(NO_FLOOR, 0) + INT.pack(1_000))],
    "reports": lambda _, mark: [(OpCode.END_TURN, END.pack(mark, 1, 11_000))],
    "decides": lambda txn, mark: decide(txn, mark + LEAP),
    "finishes": lambda txn, mark: finish(txn, mark + LEAP),
    "huge-marks": lambda txn, _: decide(txn, 1 << 60),
    "last-marks": decide,
}


@asynccontextmanager
async def disturbed(cluster, loops, numbers, first_date_ms):
    """Team B runs these loops in these groups."""
    began = cluster.loop.time()

    async def repeat(wire, group, loop):
        for number in count(1):
            txn = groups.TransactionId(group, wire.id, number)
            date_ms = first_date_ms + int(1_000 * (cluster.loop.time() - began))
            mark = cuts._team_mark_max(date_ms) if loop == "last-marks" else highest_mark(cluster)
            for request in LOOPS[loop](txn, mark):
                await wire.call(*request)
            await asyncio.sleep(0.02)

    async with AsyncExitStack() as stack:
        tasks = []
        for group, loop in product(numbers, loops):
            link = await stack.enter_async_context(simulated_link(cluster, cluster.leader(group)))
            wire = await WireSession(*link).open()
            await wire.call(*zk.auth("digest", ":".join(login("b")).encode()))
            tasks.append(asyncio.ensure_future(repeat(wire, group, loop)))
            stack.callback(tasks[-1].cancel)
        await asyncio.sleep(0.5)
        yield
        assert not any(task.done() for task in tasks)


def highest_mark(cluster):
    return max(cluster.tree(group).state.mark for group in cluster.groups)


async def within(seconds, work):
    task = asyncio.ensure_future(work)
    await asyncio.wait([task], timeout=seconds)
    assert not task.cancel(), "it is blocked"
    return task.result()


async def read(client, *paths):
    async with client.snapshot() as then:
        return [await then.get(path) for path in paths]


async def back_up(cluster):
    """Take the steps of ``quorate snapshot save`` until no group voids its part."""
    while True:
        number = highest_mark(cluster) + 1_000
        for is_cut in (False, True):
            for group in cluster.groups:
                cluster.leader(group).core.control(BackupStep(number, is_cut, 100))
            await asyncio.sleep(0.07)
        parts = [cluster.tree(group).state.group.armed for group in cluster.groups]
        if all(part.is_cut and not part.is_void for part in parts):
            return
        await asyncio.sleep(1.5)


def run_beside(loops, numbers=(1, 2)):
    @simulated()
    async def scenario(cluster):
        async def write(value):
            async with a.transaction() as txn:
                for path in paths:
                    txn.set(path, value)

        async with two_teams(cluster) as (_, a, _):
            for path in (paths := ["/a/near", "/a/far"]):
                await a.create(path)
            await a.move("/a/far", group=2)
            date_ms = (await a.set("/a", b"")).mtime
            async with disturbed(cluster, loops, numbers, date_ms):
                for value in (b"1", b"2", b"3"):
                    await within(4, write(value))
                    found = await within(10, read(a, *paths))
                    assert [each.data for each in found] == [value, value]
                    await asyncio.sleep(0.8)
                await within(6, back_up(cluster))

    scenario()


@pytest.mark.long
@pytest.mark.parametrize("numbers", [(1, 2), (2,)], ids=["both", "second"])
@pytest.mark.parametrize("loops", [*zip(LOOPS), ("stale-cuts", "decides"), [*LOOPS]], ids="+".join)
def test_a_team_blocks_no_snapshot_transaction_or_backup(loops, numbers):
    """Also if it disturbs only one group, so that the marks and the slots differ."""
    run_beside(loops, numbers)


@pytest.mark.long
@pytest.mark.parametrize(
    ("loop", "owner", "name", "replacement"),
    [
        ("long-cuts", cuts, "_is_shared", lambda _: False),
        ("short-cuts", CutShares, "kept_ms", lambda *_: 0),
        ("decides", cuts, "admit_mark", lambda *_: None),
        ("finishes", cuts, "admit_mark", lambda *_: None),
        ("huge-marks", cuts, "_team_mark_max", lambda _: 1 << 62),
        ("last-marks", cuts, "admit_mark", lambda *_: None),
        ("decides", CutShares, "keep_for_backup", lambda *_, **__: None),
        ("reports", CutTurns, "of_team", lambda self, _: self),
    ],
)
def test_each_rule_is_needed(loop, owner, name, replacement):
    """So the loops do disturb."""
    scenario = partial(run_beside, [loop])
    must_fail(lambda patches: patches.put(owner, name, replacement), scenario, "it is blocked")


@simulated()
async def test_two_teams_take_snapshots_side_by_side(cluster):
    """Each gets at least half as many as alone, and awaits one slot at most."""

    async def taken(client, path):
        end, number = cluster.loop.time() + 6, 0
        while cluster.loop.time() < end:
            await within(1.5, read(client, path))
            number += 1
        return number

    async with two_teams(cluster) as (_, a, b):
        alone = await taken(a, "/a")
        assert min(await asyncio.gather(taken(a, "/a"), taken(b, "/b"))) >= alone / 2


def lets_all_teams_cut_at_once(patches):
    patches.put(TeamQueue, "admits", lambda *_: True)


@pytest.mark.long
@catches(lets_all_teams_cut_at_once)
@simulated(groups=3, apart_ms=150)
async def test_teams_in_different_regions_all_get_their_snapshots(cluster):
    """A cut takes so long to arrive that each group would accept another team's."""

    async def take(number, name):
        async with cluster.connect(cluster.hosts(1 + number % 3), auth=login(name)) as client:
            for _ in range(6):
                await within(12, read(client))

    async with two_teams(cluster):
        await set_policy(cluster, grants=[grant(f"/{name}", name) for name in "abcdef"])
        await asyncio.gather(*(take(*each) for each in enumerate("abcdef")))
