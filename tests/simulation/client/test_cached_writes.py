"""Every write waits for the caches of its znode, and nothing else does."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from quorate import merging
from quorate.client import guards
from quorate.client.core.guard import Guard
from quorate.client.core.put_off import PutOff
from quorate.client.core.recipes.cache import CacheCore
from quorate.client.core.session import CLOSE_TIMEOUT_MS
from quorate.client.core.traffic import Traffic
from quorate.objects.classes import register
from quorate.objects.shipped import Counter, SharedCounter
from quorate.service.parking_state_machine import ParkingStateMachine
from quorate.tree import multi, requests
from quorate.tree.caches import requests as rules
from quorate.tree.groups import hand_over
from quorate.tree.sessions import once
from support.caches import NO_COPY, filled, now, seconds_of, served
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time, until

OBJECTS = (register(Counter),)
LEASE = 8
SLACK = 0.3
PARKED = {"exactly_once": False}
"""The nodes park the writes of such a client, as they do those of ZooKeeper's clients."""


@dataclass
class Usage:
    total: merging.Count


async def transaction(client):
    async with client.transaction() as it:
        it.set("/far", b"")
        it.set("/a/x", b"new")


async def seal(client):
    await client.merging("/a/x", Usage).seal()


WRITES = {
    "set": ("/a/x", lambda client: client.set("/a/x", b"new")),
    "delete": ("/a/x", lambda client: client.delete("/a/x")),
    "recursive delete": ("/a/d/e", lambda client: client.delete("/a/d", recursive=True)),
    "acl": ("/a/x", lambda client: client.set_acl("/a/x", quorate.READ_ACL)),
    "transaction": ("/a/x", transaction),
    "merging": ("/a/x", seal),
    "create": ("/a/y", lambda client: client.create("/a/y")),
    "ephemeral": ("/a/y", lambda client: client.create("/a/y", ephemeral=True)),
    "sequential": ("/a/0000000002", lambda client: client.create("/a/", sequential=True)),
    "parent": ("/a/y", lambda client: client.create("/a/y/z", make_parents=True)),
    "parent by a cache": ("/a/y", lambda client: client.cache("/a/y/z").set(b"")),
    "object": ("/a/y", lambda client: client.object("/a/y", SharedCounter).add()),
}


@pytest.mark.parametrize("name", WRITES)
@pytest.mark.parametrize("groups", [1, 2])
@catches("writes-without-waiting-for-caches")
def test_a_write_waits_for_a_silent_cache_for_one_lease(name, groups):
    """The cache then reads what the write has left."""
    path, write = WRITES[name]

    @in_virtual_time(groups=groups, objects=OBJECTS)
    async def run(cluster, ann, bob):
        await bob.create("/a/x", make_parents=True)
        await bob.create("/a/d/e", make_parents=True)
        await bob.create("/far")
        if groups > 1:
            await bob.move("/a", group=2)
        before = await (cache := await filled(ann.cache(path))).get()
        with cluster.cut(ann):
            assert await seconds_of(write(bob)) < LEASE + 1.5
            assert served(cache) == NO_COPY
        after = await cache.get()
        assert after != before
        assert (after and after.stat) == await bob.exists(path)

    run()


@pytest.mark.parametrize("options", [{}, PARKED])
@in_virtual_time(nodes=3)
async def test_a_writer_with_a_shorter_timeout_keeps_its_session(cluster, ann, bob, options):
    """Other clients read that znode and write others meanwhile."""
    await bob.create("/a")
    await filled(cache := ann.cache("/a"))
    async with cluster.connect(session_timeout_ms=2_000, **options) as writer:
        await writer.create("/alive", ephemeral=True)
        with cluster.cut(ann):
            write = asyncio.create_task(seconds_of(writer.set("/a", b"new")))
            await asyncio.sleep(1)
            assert await seconds_of(asyncio.gather(bob.get("/a"), bob.create("/a/child"))) < SLACK
            assert LEASE - SLACK < await write < LEASE + SLACK
        assert await writer.exists("/alive")
    assert cluster.tree().state.cache_marks.waits == 1
    assert (await cache.get()).data == b"new"


def parks_every_write(patches):
    patches.put(once, "PATIENT_SERIALS", 1 << 62)


@catches(parks_every_write, error=(AssertionError, quorate.QuorateError))
@in_virtual_time(nodes=3)
async def test_a_waiting_writer_keeps_its_holds_and_its_order(cluster, ann):
    """Its locks come and go meanwhile, and its other caches fill."""
    await ann.create("/a")
    await filled(_cache := ann.cache("/a"))
    async with cluster.connect(session_timeout_ms=2_000) as bob, bob.lock("/l") as hold:
        with cluster.cut(ann):
            first = asyncio.create_task(bob.set("/a", b"new"))
            await asyncio.sleep(0.5)
            second = asyncio.create_task(bob.create("/b"))
            while not first.done():
                assert await seconds_of(bob.cache("/c").get()) < SLACK
                assert hold.is_sure
                await asyncio.sleep(0.2)
        assert (await first).mzxid < (await second).stat.czxid
        assert hold.is_sure


@in_virtual_time(nodes=3)
async def test_a_write_through_a_cache_holds_up_no_call_of_its_client(cluster, ann):
    """It also outlasts the request timeout."""
    await ann.create("/a")
    await filled(_cache := ann.cache("/a"))
    async with cluster.connect(session_timeout_ms=2_000, request_timeout_ms=1_000) as bob:
        with cluster.cut(ann):
            write = asyncio.create_task(bob.cache("/a").set(b"new"))
            while not write.done():
                began = now()
                async with bob.lock("/l"):
                    await bob.create("/b-", sequential=True)
                    await bob.get("/a")
                assert now() - began < SLACK
                await asyncio.sleep(0.2)
        assert (await write).version == 1


@in_virtual_time()
async def test_a_write_that_times_out_while_it_waits_has_not_happened(cluster, ann, bob):
    """The caches soon keep copies again."""
    await ann.create("/a", b"old")
    await filled(cache := ann.cache("/a"))
    with cluster.cut(ann):
        with pytest.raises(quorate.TimedOutBefore, match="waits for the copies in caches"):
            await bob.set("/a", b"new", timeout_ms=1_000)
        with pytest.raises(quorate.TimedOutBefore, match="still waiting for the cache in"):
            await bob.cache("/a").set(b"new", timeout_ms=1_000)
    assert await seconds_of(filled(cache)) < 2 + SLACK
    assert served(cache) == b"old"


@in_virtual_time(nodes=3)
async def test_clients_write_what_they_cache_themselves(ann, bob):
    """Each also waits for the other, under a hold that it releases at once."""
    await ann.create("/a")
    caches = [client.cache("/a") for client in (ann, ann, bob)]

    async def write(client, lock):
        async with client.lock(lock):
            await client.set("/a", b"")

    for _ in range(5):
        for cache in caches:
            await filled(cache)
        writes = [write(ann, "/l"), write(bob, "/m"), caches[0].set(b"")]
        assert await seconds_of(asyncio.gather(*writes)) < SLACK


def grants_marks_while_a_write_waits(patches):
    patches.put(rules, "_is_awaited", lambda *_: False)


def claims_only_the_part_that_waits(patches):
    rewritten(multi._await_caches, "for undo in undo_log", "for undo in ()")(patches)


@pytest.mark.parametrize("options", [{}, PARKED])
@catches(grants_marks_while_a_write_waits)
@in_virtual_time(nodes=3)
async def test_a_stream_of_readers_starves_no_writer(cluster, ann, bob, options):
    """Its transaction has two cached znodes."""

    async def read(cache):
        while True:
            await cache.get()
            await asyncio.sleep(0.0001)

    await ann.create("/a")
    await ann.create("/b")
    caches = [client.cache(path) for client in (ann, bob) for path in ("/a", "/b") * 3]
    readers = [asyncio.create_task(read(cache)) for cache in caches]
    try:
        async with cluster.connect(**options) as writer:
            for _ in range(3):
                await asyncio.sleep(0.02)
                it = writer.transaction()
                it.set("/a", b""), it.set("/b", b"")
                done, late = await asyncio.wait([asyncio.create_task(it.commit())], timeout=SLACK)
                for task in late:
                    task.cancel()
                assert done
    finally:
        for reader in readers:
            reader.cancel()


@catches(claims_only_the_part_that_waits)
@in_virtual_time()
async def test_a_waiting_transaction_keeps_marks_from_its_earlier_parts(cluster, ann, bob, other):
    """Or silent caches could hold it up in turn."""
    await ann.create("/a")
    await ann.create("/b")
    await filled(_cache := ann.cache("/b"))
    with cluster.cut(ann):
        it = bob.transaction()
        it.set("/a", b""), it.set("/b", b"")
        write = asyncio.create_task(it.commit())
        await asyncio.sleep(5)
        await (late := other.cache("/a")).get()
        copy = served(late)
        await write
    assert copy == NO_COPY


@in_virtual_time()
async def test_a_refused_write_recalls_nothing(cluster, ann, bob):
    """Nor does a write of a child."""
    await ann.create("/a", b"old")
    await ann.create("/b", b"old", acl=quorate.READ_ACL)
    caches = [await filled(ann.cache(path)) for path in ("/a", "/b")]
    for error, call in (
        (quorate.BadVersion, bob.set("/a", b"", version=7)),
        (quorate.NodeExists, bob.create("/a")),
        (quorate.NoAuth, bob.set("/b", b"")),
    ):
        with pytest.raises(error):
            await call
    await bob.create("/a/child")
    assert list(map(served, caches)) == [b"old", b"old"]
    assert not cluster.tree().state.cache_marks.waits


def marks_every_znode(patches):
    patches.put(rules, "_changes_by_itself", lambda *_: False)


@pytest.mark.parametrize("kind", ["ephemeral", "ttl", "container", "object"])
@catches(marks_every_znode)
@in_virtual_time(reap_interval_ms=500, objects=OBJECTS)
async def test_a_znode_that_changes_by_itself_is_read_each_time(ann, bob, kind):
    """So nothing waits for its cache, and that is not stale."""
    if kind == "object":
        await bob.object("/a", SharedCounter).add()
    else:
        await bob.create("/a", **{"ttl_ms": 500} if kind == "ttl" else {kind: True})
    before = await (cache := ann.cache("/a")).get()
    if kind == "object":
        await bob.object("/a", SharedCounter).add()
    elif kind == "container":
        await bob.create("/a/child", ephemeral=True)
    await bob.close()
    await asyncio.sleep(1.2)
    assert await cache.get() != before


def keeps_the_marks_of_a_closed_session(patches):
    rewritten(requests.apply_close_session, "state.has_marks", "False")(patches)


@catches(keeps_the_marks_of_a_closed_session)
@in_virtual_time()
async def test_no_write_waits_for_a_closed_cache_or_client(cluster, ann, bob, other):
    """Their marks are gone at once."""
    async with ann.cache("/a") as closed:
        await filled(closed)
    await filled(_open := other.cache("/a"))
    await other.close()
    assert not cluster.tree().state.has_marks
    assert await seconds_of(bob.create("/a")) < SLACK


@in_virtual_time(reap_interval_ms=1_000)
async def test_the_marks_of_a_cache_that_is_gone_are_removed(cluster, ann):
    """No write has to ask for that."""
    await filled(_cache := ann.cache("/a"))
    with cluster.cut(ann):
        await asyncio.sleep(LEASE + 2)
        assert not cluster.tree().state.needs_accounting


def repeats_no_recall(patches):
    patches.put(ParkingStateMachine, "repeat_recalls", lambda *_: None)


@catches(repeats_no_recall)
@in_virtual_time()
async def test_a_recall_that_is_lost_with_its_connection_is_repeated(cluster, ann, bob):
    """The write waits only until the reader is back."""
    await filled(_cache := ann.cache("/a"))
    with cluster.cut(ann):
        write = asyncio.create_task(bob.create("/a"))
        await asyncio.sleep(0.5)
        cluster.disconnect(ann)
    assert await seconds_of(write) < 1


@catches(rewritten(CacheCore._keep, "and self.is_marked ", ""))
@in_virtual_time()
async def test_an_answer_that_arrives_with_its_recall_is_not_kept(cluster, ann, bob):
    """The client drops the mark before the cache takes its next step."""
    await ann.create("/a", b"old")
    with cluster.deafen(ann):
        read = asyncio.create_task((cache := ann.cache("/a")).get())
        await asyncio.sleep(0.1)
        write = asyncio.create_task(bob.set("/a", b"new"))
        await asyncio.sleep(0.1)
        answers = ann._engine.core.participants
        advance, answers.advance = answers.advance, answers.ready.clear
    await asyncio.sleep(0.01)
    answers.advance = advance
    ann._engine.wake(cache._caching.core)
    await asyncio.gather(read, write)
    assert (await cache.get()).data == b"new"


@in_virtual_time()
async def test_a_large_znode_is_cached_too(ann, bob):
    """It takes a read of its own."""
    await bob.create("/a", b"1" * 10_000)
    assert served(cache := await filled(ann.cache("/a"))) == b"1" * 10_000
    await bob.set("/a", b"2" * 10_000)
    assert (await cache.get()).data == served(cache) == b"2" * 10_000


@catches(rewritten(CacheCore._keep, "asked_ms + ", "self.core.now_ms + "))
@in_virtual_time()
async def test_a_lease_counts_from_the_request(cluster, ann, bob):
    """The answer comes late."""
    with cluster.deafen(ann):
        read = asyncio.create_task((cache := ann.cache("/a")).get())
        await asyncio.sleep(3)
    await read
    with cluster.cut(ann):
        await bob.create("/a")
        assert served(cache) == NO_COPY


@catches(rewritten(CacheCore._keep, "taken.version == version and ", ""))
@in_virtual_time()
async def test_a_renewal_that_comes_after_a_write_keeps_no_copy(cluster, bob):
    """The mark has ended meanwhile, so nothing has recalled the copy."""
    await bob.create("/a", b"old")
    async with cluster.connect(session_timeout_ms=30_000) as slow:
        cache = await filled(slow.cache("/a"))
        cluster.tree().state.cache_marks.clear()  # as if its time had passed
        await bob.set("/a", b"new")
        await asyncio.sleep(15)
        assert served(cache) == NO_COPY


@catches(rewritten(CacheCore.end, "self._on_recall()", "pass"))
@in_virtual_time()
async def test_a_client_drops_its_copies_before_it_closes_its_session(cluster, ann, bob):
    """It does not hear that the session is closed."""
    cache = await filled(ann.cache("/a"))
    with cluster.deafen(ann):
        closing = asyncio.create_task(ann.close())
        assert await seconds_of(bob.create("/a")) < SLACK
        assert served(cache) == NO_COPY
    await closing


def moves_past_marks(patches):
    patches.put(hand_over, "_await_caches", lambda *_: None)


@catches(moves_past_marks)
@in_virtual_time(groups=2)
async def test_a_move_waits_for_the_caches_of_its_shard(cluster, ann, bob):
    """The new group knows no mark."""
    await bob.create("/a/x", b"old", make_parents=True)
    cache = await filled(ann.cache("/a/x"))
    with cluster.cut(ann):
        assert await seconds_of(bob.move("/a", group=2)) < LEASE + 2
        await bob.set("/a/x", b"new")
        assert served(cache) == NO_COPY


def lets_marks_into_a_moving_shard(patches):
    rewritten(rules._is_awaited, "moving.seals(path)", "False")(patches)


@catches(lets_marks_into_a_moving_shard)
@in_virtual_time(groups=2)
async def test_no_mark_is_granted_in_a_shard_whose_move_waits(cluster, ann, bob, other):
    """Or a stream of new caches could starve the move."""
    await bob.create("/a/x", make_parents=True)
    await filled(_cache := ann.cache("/a/x"))
    with cluster.cut(ann):
        move = asyncio.create_task(bob.move("/a", group=2))
        await asyncio.sleep(3)
        await (late := other.cache("/a/y")).get()
        copy = served(late)
        await move
    assert copy == NO_COPY


@catches(
    rewritten(rules._is_awaited, " or state.is_locked(path)", ""),
    rewritten(rules._encode_taken, "not state.is_locked(path)", "True"),
)
@in_virtual_time(groups=2)
async def test_no_mark_is_granted_on_a_prepared_write(cluster, ann, bob):
    """Its finish could not wait. The read does, since the write may be committed already."""
    await bob.create("/a/x", make_parents=True)
    await bob.create("/far")
    await bob.move("/a", group=2)
    await ann.get("/a/x")
    states = [cluster.tree(group).state for group in (1, 2)]
    write = asyncio.create_task(transaction(bob))
    while not any(state.group.locks for state in states):
        await asyncio.sleep(0.00005)
    with cluster.cut(bob):
        path = "/far" if states[0].group.locks else "/a/x"
        read = asyncio.create_task(ann.cache(path).get())
        await asyncio.sleep(0.1)
        has_marks = any(state.has_marks for state in states) or read.done()
        read.cancel()
        write.cancel()
        assert not has_marks
    await until(lambda: not any(state.group.locks for state in states))


@pytest.mark.parametrize("groups", [1, 2])
@catches(rewritten(multi.apply_multi, "state.cache_marks.met = met", "pass"))
def test_a_transaction_recalls_all_its_copies_at_once(groups):
    """One after the other, they would take seconds."""

    @in_virtual_time(groups=groups)
    async def run(ann, bob):
        paths = [f"/a/{number}" for number in range(40)]
        await asyncio.gather(*[bob.create(path) for path in ("/far", "/a", *paths)])
        if groups > 1:
            await bob.move("/a", group=2)
        caches = await asyncio.gather(*[filled(ann.cache(path)) for path in paths])
        it = bob.transaction()
        for path in ("/far", *paths):
            it.set(path, b"new")
        assert await seconds_of(it.commit()) < SLACK
        assert {served(cache) for cache in caches} == {NO_COPY}

    run()


@catches(rewritten(PutOff.let_recipes_pass, "request in self._paused", "request is self._first"))
@in_virtual_time()
async def test_the_write_of_a_recipe_pauses_while_it_waits(cluster, ann, bob):
    """Two of them must not fill the log with attempts, nor hold up the client's calls."""
    await filled(_cache := ann.cache("/app"))
    with cluster.cut(ann):
        before = cluster.leader().replica.applied_index
        entering = asyncio.gather(bob.lock("/app/a").acquire(), bob.lock("/app/b").acquire())
        await asyncio.sleep(1)
        took = await seconds_of(bob.get("/"))
        attempts = cluster.leader().replica.applied_index - before
        entering.cancel()
    assert attempts < 100 and took < SLACK


@catches(rewritten(PutOff.let_recipes_pass, " and is_release", ""))
@in_virtual_time()
async def test_another_lock_is_entered_while_a_holders_write_waits(cluster, ann, bob):
    """Only a release could harm that write."""
    await bob.create("/x")
    await filled(_cache := ann.cache("/x"))
    with cluster.cut(ann):
        async with bob.lock("/held"):
            write = asyncio.create_task(bob.set("/x", b"new"))
            await asyncio.sleep(SLACK)
            began = now()
            async with bob.lock("/other"):
                entered = now() - began
            await write
    assert entered < SLACK


@catches(
    lambda patches: patches.put(Traffic, "has_open_writes", lambda _: False),
    error=quorate.ClientClosed,
)
@in_virtual_time()
async def test_closing_does_not_overtake_a_write_that_recalls_a_copy(cluster, ann):
    """Another process's cache must not decide whether a last write happens."""
    await ann.create("/x", b"old")
    cache = await filled(ann.cache("/x"))
    async with cluster.connect() as bob:
        write = asyncio.create_task(bob.set("/x", b"new"))
        await asyncio.sleep(0)
    await write
    assert (await cache.get()).data == b"new"


@in_virtual_time()
async def test_a_merging_value_gets_no_mark(ann, bob):
    """Its last flush waits less than a lease, so a silent cache would cost its updates."""
    async with bob.merging("/u", Usage) as replica:
        replica.state.total.add(1)
        await replica.flush()
        await (cache := ann.cache("/u")).get()
        assert served(cache) == NO_COPY


@in_virtual_time(objects=OBJECTS)
async def test_a_client_that_may_not_create_a_znode_recalls_no_copy(ann, bob):
    """Nor does it learn which process has one."""
    await ann.create("/a", acl=quorate.READ_ACL)
    cache = await filled(ann.cache("/a/y"))
    for write in (bob.cache("/a/y").set(b""), bob.object("/a/y", SharedCounter).add()):
        with pytest.raises(quorate.NoAuth):
            await write
        assert served(cache) is None


forgets_released_holds = rewritten(
    Guard.holders, "self.blocks", "self.blocks if not block.is_released"
)


@catches(forgets_released_holds)
@in_virtual_time(groups=2)
async def test_a_transaction_that_waits_does_not_outlast_its_hold(cluster, ann, bob):
    """Across groups it is tried again, and must still check the hold after the block has ended."""
    await asyncio.gather(bob.create("/a"), bob.create("/a/x", b"old"), bob.create("/far"))
    await bob.move("/a", group=2)
    await filled(_cache := ann.cache("/a/x"))
    with cluster.cut(ann):
        async with bob.lock("/lock"):
            write = asyncio.create_task(transaction(bob))
            await asyncio.sleep(SLACK)
        await asyncio.gather(write, return_exceptions=True)
    assert (await bob.get("/a/x")).data == b"old"


async def write_in_a_failing_block(cluster, ann, bob, writes):
    """``gather`` raises while the writes wait. None may take effect under the next holder."""
    await asyncio.gather(*(bob.create(path) for path in ("/a", "/a/x", "/far")))
    await bob.move("/a", group=2)
    await filled(_cache := ann.cache("/a/x"))
    with cluster.cut(ann):
        with pytest.raises(quorate.NoNode):
            async with bob.lock("/lock"):
                tasks = [asyncio.create_task(write) for write in writes]
                await asyncio.gather(*tasks, bob.get("/missing"))
        async with cluster.connect() as other, other.lock("/lock"):
            before = await other.get("/a/x")
            ends = await asyncio.gather(*tasks, return_exceptions=True)
            assert await other.get("/a/x") == before
    assert all(isinstance(end, (quorate.Stat, quorate.HoldLostBefore)) for end in ends)


@catches(forgets_released_holds)
@in_virtual_time(groups=2)
async def test_queued_transactions_do_not_outlast_their_hold(cluster, ann, bob):
    """The later ones begin only after the block has ended."""
    await write_in_a_failing_block(cluster, ann, bob, [transaction(bob) for _ in range(3)])


@catches(forgets_released_holds)
@in_virtual_time(groups=2)
async def test_a_write_keeps_its_pin_when_its_block_ends(cluster, ann, bob):
    """The release waits for it."""
    await write_in_a_failing_block(cluster, ann, bob, [bob.set("/a/x", b"new")])


async def set_in_a_transact(client):
    async def change(it):
        await it.get("/a/x")
        async with client.lock("/inner"):  # which rebuilds the guard
            it.set("/a/x", b"new")

    await client.transact(change)


OF_SEVERAL_STEPS = {
    "cache": lambda client: client.cache("/a/x").set(b"new"),
    "update": lambda client: client.update("/a/x", lambda _: b"new"),
    "recursive delete": lambda client: client.delete("/a", recursive=True),
    "parents": lambda client: client.create("/b/c", make_parents=True),
    "setting": lambda client: client.follow("/b", int).set(1),
    "transact": set_in_a_transact,
}


@pytest.mark.parametrize("name", OF_SEVERAL_STEPS)
@catches(rewritten(guards.require_holds, "NOT_AWAITED if block.is_released else ", ""))
def test_a_call_of_several_steps_ends_with_its_block(name):
    """Its later steps would take effect under the next holder."""

    @in_virtual_time(nodes=3)
    async def run(cluster, ann):
        await ann.create("/a/x", make_parents=True)
        async with ann.lock("/lock"):
            write = asyncio.create_task(OF_SEVERAL_STEPS[name](ann))
            await asyncio.sleep(0)
        with pytest.raises(quorate.HoldLostBefore, match="without waiting"):
            await write
        assert ((await ann.get("/a/x")).data, await ann.exists("/b")) == (b"", None)

    run()


@catches(rewritten(guards.EnteredBlock.guards_caller, " and self not in _BEGUN.get()", ""))
@in_virtual_time(objects=OBJECTS)
async def test_a_command_that_waits_for_its_turn_ends_with_its_block(cluster, ann, bob):
    """Its client is not connected, and so first asks whether there are groups."""
    with cluster.cut(bob):
        await until(lambda: bob.state is not quorate.State.CONNECTED)
        async with ann.lock("/lock"):
            late = asyncio.create_task(bob.object("/hits", SharedCounter).add())
            await asyncio.sleep(0)
    with pytest.raises(quorate.HoldLostBefore, match="without waiting"):
        await late
    assert await ann.exists("/hits") is None


@in_virtual_time()
async def test_a_task_that_outlives_such_a_call_is_free_after_the_block(ann):
    """It has inherited the context of the call."""
    tasks, released = [], asyncio.Event()

    async def write_later():
        await released.wait()
        await ann.set("/a", b"later")

    def change(_old):
        tasks.append(asyncio.create_task(write_later()))
        return b""

    async with ann.lock("/lock"):
        await ann.update("/a", change)
    released.set()
    await asyncio.gather(*tasks)
    assert (await ann.get("/a")).data == b"later"


@catches(rewritten(PutOff.let_recipes_pass, " or request is self._orphan", ""))
@in_virtual_time(objects=OBJECTS)
async def test_a_command_waits_for_a_parent_that_is_cached_as_missing(ann, bob):
    """It would pass the create of that parent, and fail."""
    await bob.object("/other", SharedCounter).add()
    await filled(_cache := ann.cache("/app"))
    hits = bob.object("/app/hits", SharedCounter)
    assert await asyncio.gather(*(hits.add() for _ in range(3))) == [1, 2, 3]


@in_virtual_time()
async def test_an_open_write_does_not_lengthen_the_close_at_a_silent_node(cluster, bob):
    """Both share one timeout."""
    with cluster.cut(bob):
        write = asyncio.create_task(bob.set("/", b""))
        await asyncio.sleep(0)
        assert await seconds_of(bob.close()) < CLOSE_TIMEOUT_MS / 1000 + SLACK
    await asyncio.gather(write, return_exceptions=True)
