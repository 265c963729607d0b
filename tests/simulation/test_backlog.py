"""Followers that apply their backlog in slices keep every promise under faults."""

import asyncio

import pytest

from quorate.lab.simulation.faults.plan import ScenarioOptions
from quorate.objects.classes import register
from quorate.objects.shipped import Queue
from quorate.replication import replica
from quorate.service.server import CoordinationServer
from support.mutants import catches
from support.seeded_runs import run_seed
from support.tiers import sweep
from support.virtual_time import in_virtual_time, until

DAY_MS = 86_400_000


@pytest.mark.long
@pytest.mark.parametrize("workload", ["cells", "tree", "objects"])
def test_promises_hold_with_slices_of_one_entry(workload, monkeypatch, pytestconfig):
    """Simulated backlogs are too small for slices of the real size."""
    counts, real = [], replica.Replica._slice

    def counted(self, leader):
        count = real(self, leader)
        counts.append(0 < count < len(self._committed))
        return count

    monkeypatch.setattr(replica, "SLICE_BYTES", 1)
    monkeypatch.setattr(replica.Replica, "_slice", counted)
    for seed in sweep(pytestconfig, range(8), lambda: sum(counts) > 50):
        run_seed(seed, ScenarioOptions(workload=workload, duration_us=10_000_000))
    assert sum(counts) > 50


def takes_calls_as_free(patches):
    patches.put(CoordinationServer, "_call_bytes", lambda _: 0)


@catches(takes_calls_as_free)
@in_virtual_time(nodes=3, objects=(register(Queue),))
async def test_a_returning_follower_replays_costly_calls_in_many_turns(cluster, monkeypatch):
    """Each ``take`` looks at all delayed jobs, but together they are smaller than a slice."""
    monkeypatch.setattr(replica, "SLICE_BYTES", 25_000)
    leader = cluster.leader()
    late = next(node for node in cluster.nodes() if node is not leader)
    async with cluster.connect(cluster.address(leader)) as client:
        queue = client.object("/q", Queue)
        await asyncio.gather(*(queue.put(b"", delay_ms=DAY_MS) for _ in range(2_500)))
        first = leader.replica.applied_index
        for _ in range(60):
            await queue.put(b"")
            await queue.take(lease_ms=DAY_MS)
    last, ends, take = leader.replica.applied_index, set(), replica.Replica.take

    def noted(self):
        turn = take(self)
        if self.node_id == late.node_id:
            ends.add(self.applied_index)
        return turn

    await until(lambda: late.replica.applied_index >= last)
    with cluster.stop(late):
        monkeypatch.setattr(replica.Replica, "take", noted)
    await until(lambda: max(ends, default=0) >= last)
    assert len({index for index in ends if first < index < last}) >= 2
