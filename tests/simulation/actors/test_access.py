"""Who may call actors: ACLs and the secret, in virtual time."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from quorate import AclEntry, Permission
from quorate.protocol.actor_layout import SECRET, Actor, partition_of
from simulation.actors.stage import staged

ANN = ("ann", "her password")


@dataclass
class Safe:
    coins: int = 0

    @quorate.command
    async def add(self) -> int:
        self.coins += 1
        return self.coins


@staged
async def test_a_client_that_may_only_read_can_neither_call_nor_send(on):
    """It can read the state, but not the secret."""
    acl = [*quorate.CREATOR_ACL, AclEntry(Permission.READ, "world", "anyone")]
    on.partitions = 64
    ann, guest = await on.connect(auth=ANN), on.client
    await on.worker(Safe, client=ann, acl=acl)
    assert await ann.actor("a", Safe).add() == 1
    assert await guest.get(Actor("Safe", partition_of("a", 64), "a").path("state"))
    with pytest.raises(quorate.NoAuth):
        await guest.actor("a", Safe).add()
    with pytest.raises((quorate.NoAuth, quorate.UsageError)):
        await guest.send(guest.actor("a", Safe).add)
    assert await ann.actor("a", Safe).add() == 2


@staged
async def test_a_worker_refuses_znodes_that_are_more_open_than_it_was_told(on):
    """A sender has created them first; and then an operator has opened the secret."""
    on.partitions = 64
    ann = await on.connect(auth=ANN)
    await ann.send(ann.actor("a", Safe).add)
    with pytest.raises(quorate.UsageError, match="would protect nothing"):
        await on.worker(Safe, client=ann, acl=quorate.CREATOR_ACL)
    worker = await on.worker(Safe, client=ann)
    await ann.set_acl("/actors", quorate.CREATOR_ACL)
    await worker.close()
    await ann.set_acl(SECRET, quorate.OPEN_ACL)
    with pytest.raises(quorate.UsageError, match="everybody may read"):
        await on.worker(Safe, client=ann)


@staged
async def test_new_znodes_get_an_acl_that_was_set_meanwhile(on, monkeypatch):
    """The worker is not restarted."""
    monkeypatch.setattr("quorate.actors.core.access.ACL_MS", 20)
    on.partitions = 64
    ann = await on.connect(auth=ANN)
    it = await on.worker(Safe, client=ann)
    await ann.set_acl("/actors", quorate.CREATOR_ACL)
    while it.core.store.acl[0].scheme == "world":
        await asyncio.sleep(0.01)
    await ann.actor("a", Safe).add()
    acl = await ann.get_acl(Actor("Safe", partition_of("a", 64), "a").path("state"))
    assert [each.scheme for each in acl.entries] == ["digest"]


@staged
async def test_a_short_secret_stops_no_running_worker(on, caplog):
    """It says so, and callers come back once the secret is deleted."""
    on.partitions = 64
    a, b = on.client, await on.connect()
    await on.worker(Safe, client=a)
    await a.set(SECRET, b"short")
    while "fewer than 32 bytes" not in caplog.text:
        await asyncio.sleep(0.01)
    await a.delete(SECRET)
    assert await b.actor("a", Safe).add() == 1
