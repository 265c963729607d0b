"""Status, ``/ready``, DNS, alerts and placement agree on who is healthy."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorate.cli.cluster.view import describe
from quorate.consensus.raft.messages import Append
from quorate.lab.simulation.model.links import LinkQuality
from quorate.machines.leads import sight_in
from quorate.node.admin.metric_catalogue import METRICS
from quorate.replication import health
from quorate.replication.controls import FilesLost
from quorate.replication.turn import Channel
from quorate.service.dns import ready_notes
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

REPORTING = {"report_ms": 1_000}
FOREVER_US = 3_600_000_000
(ALERTED,) = [metric for metric in METRICS if metric.name == "quorate_unhealthy"]


def cluster_page(cluster):
    return cluster.leader().core.status() | {"cluster": {}}


def opinions(cluster, node):
    """Whether each of the five takes this node for healthy."""
    page, number = cluster_page(cluster), node.node_id
    (member,) = [each for each in describe(page).members if each.node_id == number]
    other = next(each for each in cluster.nodes() if each not in (node, cluster.leader()))
    lead = sight_in(page).lead
    samples = ALERTED.read(SimpleNamespace(status=node.core.status()))
    return {
        "status": member.state == "in step",
        "ready": not node.core.why_not_ready(),
        "dns": number in ready_notes(other.core, {number: ("a:1", "a:2")}),
        "alerts": not any(value for _, value in samples),
        "placement": number in lead.healthy and number in lead.caught_up,
    }


async def follower(cluster):
    """One that is not the leader, once all are ready."""
    await until(lambda: not any(node.core.why_not_ready() for node in cluster.nodes()))
    return next(node for node in cluster.nodes() if node is not cluster.leader())


async def write(cluster, seconds):
    async with cluster.connect(cluster.address(cluster.leader())) as client:
        for _ in range(seconds * 10):
            await client.create("/n", bytes(100), sequential=True)
            await asyncio.sleep(0.1)


def fill(cluster, node):
    cluster.groups[1].fill(node.number)
    return lambda: cluster.groups[1].heal_disk(node.number)


def stall(cluster, node):
    cluster.groups[1].stall_disk(node.number, 12_000_000)
    return lambda: None


def lose_files(_cluster, node):
    node.call(lambda server: server.control(FilesLost(is_lost=True)))
    return lambda: node.call(lambda server: server.control(FilesLost(is_lost=False)))


def isolate(cluster, node):
    cluster.groups[1].isolate(node.number)
    return cluster.groups[1].heal


def lose_entries(_cluster, node):
    """It goes on answering heartbeats."""
    replica, receive = node.replica, node.replica.peer_received

    def deaf(peer, channel, payload):
        if channel != Channel.ENGINE or not isinstance(replica.engine.decode(payload), Append):
            receive(peer, channel, payload)

    replica.peer_received = deaf
    return lambda: delattr(replica, "peer_received")


def apply_nothing(_cluster, node):
    """It stores and acknowledges everything."""
    node.replica._apply_committed = lambda *_: None
    return lambda: delattr(node.replica, "_apply_committed")


def slow_snapshots(cluster, node):
    """A byte for each round trip of 100 ms."""
    state = cluster.leader().replica.engine.state
    usual = state.settings
    state.settings = replace(
        usual, snapshot_chunk_bytes=1, inflight_bytes_max=1, log_keep_entries=0
    )
    cluster.groups[1].slow_node(node.number, LinkQuality((50_000, 50_000), ordered=True))
    return lambda: setattr(state, "settings", usual)


async def need_snapshot(cluster, node, harm=lambda: None):
    with cluster.stop(node):
        harm()
        mend = slow_snapshots(cluster, node)
        await write(cluster, 1)
        cluster.leader().call(lambda server: server.ask_for_snapshot())
        await asyncio.sleep(1)
    await until(lambda: node.alive)
    return mend


async def damage(cluster, node):
    await write(cluster, 1)
    node.backfill_timeouts = (None,)  # else it would be whole before it starts
    return await need_snapshot(cluster, node, lambda: cluster.groups[1].rot(node.number, "wal"))


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize(
    ("fault", "condition"),
    [
        (fill, health.DISK_FULL),
        (stall, health.DISK_STALLED),
        (lose_files, health.FILES_LOST),
        (isolate, health.ABSENT),
        (lose_entries, health.STUCK),
        (apply_nothing, health.LAGGING),
        (need_snapshot, health.LAGGING),
        (damage, health.REPAIRING),
    ],
)
@in_virtual_time(nodes=3, replica=REPORTING)
async def test_all_five_agree(cluster, fault, condition):
    """Before, during and after each kind of ill health, and status gives the reason."""
    node = await follower(cluster)
    await asyncio.sleep(0.1)
    assert all(opinions(cluster, node).values())
    mend = fault(cluster, node)
    mend = await mend if asyncio.iscoroutine(mend) else mend
    writing = asyncio.create_task(write(cluster, 9))
    await asyncio.sleep(8)
    assert opinions(cluster, node) == dict.fromkeys(opinions(cluster, node), False)
    page = cluster_page(cluster)
    reason = health.describe(node.node_id, condition)
    assert page["unhealthy"] == [{"node_id": node.node_id, "kind": condition, "message": reason}]
    assert any(note.startswith(reason) for note in describe(page).notes)
    assert node.core.why_not_ready() == (node.core.why_not_serving() or reason)
    assert (node.node_id in sight_in(page).lead.working) == (
        condition in (health.LAGGING, health.REPAIRING)
    ), "a member that is getting over it is not replaced"
    mend()
    await writing
    await write(cluster, 5)
    assert all(opinions(cluster, node).values())


async def always(seconds, condition):
    for _ in range(seconds * 100):
        assert condition()
        await asyncio.sleep(0.01)


def are_ready(nodes):
    return [node.core.why_not_ready() for node in nodes] == [""] * len(nodes)


def turns_clients_away_from_all(patches):
    patches.put(health, "is_ready", lambda **_: False)


@pytest.mark.sampled
@catches(turns_clients_away_from_all)
@pytest.mark.parametrize("full", [2, 3])
@in_virtual_time(nodes=3, replica=REPORTING)
async def test_without_a_healthy_node_those_that_can_be_read_stay_ready(cluster, full):
    """Too many disks are full. Nobody is called healthy, and no replica is given up."""
    await follower(cluster)
    leader, nodes = cluster.leader(), cluster.nodes()
    for node in sorted(nodes, key=lambda node: node is leader)[:full]:
        fill(cluster, node)
    await asyncio.sleep(1)
    if full == 2:
        leader.call(lambda server: server.replica.submit(b""))
    await asyncio.sleep(5)
    await always(10, lambda: are_ready(nodes))
    await until(cluster.leader)
    page = cluster_page(cluster)
    kinds = sorted(each["kind"] for each in page["unhealthy"])
    assert kinds == [health.BLOCKED] * (3 - full) + [health.DISK_FULL] * full
    assert sight_in(page).lead.working == [1, 2, 3]


def has_no_patience(patches):
    patches.put(health, "_PATIENCE_INTERVALS", {})


def is_well(nodes):
    return are_ready(nodes) and not any(node.replica.reporter.health.conditions for node in nodes)


@catches(has_no_patience)
@pytest.mark.parametrize("seed", range(5))
@in_virtual_time(nodes=3, replica=REPORTING)
async def test_an_election_changes_nobody_s_health(cluster, seed):
    """Neither a transfer nor, for the survivors, the death or the pause of their leader."""
    await follower(cluster)
    await asyncio.sleep(0.5)
    cluster.groups[1].transfer(cluster.leader().number)
    await always(2, lambda: is_well(cluster.nodes()))
    for fault in (cluster.stop, cluster.pause):
        others = [node for node in cluster.nodes() if node is not cluster.leader()]
        with fault():
            await always(4, lambda others=others: are_ready(others))
        await asyncio.sleep(3)


@catches(has_no_patience)
@in_virtual_time(nodes=3, replica=REPORTING)
async def test_bursts_change_nobody_s_health(cluster):
    """A distant follower's disk stands still for two seconds, again and again, under writes."""
    node = await follower(cluster)
    cluster.groups[1].slow_node(node.number, LinkQuality((40_000, 40_000), ordered=True))
    await asyncio.sleep(0.5)
    writing = asyncio.create_task(write(cluster, 9))
    for _ in range(3):
        cluster.groups[1].stall_disk(node.number, 2_000_000)
        await always(3, lambda: is_well(cluster.nodes()))
    await writing


@in_virtual_time(nodes=3, replica=REPORTING)
async def test_a_node_that_starts_far_behind_is_never_ready_before_it_has_caught_up(cluster):
    """Patience is only for a node that was healthy; the number of entries does not matter."""
    node = await follower(cluster)
    node.call(lambda server: server.ask_for_snapshot())  # so it has a state to serve at its start
    await until(lambda: node.replica.statistics().snapshots_saved)
    await need_snapshot(cluster, node)
    await always(5, node.core.why_not_ready)
    assert node.core.is_serving()


@in_virtual_time(nodes=3, replica=REPORTING)
async def test_status_tells_the_age_of_its_reports(cluster):
    """It counts from when a report was made, however long that one was on its way."""
    node = await follower(cluster)
    await asyncio.sleep(3)
    assert cluster_page(cluster)["report_age_ms"] <= 1_300
    cluster.groups[1].slow_node(node.number, LinkQuality((150_000, 150_000), ordered=True))
    await asyncio.sleep(3)
    await always(3, lambda: cluster_page(cluster)["report_age_ms"] >= 150)
    node.replica.reporter.check = lambda *_: []
    await asyncio.sleep(1.9)
    assert cluster_page(cluster)["report_age_ms"] >= 1_900
