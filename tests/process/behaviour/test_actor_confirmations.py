"""A client that closes confirms its answers, so that workers need not keep them."""

import asyncio
from dataclasses import dataclass

import quorate
from process.actors.stage import staged_behaviour, until
from quorate.client.core.actors import link
from quorate.node.event_loop import run_loop


@dataclass
class Cart:
    items: int = 0

    async def add(self) -> None:
        self.items += 1


@staged_behaviour()
async def test_a_closing_client_confirms_its_answers(on, monkeypatch):
    """It does so on either event loop, in a thread, and with a worker of its own."""
    monkeypatch.setattr(link, "CONFIRM_MS", 600_000)
    own, peers = await on.connect(), []
    core = (await on.worker(Cart, client=own)).core

    async def awaiting(client=None):
        async with client or quorate.connect(on.hosts) as opened:
            await opened.actor("ann", Cart).add()
            peers.extend(core._peers)

    def blocking():
        with quorate.connect_sync(on.hosts) as client:
            client.actor("ann", Cart).add()
            peers.extend(core._peers)

    await until(lambda: sum(it.is_serving for it in core.partitions.values()) == on.partitions)
    await awaiting()
    await on.move()
    await asyncio.to_thread(run_loop, awaiting)
    await asyncio.to_thread(blocking)
    await until(lambda: not core._peers)
    await awaiting(own)
    await until(lambda: not core._peers)
    assert [peer._confirmed for peer in dict.fromkeys(peers)] == [1, 1, 1, 1]
