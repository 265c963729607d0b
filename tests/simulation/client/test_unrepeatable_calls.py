"""A user's class may read clocks and draw random numbers, since only one runner runs a command."""

import asyncio
import random
import time
import uuid
from dataclasses import dataclass, field

import msgspec
import pytest

import quorate
from quorate.objects.classes import register
from support.virtual_time import in_virtual_time

RNG = random.Random()


@dataclass
class Deck:
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    cards: list[int] = field(default_factory=lambda: [*range(500)])
    at: float = 0.0

    @quorate.command
    def shuffle(self, is_refused: bool = False) -> list[int]:
        random.shuffle(self.cards)
        RNG.shuffle(self.cards)  # quorate: allow
        self.at = time.time()
        if is_refused:
            raise ValueError
        return self.cards


@in_virtual_time(nodes=3, objects=(register(Deck),))
async def test_all_nodes_have_what_a_command_has_drawn(cluster, ann):
    """The journal sees a change that ``random`` makes, and undoes it with a refused command."""
    deck = ann.object("/deck", Deck)
    for _ in range(3):
        cards = await deck.shuffle()
    with pytest.raises(ValueError, match=r"^$"):
        await deck.shuffle(is_refused=True)
    await asyncio.sleep(1)
    trees = [node.core.service.tree for node in cluster.groups[1].living()]
    states = {tree.host.instances[b"/deck"].data() for tree in trees}
    assert [msgspec.msgpack.decode(state)["cards"] for state in states] == [cards]
    assert len(trees) == 3
