"""A restored cluster knows that time is missing: it waits for old leases, and repeats nothing."""

from __future__ import annotations

import asyncio
import struct
from dataclasses import dataclass, replace
from functools import partial

import pytest

import quorate
from quorate.client import LockBusy, TimedOut
from quorate.client.core.recipes.parties import PartyCore
from quorate.errors import Overloaded
from quorate.lab.simulation.model.sockets import BufferedConnection, Route
from quorate.node.admin.explanations import warnings
from quorate.objects.classes import register
from quorate.objects.shipped import (
    Conflict,
    Job,
    KeyValue,
    LeaseLost,
    PriorityLock,
    Queue,
    Semaphore,
    SharedKeyValue,
    SharedPriorityLock,
    SharedQueue,
    SharedSemaphore,
)
from quorate.protocol import job_record
from quorate.protocol.handshake import encode_connect
from quorate.protocol.jute import encode_buffer
from quorate.protocol.zookeeper import OpCode, Xid, encode_request
from quorate.replication.log_state import LEVEL_MIN, LogState
from quorate.replication.restore_wait import RestoreWait
from quorate.replication.zxid_floor import BLIND_STEP
from quorate.service.limits import data_cap
from quorate.service.restore_gap import RestoreGap
from quorate.service.server import CoordinationServer
from quorate.tree.access.acl import OPEN_ACL
from quorate.tree.caches import requests as cache_requests
from quorate.tree.cuts import cuts
from quorate.tree.objects import calls as object_calls
from quorate.tree.objects import znodes
from support.caches import NO_COPY, filled, served
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time, until

COPIES_SECONDS, WAIT_SECONDS = 8, 18
restored = partial(in_virtual_time, session_timeout_max_ms=WAIT_SECONDS * 1000)
SHIPPED = tuple(map(register, (KeyValue, PriorityLock, Queue, Semaphore)))


async def back_up(cluster):
    """Have node 1 save a snapshot, which ``restore`` then uses."""
    await asyncio.sleep(0.1)
    server = cluster.nodes()[0].core
    saved = server.replica.statistics().snapshots_saved
    server.ask_for_snapshot()
    await until(lambda: server.replica.statistics().snapshots_saved > saved)


async def restore(cluster, way="restore"):
    """Lose all nodes, and start new ones from the backup; once they serve, return when that was."""
    group = cluster.groups[1]
    group.disaster(1, way)
    began = now()
    for number in group.hosts:
        group.restart(number)
    await until(lambda: all(node.core.is_serving() for node in cluster.nodes()))
    return began


def now():
    return asyncio.get_running_loop().time()


@pytest.mark.sampled
@pytest.mark.parametrize("way", ["restore", "recover"])
def test_no_lock_is_granted_while_an_old_holder_is_sure(way):
    """Reads and plain writes are served meanwhile."""

    @restored(nodes=3)
    async def scenario(cluster):
        ann = await cluster.connect(session_timeout_ms=WAIT_SECONDS * 1000).open()
        await ann.create("/kept")
        await back_up(cluster)
        cluster.stop(cluster.nodes()[0])
        await cluster.serving()
        old = await ann.lock("/l").acquire()
        with cluster.cut(ann):
            began = await restore(cluster, way)
            async with cluster.connect() as bob:
                await bob.set("/kept", b"new")
                assert await bob.lock("/l").try_acquire() is None
                with pytest.raises(LockBusy, match="restored"):
                    await bob.lock("/l").acquire(timeout_ms=700)
                with pytest.raises(Overloaded, match="restored"):
                    await bob.create("/mine", ephemeral=True)
                assert old.is_sure
                new = await bob.lock("/l").acquire()
                assert WAIT_SECONDS <= now() - began < WAIT_SECONDS + 1
                assert not old.is_sure
                assert new.fence > old.fence
        await ann.close()

    scenario()


@restored(nodes=3)
async def test_neither_a_new_leader_nor_a_clock_changes_the_wait(cluster, ann):
    """Every node shows the rest of it."""
    await back_up(cluster)
    began = await restore(cluster)
    async with cluster.connect() as bob:
        for node in cluster.nodes():
            node.clock.jump(3_600_000, 0)
        await asyncio.sleep(3)
        for node in cluster.nodes():
            left_ms = (began + WAIT_SECONDS - now()) * 1000
            assert abs(node.core.health()["restore_wait_ms"] - left_ms) < 200
            assert "grants no lock" in warnings(node.core.health())[0]
        cluster.stop()
        await bob.lock("/l").acquire()
        assert WAIT_SECONDS <= now() - began < WAIT_SECONDS + 1
        assert cluster.leader().core.health()["restore_wait_ms"] == 0


def forgets_the_wait_in_a_snapshot(patches):
    def decode(self, data):
        original(self, data)
        self.wait_ms = 0

    original = patches.put(LogState, "decode", decode)


@catches(forgets_the_wait_in_a_snapshot)
@restored()
async def test_the_wait_outlasts_a_restart(cluster, ann):
    """Once it is over, a restart waits no more."""
    await back_up(cluster)
    began = await restore(cluster)
    async with cluster.connect() as bob:
        await back_up(cluster)
        await cluster.restart()
        await bob.lock("/l").acquire()
        assert now() - began >= WAIT_SECONDS
        await cluster.restart()
        assert await bob.lock("/other").try_acquire()


@restored()
async def test_the_operator_can_skip_the_wait(cluster, ann, monkeypatch):
    """A hold in the backup still stays until its session times out."""
    await ann.lock("/old").acquire()
    await back_up(cluster)
    make = CoordinationServer.__init__

    def skipping(self, *, settings, **more):
        make(self, settings=replace(settings, skips_restore_wait=True), **more)

    monkeypatch.setattr(CoordinationServer, "__init__", skipping)
    await restore(cluster)
    async with cluster.connect() as bob:
        assert await bob.lock("/l").try_acquire()
        assert await bob.lock("/old").try_acquire() is None


def resumes_old_sessions(patches):
    patches.put(RestoreGap, "disown_sessions", lambda _self: None)


@catches(resumes_old_sessions)
@restored()
async def test_a_waiter_in_the_backup_queues_anew(cluster, ann, bob):
    """It does not hold beside the holder of the gap, nor with its old fence."""
    first = await ann.lock("/l").acquire()
    waiting = asyncio.create_task(bob.lock("/l").acquire())
    await back_up(cluster)
    began = await restore(cluster)
    await first.release()
    hold = await waiting
    assert now() - began >= WAIT_SECONDS
    assert hold.fence > cluster.tree().state.floor


@restored()
async def test_the_wait_passes_without_clients_too(cluster):
    """The first client of a cluster that has run for long enough finds the lock free."""
    async with cluster.connect():
        await back_up(cluster)
    await restore(cluster)
    assert cluster.leader().replica.restore_wait_ms() > 0
    await asyncio.sleep(WAIT_SECONDS)
    async with cluster.connect() as bob:
        assert await bob.lock("/l").try_acquire()


def keeps_old_sessions(patches):
    patches.put(RestoreGap, "end_old_sessions", lambda _self: None)


@pytest.mark.long
@catches(keeps_old_sessions)
@restored(nodes=3)
async def test_no_old_hold_outlasts_the_wait(cluster):
    """A new leader restarts the timeouts of sessions, but not of these."""
    ann = await cluster.connect(session_timeout_ms=WAIT_SECONDS * 1000).open()
    await ann.lock("/l").acquire()
    await back_up(cluster)
    await restore(cluster)
    await asyncio.sleep(WAIT_SECONDS - COPIES_SECONDS - 3)
    await cluster.restart()
    await until(lambda: not cluster.leader().replica.restore_wait_ms())
    assert await ann.lock("/l").try_acquire()
    await ann.close()


def refuses_zookeeper_clients(patches):
    patches.put(data_cap, "takes_hold", lambda _frame: False)


@catches(refuses_zookeeper_clients)
@restored()
async def test_an_ephemeral_znode_of_a_zookeeper_client_is_only_late(cluster, ann):
    """Its pings are answered, so that it keeps its session, and it gets no error."""
    await back_up(cluster)
    began = await restore(cluster)
    route = Route("10.3.0.1", cluster.world.rng("zookeeper"))
    node = next(iter(cluster.sockets.hosts))
    peer = BufferedConnection(cluster.sockets, node, route, lambda: None)

    async def reply():
        await until(lambda: peer.received)
        size, xid, _zxid, error = struct.unpack_from(">iiqi", peer.received)
        del peer.received[: 4 + size]
        return xid, error

    peer.send(encode_connect(0, 4_000, 0, bytes(16)))
    await reply()
    body = encode_buffer(b"/mine") + encode_buffer(b"") + OPEN_ACL.wire + struct.pack(">i", 1)
    peer.send(encode_request(1, OpCode.CREATE, body))
    while True:
        await asyncio.sleep(1)
        peer.send(encode_request(Xid.PING, OpCode.PING))
        sent = now()
        if (answer := await reply()) != (Xid.PING, 0):
            break
        assert now() - sent < 0.5
    assert answer == (1, 0)
    assert now() - began >= WAIT_SECONDS


def grants_long_marks(patches):
    patches.put(cache_requests, "LEASE_MS_MAX", 60_000)


@pytest.mark.parametrize("way", ["restore", "recover"])
@catches("serves-right-after-a-restore", grants_long_marks)
def test_no_write_passes_a_copy_that_the_backup_does_not_know(way):
    """Nodes say why they are not ready, and a cache works as soon as they are."""

    @restored(nodes=3)
    async def scenario(cluster):
        async with cluster.connect(session_timeout_ms=WAIT_SECONDS * 1000) as ann:
            await ann.create("/c", b"old")
            await back_up(cluster)
            cluster.stop(cluster.nodes()[0])
            await cluster.serving()
            copy = await filled(ann.cache("/c"))
            with cluster.cut(ann):
                restoring = asyncio.create_task(restore(cluster, way))
                await asyncio.sleep(COPIES_SECONDS / 2)
                reasons = [node.core.why_not_ready() for node in cluster.nodes()]
                warned = warnings(cluster.leader().core.health())
                async with cluster.connect() as bob:
                    await bob.set("/c", b"new")
                    assert served(copy) == NO_COPY
                    assert served(await filled(bob.cache("/c"))) != NO_COPY
                    assert now() - await restoring < WAIT_SECONDS - 3
                assert all("was restored, and waits" in each for each in [*reasons, warned[1]])

    scenario()


@pytest.mark.long
@catches("runs-the-occurrences-of-the-gap")
@restored(limit_seconds=200)
async def test_a_job_does_not_run_the_occurrences_of_the_gap(cluster, ann):
    """They are counted as unknown, also where it should make up for all, and with a fast clock."""
    runs = []

    async def work(run):
        runs.append(run.due)

    cluster.set_clock(ann, ahead_ms=40_000)
    async with ann.job("/job", work, every_ms=5_000, missed="all"):
        await until(lambda: runs)
        await back_up(cluster)
        await until(lambda: len(runs) == 4)
    await restore(cluster)
    async with cluster.connect() as bob, bob.job("/job", work, every_ms=5_000, missed="all"):
        await until(lambda: len(runs) == 6)
        record = job_record.decode((await bob.get("/job/__job__")).data)
    assert runs == sorted(set(runs))
    assert (record.missed, record.unknown) == (0, 3 + (runs[4] - runs[3]).seconds // 5 - 1)


def grants_shipped_leases(patches):
    patches.put(znodes, "withheld_answer", lambda *_: b"")


@catches(grants_shipped_leases)
@restored(objects=SHIPPED)
async def test_shipped_classes_grant_no_lease_during_the_wait(cluster, ann):
    """Their commands wait as they do for another holder; the others are served."""
    await ann.object("/q", SharedQueue).put(b"work")
    await back_up(cluster)
    began = await restore(cluster)
    async with cluster.connect() as bob:
        permits, lock = bob.object("/s", SharedSemaphore), bob.object("/p", SharedPriorityLock)
        assert await permits.try_acquire() is None
        with pytest.raises(TimedOut):
            await bob.object("/s", SharedSemaphore, timeout_ms=500).acquire()
        ticket = await lock.request()
        calls = permits.acquire(), lock.acquire(ticket), bob.object("/q", SharedQueue).take()
        for call in asyncio.as_completed(calls):
            await call
            assert WAIT_SECONDS <= now() - began < WAIT_SECONDS + 2


def keeps_the_counters_of_the_backup(patches):
    patches.put(znodes, "above_floor", lambda instance, *_: instance)


def counts_from_one_in_new_objects(patches):
    patches.put(object_calls, "raised_above_floor", lambda _state, instance, *_: instance)
    patches.put(object_calls, "above_deleted", lambda instance, *_: instance)


@pytest.mark.long
@catches(keeps_the_counters_of_the_backup, counts_from_one_in_new_objects)
@restored(nodes=3, objects=SHIPPED)
async def test_the_numbers_of_shipped_classes_rise_across_two_restores(cluster, ann):
    """Also those of objects that the backup lacks. All nodes agree, and after a restart."""

    async def numbers(client, top):
        await client.ensure(top)
        permits = client.object(f"{top}/s", SharedSemaphore)
        lock = client.object(f"{top}/p", SharedPriorityLock)
        permit, ticket = await permits.acquire(), await lock.request()
        fence = await lock.acquire(ticket)
        await permits.release(permit)
        await lock.release(ticket)
        job_id = await client.object(f"{top}/q", SharedQueue).put(b"")
        revision = await client.object(f"{top}/k", SharedKeyValue).set("key", b"")
        return permit, ticket, fence, job_id, revision

    await numbers(ann, "/old")
    await back_up(cluster)
    before = await numbers(ann, "/old") + await numbers(ann, "/new")
    for _ in range(2):
        await restore(cluster)
        async with cluster.connect() as bob:
            for _ in range(2):
                after = await numbers(bob, "/old") + await numbers(bob, "/new")
                assert all(map(int.__lt__, before, after))
                before = after
                await cluster.restart()
            await asyncio.sleep(3)  # for the audits
            assert len({node.replica.digest() for node in cluster.nodes()}) == 1


def keeps_its_own_floor(patches):
    patches.put(RestoreWait, "agree_on_floor", lambda *_: None)


@pytest.mark.long
@catches(keeps_its_own_floor)
def test_a_node_that_has_lost_its_gaps_gives_the_same_numbers(monkeypatch):
    """A stored snapshot of level 1 may lack them. The nodes first write a log of that level."""

    def serve_from(level):
        for module in ("replication.replica", "replication.timekeeper", "service.server"):
            monkeypatch.setattr(f"quorate.{module}.LEVEL_MIN", level)

    @restored(nodes=3, objects=SHIPPED, replica={"level_offered": 1})
    async def scenario(cluster, ann):
        await ann.create("/before")
        await back_up(cluster)
        await restore(cluster)
        await asyncio.sleep(WAIT_SECONDS + 1)
        forgetful = cluster.nodes()[0].replica
        forgetful.log_state.gaps = []
        forgetful._restore_wait.follow(forgetful.log_state)
        serve_from(LEVEL_MIN)  # above it, the numbers of a new object need no floor
        for node in cluster.nodes():
            node.replica.timekeeper.set_limits(LEVEL_MIN, 0)
        await until(lambda: b"KeyValue" in cluster.tree().state.classes)
        async with cluster.connect() as bob:
            revision = await bob.object("/k", SharedKeyValue).set("key", b"")
            await asyncio.sleep(0.1)
            copies = [node.core._state.znodes[b"/k"].instance for node in cluster.nodes()]
            assert [each.live_object().revision for each in copies] == [revision] * 3
            assert revision > BLIND_STEP

    serve_from(1)
    scenario()


@catches(keeps_the_counters_of_the_backup)
@restored(objects=SHIPPED)
async def test_a_receipt_or_a_revision_of_the_gap_is_refused(cluster, ann):
    """The job keeps its id, and as many attempts as it had left."""
    job_id = await ann.object("/q", SharedQueue).put(b"work", attempts=3)
    await back_up(cluster)
    old = await ann.object("/q", SharedQueue).take()
    revision = await ann.object("/k", SharedKeyValue).set("key", b"lost")
    await restore(cluster)
    async with cluster.connect() as bob:
        queue, values = bob.object("/q", SharedQueue), bob.object("/k", SharedKeyValue)
        new = await queue.take()
        assert (new.id, new.attempts_max - new.attempt) == (job_id, 2)
        with pytest.raises(LeaseLost):
            await queue.ack(old.receipt)
        await values.set("key", b"new")
        with pytest.raises(Conflict):
            await values.compare_and_set("key", b"late", revision)


def counts_receipts_by_attempts_alone(patches):
    patches.put(Job, "receipt", property(lambda job: (job.id, job.attempt)))


@catches(counts_receipts_by_attempts_alone)
@restored(objects=SHIPPED)
async def test_two_restores_of_one_backup_give_different_receipts(cluster, ann):
    """The second cluster refuses the receipt of the first."""
    await ann.object("/q", SharedQueue).put(b"work")
    await back_up(cluster)
    jobs = []
    for _ in range(2):
        await restore(cluster)
        async with cluster.connect() as bob:
            jobs.append(await bob.object("/q", SharedQueue).take())
    assert jobs[0].attempt == jobs[1].attempt
    async with cluster.connect() as bob:
        with pytest.raises(LeaseLost):
            await bob.object("/q", SharedQueue).ack(jobs[0].receipt)
        await bob.object("/q", SharedQueue).ack(jobs[1].receipt)


@restored(objects=SHIPPED)
async def test_a_permit_of_the_backup_ends_with_its_old_session(cluster, ann):
    """That session ends with the wait at the latest."""
    await ann.object("/s", SharedSemaphore).acquire()
    await back_up(cluster)
    began = await restore(cluster)
    async with cluster.connect() as bob:
        await bob.object("/s", SharedSemaphore).acquire()
    assert WAIT_SECONDS <= now() - began < WAIT_SECONDS + 2


@restored(groups=2)
async def test_a_recovered_group_waits_and_the_others_do_not(cluster, ann):
    """Nor can a transaction make an ephemeral znode there."""
    await ann.place("/far", group=2)
    await asyncio.sleep(0.1)
    cluster.groups[2].disaster(1, "recover")
    began = now()
    cluster.groups[2].restart(1)
    await cluster.serving()
    async with cluster.connect() as bob:
        assert await bob.lock("/near").try_acquire()
        assert await bob.lock("/far/l").try_acquire() is None
        change = bob.transaction()
        change.create("/far/one")
        change.create("/far/other", ephemeral=True)
        with pytest.raises(Overloaded, match="restored"):
            await change.commit()
        await bob.lock("/far/l").acquire()
        assert now() - began >= WAIT_SECONDS


@dataclass
class Pool(Semaphore):
    @quorate.command
    def borrow(self) -> int:
        return self.acquire()


@restored(objects=(register(Pool),))
async def test_the_command_of_a_subclass_grants_no_lease_during_the_wait(cluster, ann):
    """The nodes cannot tell what it calls."""
    await ann.object("/pool", Pool).resize(1)
    await back_up(cluster)
    began = await restore(cluster)
    async with cluster.connect() as bob:
        await bob.object("/pool", Pool).borrow()
        assert asyncio.get_running_loop().time() - began >= WAIT_SECONDS


def numbers_cuts_again(patches):
    patches.put(cuts, "skip_lost_cuts", lambda *_: None)


@pytest.mark.parametrize(("mark", "cuts_again"), [(0, True), (0, False), (1 << 47, True)])
def test_a_snapshot_from_before_a_restore_reads_nothing_of_the_new_cluster(mark, cuts_again):
    """Otherwise it mixes two states. Backups and wrong clocks put the mark ahead of the date."""

    @catches(numbers_cuts_again)
    @restored()
    async def story(cluster, ann):
        await ann.create("/balance", b"1")
        cluster.tree().state.mark = mark
        await back_up(cluster)
        await ann.set("/balance", b"2")
        async with ann.snapshot() as old:
            assert (await old.get("/balance")).data == b"2"
            await restore(cluster)
            if cuts_again:
                async with cluster.connect() as bob, bob.snapshot() as new:
                    assert (await new.get("/balance")).data == b"1"
            (found,) = await asyncio.gather(old.get("/balance"), return_exceptions=True)
        assert isinstance(found, quorate.SnapshotLost)
        assert "restored" in str(found)

    story()


@catches(rewritten(PartyCore._delete_uncounted, "break", "return True"))
@restored()
async def test_a_party_that_withdraws_after_a_restore_may_have_been_counted(cluster, ann, bob):
    """Its delete succeeds in a new session, since the backup is from before the count."""
    waiting = asyncio.create_task(ann.barrier("/b", parties=2).wait(timeout_ms=8_000))
    await back_up(cluster)
    with cluster.cut(ann):
        await bob.barrier("/b", parties=2).wait()
        await restore(cluster)
        await asyncio.sleep(0.5)  # it has given up, and its delete waits for a connection
    (outcome,) = await asyncio.gather(waiting, return_exceptions=True)
    assert isinstance(outcome, quorate.OutcomeUnknown)
