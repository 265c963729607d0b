"""Snapshots on their way while everything else happens (RA-6; etcd #18055, ZK-3642, ZK-4925)."""

import random

import pytest

from quorate.consensus.raft import snapshots
from quorate.consensus.raft.catch_up import HEADWAY
from quorate.consensus.raft.codec import decode
from quorate.consensus.raft.messages import InstallChunk
from quorate.consensus.settings import EngineSettings
from quorate.protocol.zookeeper_client import create, set_data
from quorate.replication.turn import Channel, ReplicaSettings
from quorate.service.server import ServerSettings
from support.ensemble_stories import agree, followers, others, settle, started
from support.virtual_client import Client, RoamingClient

SLOW = ServerSettings(
    engine=EngineSettings(
        log_keep_entries=5, snapshot_chunk_bytes=100, snapshot_send_bytes_per_second=10_000
    ),
    replica=ReplicaSettings(
        resend_ms=20, snapshot_bytes_min=6_000, snapshot_factor=0.5, digest_interval=16
    ),
)
"""A snapshot of this tree takes half a second to send, in chunks of which forty are needed."""

ZNODES = 60


class Story:
    """A follower that is too far behind, and what is sent to it."""

    def __init__(self, seed: int) -> None:
        self.draw = random.Random(seed)
        self.ensemble = started(seed, settings=SLOW)
        self.away = followers(self.ensemble)[0]
        self.sent: list[InstallChunk] = []
        for host in self.ensemble.hosts.values():
            host.send = self._watching(host.send)
        self.client = RoamingClient(self.ensemble, self.ensemble.leader())
        self.written = 0
        for number in range(ZNODES):
            assert self.client.ask(create(b"/n%d" % number)).error == 0
        self.ensemble.crash(self.away)
        self.write(150)

    def _watching(self, send):
        def watch(sender: int, peer: int, channel: int, payload: bytes) -> None:
            if channel == Channel.ENGINE and peer == self.away:
                message = decode(payload)
                if isinstance(message, InstallChunk):
                    self.sent.append(message)
            send(sender, peer, channel, payload)

        return watch

    def write(self, count: int) -> None:
        """Change znodes, one after the other; nothing may fail."""
        for _ in range(count):
            path = b"/n%d" % self.draw.randrange(ZNODES)
            self.written += 1
            assert self.client.ask(set_data(path, self.draw.randbytes(80))).error == 0

    def until_chunks(self, count: int) -> None:
        """Let time pass until so many more chunks were sent to the one that is behind."""
        before = len(self.sent)
        self.ensemble.run_until(lambda: len(self.sent) >= before + count)

    def end(self) -> None:
        agree(self.ensemble)
        self.write(20)
        agree(self.ensemble)


@pytest.mark.parametrize("seed", range(6))
def test_ra_6_receiver_that_dies_in_the_middle_goes_on_where_it_was(seed: int) -> None:
    """RA-6: killed in the middle; of what it had stored next to nothing travels again."""
    story = Story(seed)
    story.ensemble.restart(story.away)
    story.until_chunks(15)
    first = story.sent[-1]
    story.ensemble.cluster.kill(story.away)
    story.sent.clear()
    story.ensemble.world.run(30_000)
    story.ensemble.restart(story.away)
    story.end()
    again = [chunk for chunk in story.sent if chunk.identity == first.identity]
    is_replaced = any(chunk.meta.index > first.meta.index for chunk in story.sent)
    assert again or is_replaced, "the same snapshot was sent on, if there was no newer one"
    repeated = {chunk.offset for chunk in again if 0 < chunk.offset < first.offset - 300}
    assert not repeated, f"{repeated} of {first.offset} bytes travelled twice"


@pytest.mark.parametrize("seed", range(6))
def test_ra_6_receiver_that_loses_power_again_and_again_ends_equal(seed: int) -> None:
    """RA-6: in the middle of any write of its disk; also while it recovers."""
    story = Story(seed)
    host = story.ensemble.hosts[story.away]
    for _ in range(6):
        story.ensemble.restart(story.away)
        if host.alive:
            host.crash_after(story.draw.randrange(1, 60))
        story.ensemble.world.run(story.draw.randrange(1, 300_000))
        story.write(5)
        story.ensemble.crash(story.away)
        host.disk.restart()
    story.end()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("blow", ["crash", "transfer", "cut"])
def test_ra_6_leader_change_in_the_middle_of_a_snapshot(seed: int, blow: str) -> None:
    """RA-6, ZK-3642: the next leader goes on or begins again; chunks of two are never mixed."""
    story = Story(seed)
    ensemble = story.ensemble
    ensemble.restart(story.away)
    story.until_chunks(story.draw.randrange(1, 30))
    leader = ensemble.leader()
    if blow == "crash":
        ensemble.crash(leader)
        ensemble.world.run(story.draw.randrange(1_000, 2_000_000))
        ensemble.restart(leader)
    elif blow == "transfer":
        ensemble.cluster.transfer(leader)
    else:
        ensemble.network.partition([leader], others(ensemble, leader))
        ensemble.world.run(story.draw.randrange(1_000, 2_000_000))
        ensemble.network.heal()
    settle(ensemble)
    story.end()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_ra_6_two_snapshots_in_short_time(seed: int) -> None:
    """RA-6, etcd #18055: it falls behind again as soon as, or before, it has the first."""
    story = Story(seed)
    ensemble = story.ensemble
    ensemble.restart(story.away)
    if seed % 2:
        story.until_chunks(20)
    else:
        ensemble.run_until(lambda: any(chunk.is_last for chunk in story.sent))
    first = story.sent[-1].meta.index
    ensemble.network.partition([story.away], others(ensemble, story.away))
    for _ in range(31):  # for so many seconds, the leader keeps its log for it
        ensemble.world.run(1_000_000)
        story.write(1)
    story.write(200)
    ensemble.network.heal()
    story.end()
    assert max(chunk.meta.index for chunk in story.sent) > first, "there was a second one"


@pytest.mark.parametrize("seed", range(4))
def test_ra_6_log_is_compacted_while_a_snapshot_travels(seed: int) -> None:
    """RA-6, ZK-4925: writes go on, newer snapshots are taken; it catches up and has no hole."""
    story = Story(seed)
    ensemble = story.ensemble
    leader = ensemble.hosts[ensemble.leader()]
    ensemble.restart(story.away)
    story.until_chunks(5)
    first = story.sent[-1]
    before = leader.core.replica.engine.statistics().first_index
    story.write(150)
    assert leader.core.replica.engine.statistics().first_index > before, "compacted meanwhile"
    story.end()
    started = {chunk.meta.index for chunk in story.sent}
    ended = {chunk.meta.index for chunk in story.sent if chunk.is_last}
    assert first.meta.index in ended, f"{started} were started, only {ended} were sent to the end"


@pytest.mark.long
def test_ra_6_commits_go_on_as_fast_while_a_snapshot_travels() -> None:
    """RA-6: what is sent in a second is bounded, and a write waits for no chunk of it."""
    story = Story(1)
    ensemble = story.ensemble
    client = Client(ensemble, ensemble.leader()).ready()

    def writes_in(duration_us: int) -> int:
        end, count = ensemble.world.now_us + duration_us, 0
        while ensemble.world.now_us < end:
            assert client.call(set_data(b"/n1", b"x")).error == 0
            count += 1
        return count

    alone = writes_in(300_000)
    ensemble.restart(story.away)
    story.until_chunks(1)
    story.sent.clear()
    log = ensemble.hosts[ensemble.leader()].core.replica.engine.state.log
    before_bytes = log.end_bytes
    beside = writes_in(300_000)
    headway_bytes = HEADWAY * (log.end_bytes - before_bytes)
    sent = sum(len(chunk.data) for chunk in story.sent)
    assert 2_000 < sent < 10_000 * 0.3 + headway_bytes + 1_000 + 2 * 100
    assert beside > 0.8 * alone
    story.end()


@pytest.mark.long
def test_ra_6_without_resuming_the_same_chunks_travel_again(monkeypatch) -> None:
    """The check above can fail: who forgets what is durable is sent all of it again."""
    monkeypatch.setattr(snapshots, "_same_snapshot", lambda *_: None)
    with pytest.raises(AssertionError, match=r"in time|twice"):
        test_ra_6_receiver_that_dies_in_the_middle_goes_on_where_it_was(0)
