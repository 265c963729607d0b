"""More than can be served, on slow disks and with slow members: what grows, and who still leads."""

import pytest

from quorate.consensus.raft.messages import Heartbeat
from quorate.lab.simulation.model.links import LinkQuality
from quorate.protocol.zookeeper_client import create, set_data
from quorate.replication.turn import Channel
from quorate.service.limits.fair_queue import PIPELINE_CROWDS_MAX
from quorate.service.settings import ServiceSettings
from support.ensemble import SimulatedEnsemble
from support.virtual_client import Client

SECOND = 1_000_000
GREEDY, WINDOW = 16, 12
VALUE = bytes(20_000)
PIPELINE_BYTES_MAX = ServiceSettings().overload_bytes * PIPELINE_CROWDS_MAX


class Greedy(Client):
    """Has so many requests outstanding all the time."""

    def replied(self, reply):
        self.send(set_data(b"/much", VALUE))


class Watch:
    """What was seen in the turns of all nodes."""

    def __init__(self, ensemble):
        self.ensemble = ensemble
        self.pending = self.gathered = self.unread = 0
        self.beats = {}
        self.longest_silence_us = 0
        for host in ensemble.hosts.values():
            host.on_turn = self.on_turn

    def on_turn(self, host, turn):
        replica = host.core.replica
        self.pending = max(self.pending, replica.statistics().bytes_pending)
        self.gathered = max(self.gathered, replica._proposer.queued_bytes)
        now_us = self.ensemble.world.now_us
        for peer, channel, data in turn.sends:
            if channel == Channel.ENGINE and isinstance(replica.engine.decode(data), Heartbeat):
                silence_us = now_us - self.beats.get((host.node_id, peer), now_us)
                self.longest_silence_us = max(self.longest_silence_us, silence_us)
                self.beats[host.node_id, peer] = now_us
        self.ensemble.sockets.on_turn(host, turn)


@pytest.fixture
def ensemble():
    made = SimulatedEnsemble(7)
    made.network.quality = LinkQuality(ordered=True)  # as on TCP; else batches are sent again
    made.start()
    made.run_until(made.leader)
    return made


def overload(ensemble, duration_us, meanwhile=lambda _: None):
    """Greedy clients at one follower, one that asks little; returns its longest wait."""
    leader = ensemble.leader()
    epoch = ensemble.hosts[leader].core.replica.leadership.epoch
    node = next(node for node in ensemble.hosts if node != leader)
    meek = Client(ensemble, node).ready()
    meek.call(create(b"/much"))
    meek.call(create(b"/little"))
    greedy = [Greedy(ensemble, node).ready() for _ in range(GREEDY)]
    for client in greedy:
        for _ in range(WINDOW):
            client.send(set_data(b"/much", VALUE))
    end, waits = ensemble.world.now_us + duration_us, []
    while ensemble.world.now_us < end:
        meanwhile(ensemble.world.now_us)
        begin, xid = ensemble.world.now_us, meek.send(set_data(b"/little", b"x"))
        while xid not in meek.replies:
            ensemble.world.run(1_000)
            for client in (meek, *greedy):
                client.poll()
            assert ensemble.world.now_us < begin + 10 * SECOND
        waits.append(ensemble.world.now_us - begin)
    assert ensemble.leader() == leader
    assert ensemble.hosts[leader].core.replica.leadership.epoch == epoch, "no leader is lost"
    return max(waits), sum(len(client.replies) for client in greedy)


@pytest.mark.sampled
@pytest.mark.parametrize("slowness", [(50, 50, 50), (500, 20, 20)], ids=["all", "one"])
def test_overload_on_slow_disks(ensemble, slowness):
    """With 4 MB waiting half of it is in the pipeline, and heartbeats leave as ever."""
    for node, factor in zip(ensemble.hosts, slowness, strict=True):
        ensemble.cluster.slow_disk(node, factor)
    watch = Watch(ensemble)
    longest_us, answered = overload(ensemble, SECOND // 2)
    assert answered > GREEDY * WINDOW
    assert watch.pending < PIPELINE_BYTES_MAX * 1.2
    assert watch.gathered < PIPELINE_BYTES_MAX * 1.2
    assert watch.longest_silence_us <= 2 * 1_000 * ensemble.settings.engine.heartbeat_ms
    assert longest_us < 5 * 50_000, "a few writes to disks of which each takes up to 50 ms"


@pytest.mark.long
def test_overload_with_a_follower_that_stands_still_now_and_then(ensemble):
    """What waits for it is bounded, and it neither takes leadership nor delays others."""
    leader = ensemble.leader()
    follower = max(node for node in ensemble.hosts if node != leader)
    for node in ensemble.hosts:
        ensemble.cluster.slow_disk(node, 50)
    watch = Watch(ensemble)

    def stop_and_go(now_us):
        if now_us // (SECOND * 7 // 10) % 2:
            ensemble.cluster.pause(follower)
        else:
            ensemble.cluster.resume(follower)

    longest_us, _ = overload(ensemble, 2 * SECOND, stop_and_go)
    ensemble.cluster.resume(follower)
    assert watch.pending < PIPELINE_BYTES_MAX * 1.2
    assert longest_us < SECOND // 2
    index = ensemble.hosts[leader].core.replica.applied_index
    ensemble.run_until(lambda: ensemble.hosts[follower].core.replica.applied_index >= index)
