"""A follower catches up while writes go on, and what its leader keeps for it is bounded."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import pytest

from quorate.consensus.progress import SNAPSHOT
from quorate.consensus.raft import catch_up
from quorate.lab.simulation.model.links import LinkQuality
from quorate.storage import store
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

VALUE_BYTES = 1_000
STATE_BYTES = 40 * VALUE_BYTES
MEMORY_BYTES = 4_000
SMALL = {"snapshot_bytes_min": 4_000, "snapshot_factor": 0.25}


class Scene:
    """A leader under writes that fit no compression, and followers that return too late."""

    def __init__(self, cluster, client):
        self.cluster, self.client, self.leader = cluster, client, cluster.leader()
        self.state = self.leader.replica.engine.state
        self.followers = [node for node in cluster.nodes() if node is not self.leader]
        self.late = self.followers[0]
        self._random, self._writes = Random(1), 0

    def configure(self, **settings):
        self.state.settings = replace(self.state.settings, **settings)

    async def write(self, per_second, seconds):
        pending = []
        for _ in range(round(per_second * seconds)):
            self._writes += 1
            path = f"/v{self._writes % (STATE_BYTES // VALUE_BYTES)}"
            value = self._random.randbytes(VALUE_BYTES)
            pending.append(asyncio.ensure_future(self.client.set(path, value)))
            await asyncio.sleep(1 / per_second)
        await asyncio.gather(*pending)

    async def leave_behind(self, node):
        with self.cluster.stop(node):
            await self.write(100, 1)
        await until(lambda: self.state.leading.progress[node.node_id].snapshot_offset)

    def lag(self, node):
        return self.leader.replica.applied_index - node.replica.applied_index

    def kept_entries(self):
        return self.state.snapshot.index - self.state.compacted_index


@asynccontextmanager
async def staged(cluster, **settings):
    async with cluster.connect(cluster.address(cluster.leader())) as client:
        scene = Scene(cluster, client)
        scene.configure(
            snapshot_chunk_bytes=500,
            append_bytes_max=1_500,
            snapshot_send_bytes_per_second=5_000,
            log_memory_bytes=MEMORY_BYTES,
            log_keep_entries=0,
            catch_up_patience_ms=3_000,
        )
        scene.configure(**settings)
        scene.state.snapshot_budget_millibytes = 0
        for number in range(STATE_BYTES // VALUE_BYTES):
            await client.create(f"/v{number}")
        yield scene


def installs(node):
    return node.replica.statistics().snapshots_installed


async def catches_up(cluster, per_second, latency_us=0):
    async with staged(cluster) as scene:
        if latency_us:
            far = LinkQuality((latency_us, latency_us), ordered=True)
            cluster.groups[1].slow_node(scene.late.number, far)
        await scene.leave_behind(scene.late)
        await scene.write(per_second, 8)
        assert installs(scene.late) == 1
        assert scene.lag(scene.late) <= 2 + per_second // 5
        await asyncio.sleep(0.5)
        assert scene.kept_entries() == 0


@pytest.mark.long
@catches("drops-the-log-behind-a-snapshot-being-sent")
@in_virtual_time(nodes=3, replica=SMALL)
async def test_one_snapshot_is_enough_although_the_leader_takes_newer_ones(cluster):
    """The writes are four times as fast as the rate limit."""
    await catches_up(cluster, 20)


def keeps_to_the_rate_limit(patches):
    def earns_nothing(state, leading, on_tick=catch_up.on_tick):
        return 0 * on_tick(state, leading)

    patches.put(catch_up, "on_tick", earns_nothing)


@pytest.mark.long
@catches(keeps_to_the_rate_limit)
@pytest.mark.parametrize("per_second", [5, 50])
@in_virtual_time(nodes=3, replica=SMALL)
async def test_the_rate_limit_never_prevents_it(cluster, per_second):
    """Whether the writes are just as fast as the limit, or ten times."""
    await catches_up(cluster, per_second)


def keeps_the_size_of_chunks(patches):
    patches.put(catch_up, "chunk_size", lambda _leading, _peer, usual: usual)


@pytest.mark.long
@catches(keeps_the_size_of_chunks)
@in_virtual_time(nodes=3, replica=SMALL)
async def test_distance_does_not_prevent_it(cluster):
    """More is written in a round trip of 80 ms than a usual chunk holds."""
    await catches_up(cluster, 25, latency_us=40_000)


@pytest.mark.long
@in_virtual_time(nodes=5, replica=SMALL)
async def test_two_followers_catch_up_from_different_snapshots(cluster):
    """The file of each is kept, although newer ones replace it."""
    async with staged(cluster) as scene:
        one, other = scene.followers[:2]
        with cluster.stop(other):
            await scene.leave_behind(one)
            await scene.write(20, 0.7)
        await scene.write(20, 8)
        assert [(installs(node), scene.lag(node) <= 2) for node in (one, other)] == [(1, True)] * 2


@in_virtual_time(nodes=3, replica=SMALL)
async def test_a_pause_of_the_follower_does_not_restart_the_transfer(cluster):
    """It outlasts an election timeout and a newer snapshot."""
    async with staged(cluster) as scene:
        await scene.leave_behind(scene.late)
        peer = scene.state.leading.progress[scene.late.node_id]
        sent = peer.snapshot
        with cluster.pause(scene.late):
            await scene.write(20, 1.5)
        assert peer.snapshot == sent != scene.state.snapshot
        await scene.write(20, 6)
        assert (installs(scene.late), scene.lag(scene.late) <= 2) == (1, True)


def keeps_any_amount(patches):
    patches.put(catch_up, "KEPT_SNAPSHOTS", 1_000)


@pytest.mark.long
@catches(keeps_any_amount)
@in_virtual_time(nodes=3, replica=SMALL)
async def test_a_follower_that_is_too_slow_does_not_fill_its_leader(cluster):
    """It advances all the time. Once the writes end, it catches up."""
    async with staged(cluster) as scene:
        await scene.leave_behind(scene.late)
        slow = LinkQuality((150_000, 150_000), ordered=True)
        cluster.groups[1].slow_node(scene.late.number, slow)
        kept = []
        for _ in range(12):
            await scene.write(50, 0.5)
            kept.append(scene.kept_entries())
            assert scene.state.log.size_bytes <= MEMORY_BYTES + 2 * VALUE_BYTES
        assert STATE_BYTES < max(kept) * VALUE_BYTES < 3 * STATE_BYTES
        await until(lambda: scene.lag(scene.late) == 0)


@pytest.mark.sampled
@pytest.mark.parametrize("event", ["death", "full disk", "transfer"])
@in_virtual_time(nodes=3, replica=SMALL)
async def test_the_log_is_dropped_without_waiting_for_the_next_snapshot(cluster, event):
    """When the follower has stood still for long, or the leader has no space or no more use."""
    async with staged(cluster) as scene:
        await scene.leave_behind(scene.late)
        await scene.write(40, 0.4)
        await asyncio.sleep(0.1)
        assert scene.state.leading.progress[scene.late.node_id].state is SNAPSHOT
        assert scene.kept_entries() > 0
        if event == "death":
            scene.late.kill()
            await asyncio.sleep(3)
        elif event == "full disk":
            for node in (scene.followers[1], scene.leader):
                cluster.groups[1].fill(node.number)
        else:
            cluster.groups[1].transfer(scene.leader.number)
        await asyncio.sleep(0.3)
        assert scene.kept_entries() == 0
        assert scene.leader._store.statistics().floor == scene.state.snapshot.index


@in_virtual_time(nodes=3)
async def test_a_leader_that_cannot_read_its_log_takes_a_snapshot_for_the_follower(
    cluster, monkeypatch
):
    """Its disk is damaged, and no snapshot would come due by itself."""
    async with staged(cluster, snapshot_send_bytes_per_second=0) as scene:
        with cluster.stop(scene.late):
            await scene.write(100, 0.2)
            monkeypatch.setattr(store, "read_entries", lambda *_: [])
        await asyncio.sleep(6)
        saved = scene.leader.replica.statistics().snapshots_saved
        assert (scene.lag(scene.late), installs(scene.late), saved) == (0, 1, 1)
