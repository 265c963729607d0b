"""A method that leaves a thread behind costs no data."""

import asyncio
import time
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import staged
from simulation.actors.test_unruly_methods import Purse

pytestmark = pytest.mark.process


@dataclass
class ThreadedPurse(Purse):
    def _spend(self):
        time.sleep(0.05)
        self.coins -= 10

    async def pay_two_with_a_thread(self) -> None:
        await asyncio.gather(self._pay("", 0), asyncio.to_thread(self._spend))


@staged
async def test_the_thread_of_a_failed_gather_changes_nothing(on):
    """Not even while the next command is running, and not in another actor."""
    await on.worker(ThreadedPurse, client=on.client)
    ann, bob = on.client.actor("ann", ThreadedPurse), on.client.actor("bob", ThreadedPurse)
    with pytest.raises(quorate.Refused, match=r"^nobody$"):
        await ann.pay_two_with_a_thread()
    assert (await ann.add(1, 0.2), await bob.add(0)) == (101, 100)
