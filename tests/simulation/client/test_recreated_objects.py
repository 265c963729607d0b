"""What a deleted object has given out means nothing to the next one at its path."""

import asyncio
from dataclasses import dataclass

import pytest

from quorate.objects import command, shipped_leases
from quorate.objects.classes import register
from quorate.objects.shipped import Conflict, KeyValue, LeaseLost, Queue
from support import heirs
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time

OBJECTS = (register(Queue), register(KeyValue))
COUNTS_FROM_ONE = rewritten(shipped_leases.above_deleted, "above_floor(new, 1, zxid, call)", "new")


@catches(COUNTS_FROM_ONE)
@in_virtual_time(objects=OBJECTS)
async def test_a_late_ack_removes_no_job_of_the_new_queue(ann, bob):
    """Both jobs are the first of their queue, in their first attempt."""
    slow, other = ann.object("/q", Queue), bob.object("/q", Queue)
    await slow.put(b"old")
    job = await slow.take(lease_ms=1_000)
    await asyncio.sleep(2)
    await bob.delete("/q")
    await other.put(b"new")
    await other.take()
    with pytest.raises(LeaseLost):
        await slow.ack(job.receipt)


@catches(COUNTS_FROM_ONE)
@in_virtual_time(objects=OBJECTS)
async def test_an_old_revision_matches_no_key_of_the_new_map(client):
    """Both writes are the first of their map."""
    items = client.object("/kv", KeyValue)
    revision = await items.set("k", b"old")
    await client.delete("/kv")
    await items.set("k", b"new")
    with pytest.raises(Conflict):
        await items.compare_and_set("k", b"stale", revision)


@dataclass
class Door:
    """``heirs.Door``, before it became a lock."""

    label: str = ""

    @command
    def rename(self, label: str) -> None:
        self.label = label


@in_virtual_time(objects=(register(Door),))
async def test_an_object_from_before_its_class_became_a_lock_has_no_holders(cluster, client):
    """It is deleted before its conversion, and so lacks the fields of the lock."""
    paths = [f"/d{number}" for number in range(400)]
    await asyncio.gather(*(client.object(path, Door).rename("x") for path in paths))
    state, edited = cluster.tree().state, register(heirs.Door)
    state.host.classes[b"Door"] = edited
    while state.classes[b"Door"].kind is not edited:
        await asyncio.sleep(0.0005)
    assert state.objects[paths[-1].encode()].instance.is_outdated
    await client.delete(paths[-1])
