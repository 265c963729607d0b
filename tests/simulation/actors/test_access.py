"""Who may call actors: ACLs and the secret, in virtual time."""

import asyncio
from dataclasses import dataclass

import pytest

import quorate
from quorate import AclEntry, Permission
from quorate.node.security.sasl_users import UsersFile
from quorate.protocol.actor_layout import SECRET, Actor, partition_of
from simulation.actors.stage import staged, staged_in_two_groups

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
async def test_receipts_and_delayed_messages_follow_the_acl_of_the_actors(on):
    """Those from before it was narrowed too, since they hold results and arguments."""
    ann = await on.connect(auth=ANN)
    await on.worker(Safe, client=ann)
    for key in ("before", "after"):
        await ann.actor("a", Safe, idempotency_key=f"call {key}").add()
        await ann.send(ann.actor("a", Safe, idempotency_key=key, delay_ms=600_000).add)
        if key == "before":
            await ann.set_acl("/actors", quorate.CREATOR_ACL)
            await asyncio.sleep(11)
    folders = [f"/actors/Safe/{partition_of('a', 4)}/{it}" for it in ("receipts", "inbox")]
    paths = [f"{folder}/{name}" for folder in folders for name in await ann.children(folder)]
    assert [(await ann.get_acl(it)).entries[0].scheme for it in paths] == ["digest"] * 6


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


def accept(cluster, folder, password, groups):
    (path := folder / f"users-{password}").write_text(f"ann:{password}\n")
    path.chmod(0o600)
    for group in groups:
        for node in cluster.nodes(group):
            node.core.service.authenticator.find_user = UsersFile(str(path)).find


@pytest.mark.parametrize("refusing", [[1], [2], [1, 2]])
@staged_in_two_groups
async def test_a_worker_that_stops_for_a_refused_login_says_so(on, tmp_path, refusing):
    """Its password is fixed, so its client is closed in the groups that refuse it."""
    accept(on.server, tmp_path, "old", [1, 2])
    ann = await on.connect(auth=quorate.Sasl("ann", "old"))
    worker = await on.worker(Safe, client=ann)
    await asyncio.sleep(3)
    accept(on.server, tmp_path, "new", refusing)
    on.server.disconnect(ann)
    with pytest.raises(quorate.AuthFailed, match="'ann'"):
        await asyncio.wait_for(worker.wait(), 30)


@pytest.mark.parametrize(("refusing", "seconds"), [([1], 30), ([2], 30), ([1, 2], 3)])
@staged_in_two_groups
async def test_a_worker_waits_for_a_late_password_file(on, tmp_path, refusing, seconds):
    """The file may come before or after the old session has expired."""
    accept(on.server, tmp_path, "old", [1, 2])
    (file := tmp_path / "password").write_text("old")
    on.hosts = f"quorate://ann@{on.hosts}?auth=sasl&password_file={file}"
    ann = await on.connect()
    await on.worker(Safe, client=ann)
    assert {await ann.actor(key, Safe).add() for key in "abcdefgh"} == {1}
    accept(on.server, tmp_path, "new", refusing)
    on.server.disconnect(ann)
    await asyncio.sleep(seconds)
    file.write_text("new")
    await asyncio.sleep(25)
    assert {await ann.actor(key, Safe).add() for key in "abcdefgh"} == {2}
