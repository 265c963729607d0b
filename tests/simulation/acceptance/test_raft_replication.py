"""Bounded logs, exactly-once, and what a write costs."""

import pytest

from quorate.lab.simulation.model.links import LinkQuality
from quorate.protocol.zookeeper import OpCode
from quorate.protocol.zookeeper_client import create, get, set_data
from quorate.replication import origins, outbox
from support.ensemble_stories import SMALL_SNAPSHOTS, agree, followers, started
from support.virtual_client import Client

# ---- RA-6 --------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(3))
def test_ra_6_log_in_memory_and_on_disk_is_bounded_by_snapshots(seed: int) -> None:
    """RA-6: ten times more writes do not make the log longer, nor the directory larger."""
    lengths, sizes = [], []
    for writes in (300, 3_000):
        ensemble = started(seed, settings=SMALL_SNAPSHOTS)
        client = Client(ensemble, ensemble.leader()).ready()
        client.call(create(b"/n"))
        for first in range(0, writes, 50):
            xids = [client.send(set_data(b"/n", b"%d" % n)) for n in range(first, first + 50)]
            client.wait(xids[-1])
        ensemble.world.run(500_000)
        for host in ensemble.hosts.values():
            log = host.core.replica.engine.statistics()
            lengths.append(log.last_index - log.first_index + 1)
            sizes.append(sum(host.disk.open(name).size() for name in host.disk.names()))
    short, long = max(lengths[:3]), max(lengths[3:])
    assert long < 3 * short + 100, lengths
    assert max(sizes[3:]) < 3 * max(sizes[:3]) + 30_000, sizes


# ---- RA-7 --------------------------------------------------------------------------------------


def sequence_over_leader_crashes(seed: int) -> int:
    """A client of a follower creates numbered znodes while leaders crash; each exactly once.

    Returns:
        How often a leader was sent a batch that it had already.
    """
    ensemble = started(seed)
    draw = ensemble.world.draw
    mine = followers(ensemble)[0]
    client = Client(ensemble, mine, timeout_ms=40_000).ready()
    client.call(create(b"/q"))
    xids = []
    for number in range(90):
        xids.append(client.send(create(b"/q/n-", b"%d" % number, flags=2)))
        ensemble.world.run(draw(400))
        leader = ensemble.leader()
        if number % 30 == 15 and leader not in (0, mine):
            ensemble.crash(leader)
            ensemble.world.after(draw(50_000), lambda node=leader: ensemble.restart(node))
            ensemble.world.run(draw(100_000))
    client.wait(xids[-1], 60_000_000)
    names = [client.replies[xid].path() for xid in xids]
    assert names == [b"/q/n-%010d" % number for number in range(90)], names
    agree(ensemble)
    for number in (0, 44, 89):
        reply = client.call(get(OpCode.GET_DATA, names[number]))
        assert reply.data() == b"%d" % number
    assert len(client.call(get(OpCode.GET_CHILDREN, b"/q")).names()) == 90
    return sum(h.core.replica.statistics().batches_dropped for h in ensemble.hosts.values())


@pytest.mark.long
def test_ra_7_command_sent_again_after_a_leader_crash_is_applied_once() -> None:
    """RA-7: every create happens once and is answered with its first and only result."""
    refused = [sequence_over_leader_crashes(seed) for seed in range(12)]
    assert sum(refused) > 0, "the danger was there: batches were sent again"


def forget_what_was_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutant: whatever is in the log is applied."""

    def applied(self, number):
        while self._pending and self._pending[0][0] <= number:
            self._pending.popleft()
            self._sent = max(0, self._sent - 1)

    def record(self, node, incarnation, number):
        self._last[node] = (incarnation, number)

    monkeypatch.setattr(origins.AppliedBatches, "is_next", lambda *_: True)
    monkeypatch.setattr(origins.AppliedBatches, "record", record)
    monkeypatch.setattr(outbox.Outbox, "applied", applied)


def test_ra_7_replica_that_forgets_what_it_applied_is_caught(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """RA-7 can fail: without the table of applied batches a create happens twice."""
    forget_what_was_applied(monkeypatch)
    with pytest.raises(AssertionError):
        for seed in range(12):
            sequence_over_leader_crashes(seed)


# ---- RA-12 -------------------------------------------------------------------------------------


def syncs(ensemble) -> dict[int, int]:
    """How often each node's disk was told to make its data durable."""
    return {node: host.disk.counts().syncs for node, host in ensemble.hosts.items()}


@pytest.mark.parametrize("seed", range(3))
def test_ra_12_at_saturation_many_writes_share_one_fsync(seed: int) -> None:
    """RA-12: sixty pipelining clients cost every node less than one fsync in five writes."""
    ensemble = started(seed)
    nodes = list(ensemble.hosts)
    clients = [Client(ensemble, nodes[i % 3], timeout_ms=40_000).ready() for i in range(60)]
    for number, client in enumerate(clients):
        client.call(create(b"/s%d" % number))
    before = syncs(ensemble)
    last = []
    for number, client in enumerate(clients):
        last.append([client.send(set_data(b"/s%d" % number, b"x")) for _ in range(50)][-1])
    for client, xid in zip(clients, last, strict=True):
        client.wait(xid)
    for node, count in syncs(ensemble).items():
        per_write = (count - before[node]) / (60 * 50)
        assert 0 < per_write < 0.2, f"node {node}: {per_write} fsyncs per write"


@pytest.mark.parametrize("seed", range(3))
def test_ra_12_lone_write_costs_one_round_trip_and_one_fsync(seed: int) -> None:
    """RA-12: one write at a time takes one round trip to the followers and one fsync per node."""
    ensemble = started(seed)
    # Links so slow that clients, disks and the test's polling cannot hide another round trip.
    one_way_us = 10_000
    ensemble.cluster.link_quality(LinkQuality((one_way_us, one_way_us), ordered=True))
    client = Client(ensemble, ensemble.leader()).ready()
    client.call(create(b"/n"))
    before, start_us = syncs(ensemble), ensemble.world.now_us
    for number in range(100):
        assert client.call(set_data(b"/n", b"%d" % number)).error == 0
    assert 2 * one_way_us < (ensemble.world.now_us - start_us) / 100 < 2 * one_way_us + 2_500
    for node, count in syncs(ensemble).items():
        per_write = (count - before[node]) / 100
        assert 1 <= per_write <= 1.1, f"node {node}: {per_write}"
