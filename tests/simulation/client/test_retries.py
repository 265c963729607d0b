"""Calls that start again when another client was faster end, even if that always happens."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.client.core.groups import roster
from quorate.client.races import Races
from quorate.protocol.directory import Servers
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree import requests, writes
from quorate.tree.refused import Refused
from support.mutants import catches
from support.virtual_time import in_virtual_time

TIMEOUT_MS = 300


@pytest.fixture
def refuse(monkeypatch):
    """Have the nodes answer a kind of write as if a rival had come first."""

    def refuse(module, name, code, applies=lambda _path: True):
        original = getattr(module, name)

        def refusing(state, txn, path, *rest):
            if applies(path):
                raise Refused(code)
            return original(state, txn, path, *rest)

        monkeypatch.setattr(module, name, refusing)

    return refuse


@in_virtual_time()
async def test_an_update_gives_up_after_the_request_timeout(cluster, refuse):
    """So does a counter. With ``timeout_ms`` they go on for that long."""
    async with cluster.connect(request_timeout_ms=TIMEOUT_MS) as client:
        counter = client.counter("/count")
        await counter.add()
        refuse(writes, "check_unchanged", ErrorCode.BAD_VERSION)
        with pytest.raises(quorate.Conflict, match="nothing was written"):
            await counter.add()
        began = cluster.loop.time()
        with pytest.raises(quorate.TimedOut):
            await counter.add(timeout_ms=10 * TIMEOUT_MS)
        assert cluster.loop.time() - began == pytest.approx(3, abs=0.01)
        assert await counter.get() == 1


def races_for_ever(patches):
    patches.put(Races, "is_over", lambda _self: False)


@pytest.mark.long
@catches(races_for_ever)
@in_virtual_time()
async def test_a_recursive_delete_gives_up_if_children_keep_coming(cluster, refuse):
    """Its error says that it has deleted some."""
    async with cluster.connect(request_timeout_ms=TIMEOUT_MS) as client:
        await client.ensure("/a/b")
        refuse(requests, "delete", ErrorCode.NOT_EMPTY, lambda path: path == b"/a")
        deleting = asyncio.wait_for(client.delete("/a", recursive=True), 1)
        message = "a part of /a may have been deleted"
        with pytest.raises(quorate.NotEmpty, match=message), suppress(TimeoutError):
            await deleting


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "code", "error"),
    [
        ("create", ErrorCode.NODE_EXISTS, quorate.Conflict),
        ("check", ErrorCode.NO_NODE, quorate.HoldLostBefore),
    ],
)
@in_virtual_time(replica={"level_offered": 3})
async def test_a_write_through_a_cache_gives_up(cluster, refuse, name, code, error):
    """Its znode comes and goes, or it loses the lock, which it takes at level 3, each time."""
    async with cluster.connect(request_timeout_ms=TIMEOUT_MS) as client:
        refuse(writes, name, code)
        with pytest.raises(error):
            await client.cache("/value").set(b"1")


@in_virtual_time()
async def test_a_recipe_gives_up_if_its_path_is_always_gone_again(client, refuse):
    """Even a lock that may wait for ever."""
    refuse(requests, "create", ErrorCode.NO_NODE, lambda path: path.startswith(b"/lock/"))
    with pytest.raises(quorate.NoNode, match="each of 100 times"):
        await client.lock("/lock").acquire()


@pytest.mark.parametrize("is_claim", [False, True])
def test_publishing_addresses_gives_up_if_others_always_publish_later(is_claim):
    """The same goes for reserving the number of a new group."""

    class Context:
        now_ms, directory, shards = 0, {2: Servers(1, "a:1")}, type("Map", (), {"groups": [1]})

    steps = roster.publish(Context, {2: "a:1,b:1"})
    if is_claim:
        steps = roster._claim(Context, 2, "a:1,b:1")
    sends = next(steps)
    with pytest.raises(quorate.OutcomeUnknown, match="run this again"):
        for version in range(10, 1_000, 10):
            Context.directory = {2: Servers(version, "a:1")}
            sends = steps.send([b""] * len(sends))
