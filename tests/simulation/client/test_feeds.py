"""``client.feed``: each promise of feeds.md. The workload ``feeds`` mixes them with faults."""

import asyncio
import gc
from contextlib import suppress

import pytest

import quorate
from quorate import CREATOR_ACL, OPEN_ACL, AclEntry, Permission
from quorate.objects.classes import register
from quorate.objects.shipped import Counter, Queue
from quorate.recording import image
from quorate.tree.objects import audits
from quorate.tree.watching import feed_pages, feeds
from support.mutants import catches
from support.teams import WITH_OPERATOR, grant, set_policy, two_teams
from support.virtual_time import in_virtual_time, until

SMALL = {"feed_bytes_max": 64 << 10}


def shown(batch):
    return {path: znode and znode.data for path, znode in batch.znodes.items()}


async def change(feed):
    batch = await feed.next(timeout_ms=20_000)
    assert not batch.is_reset
    return shown(batch)


async def reset(feed):
    batch = await feed.next(timeout_ms=20_000)
    assert batch.is_reset
    return shown(batch)


async def is_quiet(feed):
    with suppress(quorate.TimedOut):
        return not await feed.next(timeout_ms=300)
    return True


async def cursor_of(client, path):
    async with client.feed(path) as feed:
        return (await feed.next()).cursor


def at_zxid(cursor, zxid):
    return f"{cursor[:-16]}{zxid:016x}"


@in_virtual_time()
async def test_the_subtree_comes_first_and_then_each_transaction(ann, bob):
    """Neighbours with the same prefix, refused multis and a multi's own steps are not in it."""
    await ann.create("/r/a", b"1", make_parents=True)
    async with bob.feed("/r") as feed:
        assert await reset(feed) == {"/r": b"", "/r/a": b"1"}
        await ann.create("/rest")
        with pytest.raises(quorate.NoNode):
            async with ann.transaction() as txn:
                txn.set("/r/a", b"refused")
                txn.delete("/r/none")
        async with ann.transaction() as txn:
            txn.create("/r/b", b"2")
            txn.set("/r/b", b"3")
            txn.create("/r/c")
            txn.delete("/r/c")
            txn.delete("/r/a")
        await ann.create("/r/e", b"4", ephemeral=True)
        znode = await ann.get("/r/e")
        await ann.close()
        assert await change(feed) == {"/r/b": b"3", "/r/a": None}
        assert (await feed.next()).znodes == {"/r/e": znode}
        assert await change(feed) == {"/r/e": None}
        assert await is_quiet(feed)


@in_virtual_time(objects=(register(Queue),))
async def test_what_is_left_out(cluster, client):
    """The service's znodes, and an object's state and waiting calls. A chroot is not shown."""
    async with client.feed("/") as feed:
        assert await reset(feed) == {"/": b""}
        queue = client.object("/q", Queue)
        await queue.put(b"1")
        await queue.take()
        waiting = asyncio.create_task(queue.take())
        await until(lambda: client.children("/q"))
        assert await reset(client.feed("/q")) == {"/q": b""}
        await queue.put(b"2")
        await waiting
        assert [await change(feed) for _ in range(3)] == [{"/q": b""}] * 3
        assert await is_quiet(feed)
    for path in ("/app/x", "/app/__caches__/a", "/app/actors/.secret"):
        await client.create(path, make_parents=True)
    async with cluster.connect(cluster.hosts() + "/app") as inside:
        assert await reset(inside.feed("/")) == {"/": b"", "/x": b"", "/actors": b""}
    with pytest.raises(quorate.UsageError, match="use watch"):
        client.feed("/zookeeper/quota")


@pytest.mark.parametrize("cursor", ["", "17", 17, b"f1", "f1-00-00"])
@in_virtual_time()
async def test_a_malformed_cursor_is_refused(client, cursor):
    """Before anything is sent."""
    with pytest.raises(quorate.UsageError, match="is not a cursor"):
        client.feed("/", after=cursor)


@in_virtual_time(nodes=3)
async def test_a_cursor_is_valid_on_every_node_and_after_restarts(cluster, client):
    """An open feed goes on as well, also through the end of its session."""
    await client.create("/r")
    saved = await cursor_of(client, "/r")
    async with client.feed("/r", after=saved + "\n") as feed:
        for number, node in enumerate(cluster.nodes()):
            await cluster.restart(node)
            await client.set("/r", b"%d" % number)
            assert await change(feed) == {"/r": b"%d" % number}
        await cluster.expire(client)
        await client.sync("/")
        await client.delete("/r")
        assert await change(feed) == {"/r": None}
    for node in cluster.nodes():
        async with cluster.connect(cluster.address(node)) as other:
            assert await change(other.feed("/r", after=saved)) == {"/r": b"0"}


@in_virtual_time(**SMALL)
async def test_the_edges_of_the_ring(cluster, client):
    """A cursor continues from the floor to the last zxid; that of another path does not."""
    await client.create("/r")
    saved = await cursor_of(client, "/r")
    for _ in range(100):
        await client.set("/r", bytes(1_000))
    ring, last = cluster.tree().watches.ring, cluster.tree().zxid
    assert 60 << 10 < ring.size_bytes <= 64 << 10
    batch = await client.feed("/r", after=at_zxid(saved, ring.floor)).next()
    assert batch.znodes["/r"].stat.mzxid == ring.floor + 1
    assert await is_quiet(client.feed("/r", after=at_zxid(saved, last)))
    for path, zxid in (("/r", ring.floor - 1), ("/r", last + 1), ("/", last)):
        await reset(client.feed(path, after=at_zxid(saved, zxid)))


@in_virtual_time(**SMALL)
async def test_a_quiet_feed_keeps_up_with_a_busy_cluster(cluster, ann, bob):
    """Its cursor advances without batches, so neither a reconnect nor a restart resets it."""
    await ann.create("/busy")
    async with bob.feed("/quiet") as feed:
        await reset(feed)
        for _ in range(200):
            await ann.set("/busy", bytes(1_000))
        cluster.disconnect(bob)
        assert feed.cursor is None, "the reader may not have finished its batch"
        assert await is_quiet(feed)
        saved = feed.cursor
        await ann.create("/quiet")
        assert await change(feed) == await change(ann.feed("/quiet", after=saved))


@in_virtual_time(**SMALL)
async def test_a_slow_reader_has_no_queue_anywhere(cluster, ann, bob):
    """The node forgets it, and it gets a reset once the ring has passed it."""
    await ann.create("/r")
    async with bob.feed("/r") as feed:
        await reset(feed)
        for number in range(500):
            await ann.set("/r", b"%d" % number)
        assert not cluster.tree().feeds.live
        assert await change(feed) == {"/r": b"0"}
        assert await change(feed) == {"/r": b"1"}
        assert await reset(feed) == {"/r": b"499"}


@in_virtual_time(**SMALL)
async def test_large_subtrees_load_although_they_change_and_callers_time_out(ann, bob):
    """More of them than a node walks at once; each is a state between two transactions."""
    for number in range(50):
        await ann.create(f"/r/{number}", b"0", make_parents=True)

    async def write():
        for number in range(1, 10_000):
            async with ann.transaction() as txn:
                txn.set("/r/0", b"%d" % number)
                txn.set("/r/49", b"%d" % number)

    async def load(feed):
        while True:
            with suppress(quorate.TimedOut):
                return shown(await feed.next(timeout_ms=1))

    writer = asyncio.create_task(write())
    for mirror in await asyncio.gather(*[load(bob.feed("/r")) for _ in range(feeds.LOADS_MAX + 2)]):
        assert len(mirror) == 51
        assert mirror["/r/0"] == mirror["/r/49"] != b"0"
    writer.cancel()


@in_virtual_time()
async def test_a_reader_sees_only_what_it_could_find_and_read(ann, bob):
    """Also when one transaction deletes the parent that hid a znode, or replaces a znode."""
    await ann.authenticate("digest", "ann:secret")
    await ann.create("/r/a", make_parents=True)
    await ann.create("/r/closed", acl=CREATOR_ACL)
    await ann.create("/r/closed/open")
    with pytest.raises(quorate.NoAuth):
        await bob.feed("/r/closed").next()
    async with bob.feed("/r") as feed:
        assert set(await reset(feed)) == {"/r", "/r/a"}
        await ann.set("/r/closed/open", b"1")
        async with ann.transaction() as txn:
            for path in ("/r/closed/open", "/r/closed", "/r/a"):
                txn.delete(path)
            txn.create("/r/a", b"secret", acl=CREATOR_ACL)
        assert await change(feed) == {"/r/a": None}
        await ann.set_acl("/r", [*OPEN_ACL, *CREATOR_ACL])
        assert await change(feed) == {"/r": b""}
        await bob.authenticate("digest", "ann:secret")
        assert await reset(feed) == {"/r": b"", "/r/a": b"secret"}


@in_virtual_time()
async def test_a_change_needs_read_both_then_and_now(ann, bob):
    """An old cursor shows neither what was secret at its time, nor what has become so."""
    await ann.authenticate("digest", "ann:secret")
    await ann.create("/r/a", make_parents=True)
    for acl, expected in ((CREATOR_ACL, {"/r": b""}), (OPEN_ACL, {"/r": b"", "/r/a": b"new"})):
        saved = await cursor_of(bob, "/r")
        await ann.set("/r/a", b"secret")
        await ann.set("/r/a", b"new")
        await ann.set_acl("/r/a", acl)
        assert await reset(bob.feed("/r", after=saved)) == expected


@in_virtual_time()
async def test_a_cursor_depends_on_the_address_only_if_an_acl_does(cluster, ann, bob):
    """So a program that is deployed again elsewhere continues."""
    for client in (ann, bob):
        await client.authenticate("digest", "ann:secret")
    await ann.create("/r", acl=CREATOR_ACL)
    session = cluster.tree().sessions[bob.session.id]
    session.identities = (*session.identities, ("ip", "10.9.9.9"))
    assert await is_quiet(bob.feed("/r", after=await cursor_of(ann, "/r")))
    await ann.create("/r/near", acl=[AclEntry(Permission.READ, "ip", "10.9.9.9")])
    assert "/r/near" in await reset(bob.feed("/r", after=await cursor_of(ann, "/r")))


@in_virtual_time(**WITH_OPERATOR)
async def test_a_feed_follows_the_grants(cluster):
    """Others' grants do not disturb it, and a new grant gives no access to the past."""
    async with two_teams(cluster) as (_, a, b), a.feed("/a") as own:
        await reset(own)
        foreign = b.feed("/a")
        with pytest.raises(quorate.NoAuth):
            await foreign.next()
        early = (await a.set("/a", b"secret")).mzxid - 1
        await a.set("/a", b"new")
        await set_policy(cluster, grants=[grant("/a", "a"), grant("/a", "b")])
        cursor = (await foreign.next()).cursor
        assert await reset(b.feed("/a", after=at_zxid(cursor, early))) == {"/a": b"new"}
        await set_policy(cluster, grants=[grant("/a", "a"), grant("/b", "b")])
        await a.set("/a", b"later")
        with pytest.raises(quorate.NoAuth):
            await foreign.next()
        assert [(await change(own))["/a"] for _ in range(3)] == [b"secret", b"new", b"later"]


@in_virtual_time(groups=2)
async def test_a_feed_follows_its_subtree_to_another_group(ann, bob):
    """Only its own moves reset it, and it is refused for as long as it spans groups."""
    await ann.create("/r/a", make_parents=True)
    await ann.create("/other")
    async with bob.feed("/r") as feed:
        await reset(feed)
        await ann.move("/other", group=2)
        async with ann.transaction() as txn:
            txn.set("/other", b"1")
            txn.set("/r", b"1")
        assert await change(feed) == {"/r": b"1"}
        await ann.move("/r/a", group=2)
        with pytest.raises(quorate.UsageError, match=r"in groups 1, 2.*a feed for each"):
            await feed.next()
        await ann.set("/r/a", b"away")
        await ann.move("/r/a", group=1)
        assert await reset(feed) == {"/r": b"1", "/r/a": b"away"}
        await ann.move("/r", group=2)
        await reset(feed)
        await ann.delete("/r/a")
        assert await change(feed) == {"/r/a": None}


@in_virtual_time(reply_bytes_max=4_000, output_bytes_max=4_000)
async def test_what_cannot_be_sent_as_a_change_is_a_reset(client):
    """A transaction that exceeds ``reply_max``, and a path with very many levels."""
    await client.create("/r" * 100, make_parents=True)
    async with client.feed("/r") as feed:
        assert len(await reset(feed)) == 100
        await client.create("/r" * 101)
        assert len(await reset(feed)) == 101
    saved = await cursor_of(client, "/r")
    async with client.transaction() as txn:
        for name in "abc":
            txn.create(f"/r/{name}", bytes(3_000))
    assert len(await reset(client.feed("/r", after=saved))) == 104


@in_virtual_time()
async def test_a_feed_ends_everywhere(cluster, ann, bob):
    """Whether it is closed, forgotten, or its client is closed."""

    async def count(feed):
        return len([batch async for batch in feed])

    closed, live = ann.feed("/a"), cluster.tree().feeds.live
    readers = [asyncio.create_task(count(feed)) for feed in (closed, bob.feed("/b"))]
    await until(lambda: len(live) == 2)
    await ann.feed("/c").next()
    gc.collect(0)
    await closed.close()
    await bob.close()
    assert await asyncio.gather(*readers) == [1, 1]
    await until(lambda: not live)
    with pytest.raises(quorate.ClientClosed):
        await closed.next()


@in_virtual_time()
async def test_a_connection_has_a_limited_number_of_feeds(ann, bob):
    """Long paths count more."""
    path, kept = "/" + "x" * 256 * (feeds.PER_CONNECTION_MAX // 4 - 1), []
    for client in (ann, ann, ann, ann, bob):
        kept.append(client.feed(path))
        await kept[-1].next()
    with pytest.raises(quorate.QuotaExceeded, match="too many feeds"):
        await ann.feed("/").next()


async def fill(client, count):
    await client.create("/r")
    await asyncio.gather(*[client.create(f"/r/{number}") for number in range(count)])


@in_virtual_time(**SMALL)
async def test_a_load_ends_although_its_reader_could_not_follow_every_write(ann, bob):
    """Each page has only the newest value of a znode."""
    await fill(ann, 150)

    async def write():
        while True:
            await asyncio.gather(*[ann.set("/r/0", bytes(1_000)) for _ in range(20)])

    writer = asyncio.create_task(write())
    assert len((await bob.feed("/r").next(timeout_ms=500)).znodes) == 151
    writer.cancel()


def continues_any_load(patches):
    patches.put(feeds._Reader, "is_continued_by", lambda *_: True)


@catches(continues_any_load)
@in_virtual_time(feed_bytes_max=512 << 10)
async def test_a_reset_is_whole_although_its_pages_time_out(cluster, ann):
    """The node begins the load again, with other znodes in a first page that is lost too."""
    await ann.create("/r/a", bytes(3_000), make_parents=True)  # fills a page
    await asyncio.gather(*[ann.create(f"/r/n{number}") for number in range(60)])
    async with cluster.connect(request_timeout_ms=500) as bob, bob.feed("/r") as feed:
        with cluster.deafen(bob):
            await ann.set("/r/a", b"")
            await asyncio.sleep(1.6)
        assert len(await reset(feed)) == 62


@pytest.mark.parametrize("calls", range(1, 5))
@in_virtual_time(objects=(register(Counter),), feed_bytes_max=512 << 10)
async def test_a_reset_is_whole_although_its_requests_are_repeated(cluster, ann, bob, calls):
    """Its client's writes are put off, since the parents of their objects are missing."""
    for name in "abcdefgh":
        await ann.create(f"/r/{name}", bytes(1_100), make_parents=True)
    await bob.object("/known", Counter).add()
    await cursor_of(bob, "/known")
    with cluster.deafen(bob):
        whole = asyncio.create_task(reset(bob.feed("/r")))
        await asyncio.sleep(0.025)
        added = asyncio.gather(*[bob.object(f"/{it}/n", Counter).add() for it in range(calls)])
        await ann.delete("/r/a")
        await asyncio.sleep(0.025)
    await added
    assert set(await whole) >= {f"/r/{name}" for name in "bcdefgh"}


@in_virtual_time(groups=2, **SMALL)
async def test_loads_that_a_move_has_ended_do_not_keep_others_waiting(cluster, ann, bob):
    """Their client no longer talks to that group about them. A recording can save them."""
    await fill(ann, 100)
    kept = [await bob.feed("/r").__aenter__() for _ in range(feeds.LOADS_MAX)]
    with cluster.cut(bob):
        (connection,) = cluster.tree().feeds.connections.values()
        assert connection.loads == len(kept)
        assert image.encode([each.load._parents for each in connection.readers.values()])
        await ann.move("/r", group=2)
    assert await reset(bob.feed("/other")) == {}


@in_virtual_time()
async def test_what_a_reader_cannot_see_does_not_reset_it(ann, bob):
    """But it is told when the feed's own path appears, and is not for it."""
    await ann.authenticate("digest", "ann:secret")
    async with bob.feed("/") as above, bob.feed("/r") as own:
        await reset(above), await reset(own)
        await ann.create("/r", acl=CREATOR_ACL)
        await ann.create("/r" * 102, make_parents=True)
        assert await is_quiet(above)
        with pytest.raises(quorate.NoAuth):
            await own.next(timeout_ms=1_000)


@in_virtual_time()
async def test_long_acls_are_counted_and_judged_once_for_a_page(cluster, client, monkeypatch):
    """The ring may be the only one to keep them."""
    judged = []
    acls = [[AclEntry(Permission.READ, "sasl", f"{it}{n}") for n in range(100)] for it in "ab"]
    async with client.feed("/r") as feed:
        await reset(feed)
        monkeypatch.setattr(feed_pages, "readers_in", lambda acl: judged.append(acl) or [])
        async with client.transaction() as txn:
            for depth in range(1, 11):
                txn.create("/r" * depth, acl=[*OPEN_ACL, *acls[depth % 2]])
            txn.set("/r", b"1")
        assert list(await change(feed)) == ["/r" * depth for depth in range(1, 11)]
    assert len(judged) <= 2
    assert cluster.tree().watches.ring.size_bytes > 10 * 100 * 50


@in_virtual_time()
async def test_a_new_acl_copies_no_data(cluster, client):
    """One request across groups may have 20,000 setACLs, and must not take 20 GB."""
    await client.create("/r", bytes(1_000_000))
    async with client.feed("/r") as feed:
        await reset(feed)
        await client.set_acl("/r", OPEN_ACL)
        assert await change(feed) == {"/r": bytes(1_000_000)}
    kept = cluster.tree().watches.ring.changes[-1]
    assert kept.data is cluster.tree().state.find(b"/r").data
    assert len(kept.head) < 100 < 1_000_000 < kept.size_bytes


@in_virtual_time(objects=(register(Queue),))
async def test_the_repair_of_an_object_resets_on_a_node_whose_copy_was_right(cluster, client):
    """The reader may have come from one whose copy was wrong."""
    await client.object("/q", Queue).put(b"1")
    async with client.feed("/") as feed:
        await reset(feed)
        tree = cluster.tree()
        tree.audit(audits.Audit(audits.FREEZE, 0, (b"/q",)), 0)
        copy = audits.copy_of(tree.state, b"/q")
        tree.audit(audits.Audit(audits.SETTLE, tree.zxid, (b"/q",), copy), 0)
        assert "/q" in await reset(feed)


@in_virtual_time()
async def test_a_feed_that_begins_in_an_outage_waits(cluster):
    """Longer than other calls, since its reader is often a background task."""
    with cluster.stop():
        client = await cluster.connect(wait=False, request_timeout_ms=1_000)
        feed = client.feed("/r")
        with pytest.raises(quorate.TimedOut, match="feed /r"):
            await feed.next(timeout_ms=5_000)
    assert await reset(feed) == {}
    await client.close()


@in_virtual_time()
async def test_a_shutdown_ends_a_feed_that_has_reached_no_node(cluster):
    """As quietly as one that has. Opening another is an error, or a loop of them would spin."""

    async def follow():
        async with client.feed("/r") as feed:
            return [batch async for batch in feed]

    with cluster.stop():
        client = await cluster.connect(wait=False)
        reader = asyncio.create_task(follow())
        await asyncio.sleep(1)
        await client.close()
        assert await reader == []
        with pytest.raises(quorate.ClientClosed):
            await follow()


@in_virtual_time()
async def test_a_feed_that_is_tried_again_raises_no_outdated_refusal(cluster, ann, bob):
    """Also if the client has connected again in between."""
    await ann.authenticate("digest", "ann:secret")
    await ann.create("/r", acl=CREATOR_ACL)
    feed = bob.feed("/r")
    with pytest.raises(quorate.NoAuth):
        await feed.next()
    cluster.disconnect(bob)
    await asyncio.sleep(1)
    await ann.set_acl("/r", OPEN_ACL)
    assert await reset(feed) == {"/r": b""}


@in_virtual_time()
async def test_feeds_wait_for_the_end_of_an_upgrade(cluster, client, monkeypatch):
    """A cluster of 0.3.0 may be held at a level without feeds."""
    monkeypatch.setattr("quorate.tree.watching.feeds.LEVEL_WITH_FEEDS", 99)
    with pytest.raises(quorate.Unsupported, match="upgrade is unfinished"):
        await client.feed("/").next()
    assert not cluster.tree().state.feed_key


@in_virtual_time()
async def test_a_full_disk_refuses_only_the_first_feed_of_a_cluster(cluster, client):
    """That needs a write."""
    availability = cluster.leader().core.service.availability
    availability.set_full(is_full=True)
    with pytest.raises(quorate.Overloaded):
        await client.feed("/").next(timeout_ms=1_000)
    availability.set_full(is_full=False)
    await reset(client.feed("/"))
    availability.set_full(is_full=True)
    await reset(client.feed("/"))
