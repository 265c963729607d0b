"""A message may take many election timeouts to cross a link between nodes."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from random import Random

import pytest

import quorate
from quorate.consensus.engine import Arriving, TransferLeadership
from quorate.consensus.raft import catch_up, engine, reads
from quorate.replication import backlog, outbox
from quorate.replication.controls import LinkClosed
from quorate.replication.origins import AppliedBatches
from quorate.replication.proposer import Proposer
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

VALUE = Random(1).randbytes(1_000_000)
BYTES_PER_MS = 250
VALUE_SECONDS = len(VALUE) / BYTES_PER_MS / 1_000


def ignores_what_is_arriving(patches):
    patches.put(engine, "_ON_EVENT", {**engine._ON_EVENT, Arriving: lambda *_: None})


def probes_without_a_barrier(patches):
    patches.put(outbox, "BARRIERS", 0)


def forgets_reads_that_are_overdue(patches):
    def on_tick(state):
        if state.now_ms >= state.forwarded.deadline_ms:
            state.fail_forwarded_reads()

    patches.put(reads, "on_tick", on_tick)


def repeats_chunks_that_are_arriving(patches):
    patches.put(catch_up, "is_chunk_lost", lambda *_: True)


def keeps_its_backlog(patches):
    patches.put(backlog.Backlog, "discard", lambda *_: False)


def discards_every_backlog(patches):
    patches.put(backlog, "WINDOW_MS", 0)


def ignores_progress(patches):
    patches.put(backlog.Silence, "is_past", lambda *_: False)


def forgets_its_own_batches(patches):
    patches.put(AppliedBatches, "advance", lambda *_: None)


def forgets_admitted_batches(patches):
    patches.put(Proposer, "admitted", lambda _, applied: applied.copy())


def ignores_what_the_peer_holds(patches):
    is_past = backlog.Silence.is_past
    patches.put(backlog.Silence, "is_past", lambda a, b: is_past(a._replace(held_index=1 << 60), b))


def waits_for_stopped_nodes(patches):
    includes = AppliedBatches.includes
    first_starts = dict.fromkeys(range(1, 6), 1)
    patches.put(AppliedBatches, "includes", lambda a, b, _: includes(a, b, first_starts))


def awaits_only_linked_nodes(patches):
    patches.put(AppliedBatches, "ahead_of", lambda *_: {})


def slow_down(cluster):
    """Limit the bandwidth of all links; return the leader and the followers."""
    network, leader = cluster.groups[1].network, cluster.leader()
    network._bytes_per_ms = BYTES_PER_MS
    for link in network._links.values():
        link.bytes_per_ms = BYTES_PER_MS
    network._refresh()
    return leader, *(node for node in cluster.nodes() if node is not leader)


def now():
    return asyncio.get_running_loop().time()


async def write(cluster, node, values):
    """Write these in turn, and then a byte; return the seconds that it took."""
    async with cluster.connect(cluster.address(node), session_timeout_ms=40_000) as client:
        start, epoch = now(), node.replica.leadership.epoch
        try:
            for number, value in enumerate([*values, b"x"]):
                await client.create(f"/{number}", value)
        except quorate.ConnectionLost as error:
            pytest.fail(str(error))
        assert node.replica.leadership.epoch == epoch
        return now() - start


@catches(ignores_what_is_arriving)
@in_virtual_time(nodes=3)
async def test_a_large_write_at_the_leader_costs_no_election(cluster):
    """The followers hear no heartbeat meanwhile, and the leader no answer."""
    leader, *_ = slow_down(cluster)
    assert VALUE_SECONDS < await write(cluster, leader, [VALUE]) < 1.2 * VALUE_SECONDS


@catches(ignores_what_is_arriving, probes_without_a_barrier)
@in_virtual_time(nodes=3)
async def test_a_large_write_at_a_follower_that_the_leader_needs(cluster):
    """It crosses the link once in each direction."""
    _, follower, other = slow_down(cluster)
    with cluster.stop(other):
        assert await write(cluster, follower, [VALUE]) < 2.2 * VALUE_SECONDS


@catches(ignores_what_is_arriving)
@in_virtual_time(nodes=3)
async def test_many_small_writes_at_a_follower_that_the_leader_needs(cluster):
    """Each is short, but the follower's answers wait behind all of them."""
    _, follower, other = slow_down(cluster)
    async with cluster.connect(cluster.address(follower)) as client:
        with cluster.stop(other):
            epoch, writes = follower.replica.leadership.epoch, []
            for number in range(200):
                writes.append(asyncio.ensure_future(client.create(f"/{number}", VALUE[:2_000])))
                await asyncio.sleep(0.002)
            await asyncio.gather(*writes)
            assert follower.replica.leadership.epoch == epoch


@catches(probes_without_a_barrier)
@pytest.mark.parametrize("size_bytes", [20_000, 200_000])
def test_a_burst_of_writes_at_a_follower_is_forwarded_once(size_bytes):
    """They are applied one by one, as after a loss."""

    @in_virtual_time(nodes=3)
    async def story(cluster):
        _, follower, _ = slow_down(cluster)
        async with cluster.connect(cluster.address(follower), session_timeout_ms=40_000) as client:
            paths = [f"/{number}" for number in range(len(VALUE) // size_bytes)]
            writes = []
            for path in paths:
                writes.append(asyncio.ensure_future(client.create(path, VALUE[:size_bytes])))
                await asyncio.sleep(0.002)
            await asyncio.gather(*writes)
            await asyncio.sleep(3 * VALUE_SECONDS)
            assert cluster.leader().replica.statistics().batches_dropped <= 1

    story()


@pytest.mark.parametrize("seed", range(4))
def test_a_large_batch_is_not_repeated_while_slow_disks_store_it(seed):
    """Read barriers need no disk, so they can return before the batch is committed."""

    @in_virtual_time(nodes=3, seed=seed)
    async def story(cluster):
        leader, follower, other = slow_down(cluster)
        for node in (leader, follower):
            cluster.groups[1].slow_disk(node.number, 100)
        with cluster.stop(other):
            assert await write(cluster, follower, [VALUE]) < 2.2 * VALUE_SECONDS

    story()


@in_virtual_time(nodes=3)
async def test_a_large_batch_that_is_lost_is_soon_sent_again(cluster):
    """On a fast link, the barriers cost two round trips, and the disks get half an interval."""
    leader, network = cluster.leader(), cluster.groups[1].network
    follower = next(node for node in cluster.nodes() if node is not leader)
    async with cluster.connect(cluster.address(follower)) as client:
        network.cut(follower.number, leader.number)
        start, lost = now(), asyncio.ensure_future(client.create("/large", VALUE))
        await asyncio.sleep(0.1)
        network.heal()
        await lost
        assert 0.75 < now() - start < 0.95


@catches(forgets_reads_that_are_overdue)
@in_virtual_time(nodes=5)
async def test_a_sync_at_a_follower_returns_while_the_link_stays_full(cluster):
    """Every answer of the leader needs a round, and takes longer than an election timeout."""
    leader, follower, *_ = slow_down(cluster)
    async with cluster.connect(cluster.address(follower)) as reader:
        writer = asyncio.ensure_future(write(cluster, leader, [VALUE[:300_000]] * 8))
        await asyncio.sleep(0.3)
        start = now()
        await reader.sync()
        waited_seconds = now() - start
        await writer
        assert waited_seconds < 3


@catches(repeats_chunks_that_are_arriving)
@pytest.mark.parametrize("snapshot_bytes_min", [1 << 30, 1])
def test_a_follower_catches_up_and_gets_each_chunk_once(snapshot_bytes_min):
    """From the log on the leader's disk, or from its snapshot."""

    @in_virtual_time(nodes=3, replica={"snapshot_bytes_min": snapshot_bytes_min})
    async def story(cluster):
        leader, late, _ = slow_down(cluster)
        state = leader.replica.engine.state
        state.settings = replace(
            state.settings, snapshot_chunk_bytes=1 << 20, log_memory_bytes=1, log_keep_entries=0
        )
        with cluster.stop(late):
            await write(cluster, leader, [VALUE, VALUE[::-1]])
        start, index = now(), leader.replica.applied_index
        await until(lambda: late.alive and late.replica.applied_index >= index)
        assert late.replica.statistics().snapshots_installed == (snapshot_bytes_min == 1)
        link = cluster.groups[1].network.link(leader.number, late.number)
        assert link.free_us / 1e6 - now() < 0.1, "copies are still on their way"
        assert now() - start < 2.5 * VALUE_SECONDS

    story()


@catches(repeats_chunks_that_are_arriving)
@in_virtual_time(nodes=3, replica={"snapshot_bytes_min": 1})
async def test_newer_snapshots_do_not_restart_a_transfer_whose_first_chunk_is_arriving(cluster):
    """The leader takes several while one chunk crosses the link."""
    leader, late, _ = slow_down(cluster)
    state = leader.replica.engine.state
    state.settings = replace(state.settings, log_keep_entries=0)
    for link in cluster.groups[1].network._links.values():
        link.bytes_per_ms = 1_000 * BYTES_PER_MS
    async with cluster.connect(cluster.address(leader), session_timeout_ms=40_000) as client:
        with cluster.stop(late):
            await client.create("/large", VALUE[:400_000])
            await client.set("/large", VALUE[:400_000])
            await asyncio.sleep(1)
        index, end = leader.replica.applied_index, now() + 3 * VALUE_SECONDS
        while not late.alive or late.replica.applied_index < index:
            assert now() < end
            cluster.groups[1].network.link(leader.number, late.number).bytes_per_ms = BYTES_PER_MS
            await client.set("/large", VALUE[:400_000])
            await asyncio.sleep(0.1)


@in_virtual_time(nodes=3)
async def test_a_leader_that_is_cut_off_in_a_large_message_is_replaced(cluster):
    """What has arrived of it counts for one election timeout."""
    leader, follower, _ = slow_down(cluster)
    async with cluster.connect(cluster.address(leader)) as client:
        lost = asyncio.ensure_future(client.create("/large", VALUE))
        await asyncio.sleep(VALUE_SECONDS / 4)
        cluster.groups[1].network.isolate(leader.number)
        await asyncio.sleep(1.5)
        assert leader.replica.leadership.leader == 0
        assert follower.replica.leadership.leader not in (0, leader.node_id)
        lost.cancel()


async def queue_writes(cluster, node, stack, size_bytes):
    """Start 2 MB of writes at this node, which are cancelled when the stack ends."""
    client = cluster.connect(cluster.address(node), session_timeout_ms=40_000)
    await stack.enter_async_context(client)
    paths = [f"/{now()}-{number}" for number in range(2 * len(VALUE) // size_bytes)]
    writes = asyncio.gather(*(client.create(path, VALUE[:size_bytes]) for path in paths))
    stack.push_async_callback(asyncio.wait, [writes])
    stack.callback(writes.cancel)
    await asyncio.sleep(0.2)


async def is_replaced_when_deaf(cluster, leader, size_bytes, seconds=2):
    """Whether another node leads after this time, although this leader has much queued."""
    async with AsyncExitStack() as stack:
        await queue_writes(cluster, leader, stack, size_bytes)
        cluster.groups[1].network.isolate_inbound(leader.number)
        await asyncio.sleep(seconds)
        successor = cluster.leader()
        cluster.groups[1].network.heal()
    return successor not in (None, leader)


@catches(keeps_its_backlog)
@pytest.mark.parametrize("size_bytes", [2_000, len(VALUE)])
def test_the_backlog_of_a_deaf_leader_does_not_delay_the_election(size_bytes):
    """It has stepped down, but its entries would go on arriving."""

    @in_virtual_time(nodes=3)
    async def story(cluster):
        leader, *_ = slow_down(cluster)
        assert await is_replaced_when_deaf(cluster, leader, size_bytes)

    story()


@in_virtual_time(nodes=2, spares=1)
async def test_a_deaf_leader_with_a_witness_is_replaced(cluster):
    """The witness is ahead of the other voter, and elects it only once that has caught up."""
    cluster.groups[1].add_witness(3)
    await asyncio.sleep(3)
    leader, *_ = slow_down(cluster)
    assert await is_replaced_when_deaf(cluster, leader, 100_000, seconds=3 * VALUE_SECONDS)


@catches(ignores_progress)
@in_virtual_time(nodes=3)
async def test_a_leader_that_goes_deaf_again_is_replaced_as_soon(cluster):
    """Its first backlog has been committed meanwhile, so the second is no repetition of it."""
    (leader, *_), end = slow_down(cluster), now() + backlog.WINDOW_MS / 1_000
    assert await is_replaced_when_deaf(cluster, leader, 100_000)
    await until(lambda: not leader.replica.statistics().batches_pending)
    await asyncio.sleep(1)
    cluster.leader().control(TransferLeadership(leader.node_id))
    await until(lambda: cluster.leader() is leader)
    assert await is_replaced_when_deaf(cluster, leader, 100_000)
    assert now() < end


@catches(waits_for_stopped_nodes)
@pytest.mark.parametrize("restarts", [True, False])
def test_a_discarded_write_of_a_stopped_node_is_not_awaited(restarts):
    """Nobody will send it again, so it does not delay the election after a second fault."""

    @in_virtual_time(nodes=5)
    async def story(cluster):
        (leader, writer, other, *_), end = slow_down(cluster), now() + backlog.WINDOW_MS / 1_000
        network = cluster.groups[1].network
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(cluster.connect(cluster.address(writer)))
            lost = asyncio.ensure_future(client.create("/large", VALUE))
            await until(lambda: network.link(leader.number, other.number).free_us / 1e6 > now() + 2)
            outage = stack.enter_context(cluster.stop(writer))
            stack.enter_context(cluster.cut(client))  # so the node has no new batch after a restart
            lost.cancel()
            network.isolate_inbound(leader.number)
            await asyncio.sleep(2)
            network.heal()
            if restarts:
                outage.end()
            await asyncio.sleep(5)
            cluster.leader().control(TransferLeadership(leader.node_id))
            await until(lambda: cluster.leader() is leader)
            assert leader.replica.statistics().bytes_applied < len(VALUE)
            assert await is_replaced_when_deaf(cluster, leader, 100_000)
            assert now() < end

    story()


@catches(keeps_its_backlog)
@in_virtual_time(nodes=3)
async def test_the_backlog_of_a_follower_does_not_keep_a_replaced_leader(cluster):
    """Only that follower's batches still reach the leader, which nobody hears."""
    leader, follower, other = slow_down(cluster)
    network = cluster.groups[1].network
    async with AsyncExitStack() as stack:
        await queue_writes(cluster, follower, stack, len(VALUE))
        network.isolate_outbound(leader.number)
        network.cut(other.number, leader.number)
        await asyncio.sleep(2)
        leads = leader.replica.leadership.leader
        network.heal()
    assert leads != leader.node_id


async def seconds_through_silence(cluster, writer, slow_nodes, other):
    """How long a large write takes, while another client writes small values.

    A full link stops its reverse, as when TCP's acknowledgements wait behind it in a router.
    """
    network, start = cluster.groups[1].network, now()
    links = [(one.number, peer.number) for one in slow_nodes for peer in cluster.nodes()]
    async with AsyncExitStack() as stack:
        large, small = [
            await stack.enter_async_context(
                cluster.connect(cluster.address(node), session_timeout_ms=40_000)
            )
            for node in (writer, other)
        ]
        writes = [asyncio.ensure_future(large.create("/large", VALUE))]
        while now() < start + 30 and other.replica.statistics().bytes_applied < len(VALUE):
            for sender, receiver in links:
                link = network.link(sender, receiver)
                link.bytes_per_ms = BYTES_PER_MS
                is_full = link.free_us / 1e6 > now() + 0.1
                (network.cut if is_full else network.uncut)(receiver, sender)
            writes.append(asyncio.ensure_future(small.create(f"/{len(writes)}")))
            await asyncio.sleep(0.05)
        seconds = now() - start
        network.heal()
        await asyncio.gather(*writes, return_exceptions=True)
    return seconds


@catches(discards_every_backlog, forgets_its_own_batches)
@in_virtual_time(nodes=3)
async def test_a_write_that_silences_its_follower_gets_through(cluster):
    """The leader goes on committing the other writes."""
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes() if node is not leader)
    assert await seconds_through_silence(cluster, follower, [follower], leader) < 2 * VALUE_SECONDS


@catches(discards_every_backlog)
@in_virtual_time(nodes=3)
async def test_a_write_that_silences_each_leader_gets_through(cluster):
    """Every node discards it at most once."""
    leader, follower, _ = nodes = slow_down(cluster)
    assert await seconds_through_silence(cluster, leader, nodes, follower) < 6 * VALUE_SECONDS


@catches(forgets_admitted_batches, awaits_only_linked_nodes)
@in_virtual_time(nodes=5)
async def test_a_leader_does_not_discard_a_forwarded_write_twice(cluster):
    """It has committed other entries in between, and lost its link to the write's node again."""
    leader, writer, other, *_ = slow_down(cluster)
    network, discarded, state = cluster.groups[1].network, [], writer.replica.engine.state
    state.settings = replace(state.settings, election_timeout_ms=60_000)  # it must not lead

    def is_full():
        return network.link(leader.number, other.number).free_us / 1e6 > now() + 1

    async with cluster.connect(cluster.address(writer), session_timeout_ms=40_000) as client:
        written = asyncio.ensure_future(client.create("/large", VALUE))
        while len(discarded) < 2:
            cluster.leader().control(TransferLeadership(leader.node_id))
            await until(is_full)
            leader.control(LinkClosed(writer.node_id))
            network.isolate_inbound(leader.number)
            await asyncio.sleep(2)
            discarded.append(not is_full())
            network.heal()
        await written
    assert discarded == [True, False]


@catches(ignores_what_the_peer_holds)
@in_virtual_time(nodes=3)
async def test_a_catch_up_that_silences_each_leader_is_not_cut_short_again(cluster):
    """A node with one full link hears nobody. Each new leader commits with the third node."""
    leader, late, _ = nodes = slow_down(cluster)
    network = cluster.groups[1].network
    with cluster.stop(late):
        await write(cluster, leader, [VALUE])
    index, epoch = leader.replica.applied_index, leader.replica.leadership.epoch
    while not late.alive or late.replica.applied_index < index:
        assert leader.replica.leadership.epoch <= epoch + 4
        for node in nodes:
            others = [other.number for other in nodes if other is not node]
            free_us = max(network.link(node.number, other).free_us for other in others)
            change = network.clog if free_us / 1e6 > now() + 0.1 else network.unclog
            for other in others:
                change(other, node.number)
        await asyncio.sleep(0.05)
    network.heal()
