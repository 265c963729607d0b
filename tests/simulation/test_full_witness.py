"""A witness keeps a bounded amount for an absent voter, and the operator has a way on."""

import asyncio

import pytest

from quorate.consensus.raft import witness
from support.mutants import catches
from support.virtual_time import in_virtual_time

VALUE = bytes(1_000_000)
COUNT = 80
"""These values exceed the default of ``log_memory``."""


def keeps_without_bound(patches):
    patches.put(witness, "is_full", lambda _: False)


@pytest.mark.long
@catches(keeps_without_bound)
@pytest.mark.parametrize("remedy", ["start", "remove"])
@in_virtual_time(nodes=2, spares=1, replica={"report_ms": 500})
async def test_writes_wait_until_the_voter_is_back_or_removed(cluster, remedy):
    """The leader says why, and no write is lost meanwhile."""
    group = cluster.groups[1]
    group.add_witness(3)
    await asyncio.sleep(3)
    leader = cluster.leader().node_id
    async with cluster.connect() as client:
        await client.create("/a")
        group.kill(3 - leader)
        await asyncio.sleep(2)

        async def write():
            for _ in range(COUNT):
                await client.set("/a", VALUE, timeout_ms=60_000)

        writing = asyncio.ensure_future(write())
        await asyncio.sleep(12)
        assert not writing.done()
        assert cluster.leader().replica.reporter.health.conditions[leader] == "blocked"
        group.restart(3 - leader) if remedy == "start" else group.remove_member(3 - leader)
        await writing
        assert (await client.exists("/a")).version == COUNT
