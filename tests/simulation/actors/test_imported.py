"""No worker saves or answers from an older copy after somebody else has written a record."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import stage
from quorate.cli.importing import choices
from simulation.actors.stage import staged, staged_in_two_groups
from simulation.client.test_import_backup import backup, bring
from support.mutants import catches


@dataclass
class Account:
    balance: int = 0

    async def __aenter__(self):
        self._opening = self.balance

    @quorate.command
    async def add(self, amount: int, gate: str = "") -> int:
        if gate:
            await stage().gate(gate)
        if self.balance + amount < 0:
            raise quorate.Refused("overdrawn")
        self.balance += amount
        return self.balance

    @quorate.command
    async def add_to(self, other: str, amount: int) -> int:
        return await quorate.actor(other, Account).add(amount)

    @quorate.query
    async def get(self) -> int:
        return self.balance

    @quorate.query
    async def opening(self) -> int:
        return self._opening


async def replaced(on):
    """Leave a balance of 100 in the znode, and of 0 in the worker's copy, both at version 0."""
    worker = await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.add(100)
    saved = backup(on.server, "/test")
    (path,) = [it for it in saved.items if it.endswith("/state/kann")]
    await worker.close()
    await on.client.delete(path.removeprefix("/test"))
    await on.worker(Account)
    assert await ann.get() == 0
    await on.client.delete(path.removeprefix("/test"))
    assert (await bring(on.server, saved, path)).created == 1
    return ann


@pytest.mark.parametrize("is_joined", [False, True])
@catches("saves-over-a-new-znode")
@staged_in_two_groups
async def test_no_command_saves_over_an_imported_record(on, is_joined):
    """Nor does the transaction of another actor."""
    ann, bob = await replaced(on), on.client.actor("bob", Account)
    assert await (bob.add_to("ann", 1) if is_joined else ann.add(1)) == 101


@pytest.mark.parametrize("is_joined", [False, True])
@catches("refuses-for-an-outdated-copy")
@staged
async def test_no_command_is_refused_for_an_older_copy(on, is_joined):
    """A refusal saves nothing, so no transaction would notice."""
    ann, bob = await replaced(on), on.client.actor("bob", Account)
    refusable = bob.add_to("ann", -30) if is_joined else ann.add(-30)
    assert await asyncio.gather(refusable, return_exceptions=True) == [70]


@catches("answers-from-an-outdated-copy")
@staged
async def test_a_query_sees_an_import_and_a_deletion(on):
    """So do the attributes that ``__aenter__`` derives from the state."""
    ann = await replaced(on)
    assert (await ann.get(), await ann.opening()) == (100, 100)
    (path,) = [it for it in await on.client.descendants("/actors") if it.endswith("/state/kann")]
    await on.client.delete(path)
    assert await ann.get() == 0


@catches("answers-from-an-outdated-copy")
@staged
async def test_a_query_sees_an_import_while_a_command_runs_on_the_older_copy(on):
    """It does not wait for that command, which then runs again."""
    ann = await replaced(on)
    adding = asyncio.create_task(ann.add(1, "gate"))
    await on.noted("gate")
    seen = await ann.get()
    on.open("gate")
    assert (seen, await adding) == (100, 101)


def leaves_the_receipts(patches):
    patches.put(choices, "receipts_for", lambda _: "")


@catches(leaves_the_receipts)
@staged
async def test_a_single_actor_comes_back_with_its_spent_keys(on):
    """They lie beside the path that the operator names."""
    worker, keyed = await on.worker(Account), on.client.actor("ann", Account, idempotency_key="k")
    await keyed.add(100)
    (path,) = [it for it in backup(on.server, "/test").items if it.endswith("/state/kann")]
    saved = backup(on.server, path)
    await worker.close()
    await on.client.delete("/actors", recursive=True)
    assert not (await bring(on.server, saved, path)).rest
    await on.worker(Account)
    assert await keyed.add(100) == 100
