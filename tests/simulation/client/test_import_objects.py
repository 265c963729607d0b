"""What an import from a backup may do to objects, and what the nodes let any client do with it."""

import asyncio

import pytest
from msgspec import msgpack

import quorate
from quorate.cli.importing import choices
from quorate.client.core.recipes import calls
from quorate.objects.classes import register
from quorate.objects.imported import Saved, encode_import
from quorate.objects.shipped import KeyValue, Queue
from quorate.objects.values import plain
from quorate.objects.wire import FAILED, RESTING, RESULT, SAVED, SAVED_HEAD, pack_call
from quorate.tree.objects import imports
from simulation.client.test_import_backup import (
    ANN_READS,
    CLASSES,
    backup,
    bring,
    keeps_old_numbers,
)
from support.heirs import Door, Inbox
from support.mutants import catches
from support.shop import Stock
from support.virtual_time import in_virtual_time


async def send(client, path, name, saved, *, mzxid=0):
    """The answer to a bare request, or the type of its error."""
    request = calls.command(path.encode(), path, name, encode_import(saved, 0, mzxid, 1 << 20), 0)
    try:
        return await client._call(request, None)
    except quorate.QuorateError as error:
        return type(error)


def state_in(saved):
    return saved.items["/app"].object.saved


def refuses_nothing(patches):
    patches.put(imports, "refusal", lambda *_: b"")


@catches(refuses_nothing)
@in_virtual_time(objects=(register(Door),))
async def test_a_subclass_of_a_lock_keeps_its_holder(cluster, client):
    """The nodes refuse to overwrite it. A deleted one that was held comes back only by name."""
    door = client.object("/app", Door)
    await door.acquire("bob")
    await door.release("bob")
    free = backup(cluster)
    await door.acquire("ann")
    held, mzxid = backup(cluster), (await client.get("/app")).stat.mzxid
    assert "holders" in (await bring(cluster, free, overwrites=True, is_dry=True)).rest["/app"]
    assert (await send(client, "/app", b"Door", state_in(free), mzxid=mzxid))[:1] == FAILED
    await door.release("ann")
    await client.delete("/app")
    assert (await bring(cluster, held, "/")).skipped == 1
    assert (await bring(cluster, free, "/")).created == 1
    await client.delete("/app")
    assert (await bring(cluster, held)).created == 1
    assert await door.locked()


@pytest.mark.parametrize("cls", [Queue, Inbox])
@catches(keeps_old_numbers)
@in_virtual_time(objects=(register(Queue), register(Inbox)))
async def test_numbers_that_have_begun_anew_differ_and_the_advice_raises_them(cluster, client, cls):
    """Also above those that were given out after the backup, and in a runner."""
    it = client.object("/app", cls)
    for _ in range(5):
        saved = backup(cluster)
        last = await it.put(b"")
        await it.ack((await it.take()).receipt)
    await client.set("/app", b"\x80")  # the empty state; a new object would begin higher
    await it.put(b"")
    await it.ack((await it.take()).receipt)
    assert "--overwrite" not in (await bring(cluster, saved)).advice
    assert "delete it" in (await bring(cluster, saved, overwrites=True)).rest["/app"]
    await client.delete("/app")
    assert (await bring(cluster, saved)).created == (await bring(cluster, saved)).equal == 1
    assert await it.put(b"") > last


@pytest.mark.parametrize("other", [{"shape": 2}, {"version": 2}])
def test_equal_bytes_of_other_code_differ(other):
    """An ``upgrade`` may turn euros into cents."""
    saved = Saved(1, 1, msgpack.encode({"price": 5}), [])
    item = choices.Item("/a", b"", (), object=choices.Object("A", saved, 0))
    for now, parts in ((saved, []), (saved._replace(**other), ["data"])):
        assert choices.differences(item, choices.Present(saved.base, None, (), "A", now)) == parts


@pytest.mark.parametrize(("last", "first"), [(b"take", RESULT), (b"wrong", quorate.UsageError)])
@in_virtual_time(nodes=3, objects=(register(Queue),))
async def test_costly_imports_rest_also_if_they_fail(cluster, client, last, first):
    """Commands go on, and all nodes store the same replies."""
    job_id = await client.object("/app", Queue).put(b"")
    asked = [b"put " + msgpack.encode({"data": bytes(5_000)})] * 20 + [last + b" \x80"]
    saved = Saved(0, 1, b"\x80", [pack_call(each, 0, 0, 0) for each in asked])
    answers = await asyncio.gather(*[send(client, f"/{n}", b"Queue", saved) for n in range(3)])
    assert answers == [first, RESTING, RESTING]
    await asyncio.sleep(0.3)
    states = [node.core.service.tree.state for node in cluster.nodes()]
    replies = [[it.results.by_serial for it in s.sessions.values() if it.results] for s in states]
    assert replies[0] == replies[1] == replies[2] != [{}]
    assert states[0].throttle.until_us == states[1].throttle.until_us == states[2].throttle.until_us
    assert await client.object("/app", Queue).put(b"") == job_id + 1


@pytest.mark.long
@in_virtual_time(objects=(register(Queue),))
async def test_the_commands_in_an_import_share_the_budget_of_one(cluster, client):
    """Each ``take`` passes all jobs that were taken before."""
    await client.object("/app", Queue).put(b"")
    asked = [b"put " + msgpack.encode({"data": b""})] * 1_000 + [b"take \x80"] * 1_000
    saved = Saved(0, 1, b"\x80", [pack_call(each, 0, 0, 0) for each in asked])
    assert await send(client, "/q", b"Queue", saved) is quorate.UsageError


@in_virtual_time(objects=CLASSES)
async def test_an_import_waits_while_its_requests_rest(cluster, client):
    """All objects come back."""
    for number in range(6):
        await client.object(f"/app/{number}", KeyValue).set("k", bytes(32_000))
    assert not (await bring(cluster, backup(cluster), root="/old")).rest


@in_virtual_time(objects=CLASSES)
async def test_a_short_request_makes_no_large_state(cluster, client):
    """It would pass the cap on data, so a compressed state needs its padding."""
    await client.object("/app", Stock).put("a" * 30_000)
    asked = encode_import(state_in(backup(cluster)), 0, 0, 0)
    assert 28_000 < len(asked) < 29_000
    with pytest.raises(quorate.UsageError):
        await client._call(calls.command(b"/a", "/a", b"Stock", asked[:-100], 0), None)
    assert await client._call(calls.command(b"/a", "/a", b"Stock", asked, 0), None) == RESULT


@in_virtual_time(objects=CLASSES)
async def test_a_set_is_no_import(cluster, client):
    """It would pass the checks of one."""
    await client.object("/app", Stock).put("apple")
    with pytest.raises(quorate.UsageError):
        await client.set("/app", encode_import(state_in(backup(cluster)), -5, 77, 0))


@in_virtual_time(objects=CLASSES)
async def test_the_saved_state_shows_what_get_does_to_the_same_readers(cluster, client):
    """The node encodes it once for each change."""

    def ask():
        return client._call(calls.query(b"/app", "/app", b"", SAVED), None)

    for name in ("apple", "pear"):
        await client.object("/app", Stock).put(name)
    base, instance = (
        (await ask())[1 + SAVED_HEAD.size :],
        cluster.tree().state.objects[b"/app"].instance,
    )
    assert instance.history.saved is instance.base()
    assert plain(base) == (await client.get("/app")).data
    await client.set_acl("/app", ANN_READS)
    with pytest.raises(quorate.NoAuth):
        await ask()


def test_a_shipped_class_of_an_earlier_release_means_the_same_by_its_bytes():
    """Otherwise a repeated import would offer to overwrite a limiter that it has just made."""
    then = Saved(1, 1, b"\x80", [])
    item = choices.Item("/it", b"", (), object=choices.Object("RateLimiter", then, 0))
    now = choices.Present(b"", None, (), "RateLimiter", then._replace(shape=2), "RateLimiter")
    assert not choices.differences(item, now) and not now.can_have_holders
