"""Workers with old and new code take turns with the same actors."""

import asyncio
from dataclasses import dataclass, field

import pytest

import quorate
from support.harness import PATIENCE
from support.ports import HOST, free_ports

pytestmark = pytest.mark.process


@dataclass
class Cart:
    items: int = 0

    async def add(self) -> int:
        self.items += 1
        return self.items


Old = Cart


@dataclass
class Cart(Old):
    notes: list[str] = field(default_factory=list)

    async def note(self, text: str) -> list[str]:
        self.notes.append(text)
        return self.notes


New = Cart


def run(main):
    return asyncio.run(asyncio.wait_for(main, PATIENCE))


def worker(client, cls):
    return quorate.worker(client, [cls], listen=f"{HOST}:{free_ports(1)[0]}")


@pytest.mark.short
def test_a_rollback_loses_no_field_and_no_message(hosts):
    """A call that the old code lacks fails; a message waits for the new code."""

    async def main():
        async with quorate.connect(hosts) as client:
            cart = client.actor("ann", New)
            async with worker(client, New):
                await cart.note("first")
            async with worker(client, Old):
                await client.send(cart.note, "second")
                assert await cart.add() == 1
                with pytest.raises(quorate.CallFailed, match="has no command 'note'"):
                    await cart.note("never")
            async with worker(client, New) as it:
                while not it.core.counts["messages"]:
                    await asyncio.sleep(0.01)
                assert await cart.note("third") == ["first", "second", "third"]
                assert await cart.add() == 2

    run(main())
