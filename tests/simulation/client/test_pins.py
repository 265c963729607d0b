"""A pin lasts as long as its write may take effect in another group, and no longer."""

import asyncio

import pytest

from quorate import HoldLostBefore, NoNode
from quorate.client.core.groups.dispatch import Dispatch
from quorate.client.core.groups.pins import Pins
from quorate.client.guards import EnteredBlock
from quorate.client.recipes import guarded
from quorate.objects.classes import register
from quorate.objects.shipped import Queue
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time, until


def delay_writes(client, wire_path, seconds):
    """What the client sends to the group of this path arrives late."""
    link, delayed = client._engine._links[client._engine.router.core_of(wire_path)], []
    send, link.write = link.write, delayed.append

    def heal():
        link.write = send
        send(b"".join(delayed))

    asyncio.get_running_loop().call_later(seconds, heal)


@catches(rewritten(Pins._keep, "pin.writes or pin.blocked", "pin.writes"))
@in_virtual_time(groups=2, objects=(register(Queue),))
async def test_a_blocked_command_is_withdrawn_before_the_next_holder_enters(ann, bob):
    """Its block is cancelled, and the withdrawal is slow."""
    await bob.place("/d", group=2)
    await bob.create("/d/x", make_parents=True)

    async def consume():
        async with ann.lock("/l"):
            await ann.object("/d/q", Queue).take()

    consumer = asyncio.create_task(consume())
    await asyncio.sleep(2)
    delay_writes(ann, b"/d", 3)
    consumer.cancel()
    async with bob.lock("/l"):
        await bob.object("/d/q", Queue).put(b"a")
        assert (await bob.object("/d/q", Queue).take()).attempt == 1
    await asyncio.gather(consumer, return_exceptions=True)


@catches(rewritten(Dispatch._is_guarded_in, "write.guard.released()", "()"))
@in_virtual_time(groups=2)
async def test_a_write_that_its_release_has_overtaken_is_refused(cluster, ann, bob):
    """It waits in the client, behind the write of another block whose pin is slow."""
    await bob.place("/d", group=2)
    await bob.create("/x", b"old")

    async with ann.lock("/d/l") as hold:
        with cluster.pause(cluster.leader(2)):
            first = asyncio.create_task(ann.create("/y"))
            with hold.outside(), pytest.raises(NoNode):
                async with ann.lock("/l"):
                    write = asyncio.create_task(ann.set("/x", b"new"))
                    await asyncio.gather(write, bob.get("/missing"))
            assert not write.done()
        await first
    with pytest.raises(HoldLostBefore, match="its block has ended"):
        await write
    assert (await bob.get("/x")).data == b"old"


@pytest.mark.long
@catches(rewritten(Pins._end, "yield Pause(RETRY_MS)", "return"))
@in_virtual_time(groups=2, apart_ms=40, limit_seconds=900)
async def test_many_pins_end_after_an_outage_of_the_locks_group(cluster, ann, bob):
    """They are more than the other group remembers as given up."""
    await bob.place("/d", group=2)
    await bob.create("/d/x", make_parents=True)
    await ann.set("/d/x", b"0")
    go, count = asyncio.Event(), 40

    async def work(number):
        async with ann.lock(f"/l{number}"):
            await go.wait()
            await ann.set("/d/x", b"1")

    tasks = [asyncio.create_task(work(number)) for number in range(count)]
    await asyncio.sleep(1)
    go.set()
    await until(lambda: len(cluster.tree(1).state.group.ledger.prepared) == count)
    with cluster.stop():
        await asyncio.sleep(3)
    await asyncio.sleep(30)
    assert all([await bob.lock(f"/l{number}").try_acquire() for number in range(count)])
    await asyncio.gather(*tasks, return_exceptions=True)


@in_virtual_time(groups=2)
async def test_another_clients_calls_in_a_block_keep_their_order_and_results(ann, bob):
    """The lock is in another group, so each of its writes is a transaction across groups."""
    await bob.place("/l", group=2)
    await bob.create("/d/x", b"old", make_parents=True)
    async with ann.lock("/l"):
        calls = bob.set("/d/x", b"new"), bob.get("/d/x"), bob.create("/d/y")
        _, znode, created = await asyncio.gather(*calls)
        assert znode.data == b"new"
        assert created.stat.czxid > znode.stat.mzxid
        await bob.delete("/d", recursive=True)


@catches(rewritten(guarded.wait_for_turn, "if guard is None or", "if True or"))
@in_virtual_time(groups=2, objects=(register(Queue),))
async def test_the_commands_of_a_client_at_other_addresses_keep_their_order(ann, bob, monkeypatch):
    """It may be on another cluster, so they are not refused."""
    monkeypatch.setattr(EnteredBlock, "is_near", lambda block, engine: engine is block.engine)
    await bob.place("/l", group=2)
    await bob.create("/d/x", b"old", make_parents=True)
    mail = bob.object("/d/q", Queue)
    async with ann.lock("/l"):
        stat, _, size = await asyncio.gather(bob.set("/d/x", b"new"), mail.put(b""), mail.size())
        assert (await bob.exists("/d/q")).czxid > stat.mzxid
        assert size == 1
