"""Nothing that a user does to the secret outlasts its access, and workers widen only copies."""

import asyncio
from functools import partial

import pytest

import quorate
from quorate.actors.core.acl_copies import mark_of
from quorate.client.core import requests
from quorate.client.core.groups import messages
from quorate.objects.classes import register
from quorate.objects.shipped import Counter, SharedCounter
from quorate.protocol.actor_layout import SECRET
from quorate.protocol.groups import TransactionId
from quorate.protocol.jute import INT
from simulation.actors.stage import staged
from simulation.actors.test_leaving import (
    EVE,
    STAYING,
    Safe,
    hoarder,
    only,
    secret_of,
    set_up,
    start,
)
from support.teams import WITH_OPERATOR, login, set_policy
from support.wire_sessions import WireSession, simulated_link

guarded = partial(staged, **WITH_OPERATOR)


async def is_refused(safe):
    (answer,) = await asyncio.gather(safe.add(), return_exceptions=True)
    return isinstance(answer, quorate.TimedOut)


async def acl_of(on, path):
    return list((await on.client.get_acl(path)).entries)


@partial(guarded, replica={"snapshot_bytes_min": 2_000})
async def test_a_loss_counts_although_a_snapshot_has_replaced_its_entry(on):
    """No worker ran in between."""
    await set_up(on)
    await (await start(on)).close()
    secret = await secret_of(on)
    await set_policy(on.server, grants=STAYING)
    for _ in range(300):
        await on.client.set("/", bytes(1_000))
    await asyncio.sleep(3)
    await on.server.restart()
    await start(on)
    assert await secret_of(on) != secret


@pytest.mark.parametrize("write", ["set", "create", "slow set"])
@partial(guarded, groups=2)
async def test_a_secret_that_was_prepared_before_the_loss_is_replaced(on, write):
    """While the transaction's lock delays the replacement, the secret admits nobody."""
    await set_up(on)
    worker = await start(on)
    safe, secret, at = await hoarder(on), await secret_of(on), worker.core.store.at(SECRET)
    parts, txn = [requests.set_data(*at, secret, None)], TransactionId(2, 5, 1)
    if write == "create":
        parts = [worker.core.store.deletion(SECRET), worker.core.store.creation(SECRET, secret)]
    async with simulated_link(on.server, on.server.leader(1)) as link:
        eve = await WireSession(*link).open(("eve", "old"))
        step = messages.prepare(txn, parts, None)
        assert not (await eve.call(step.opcode, step.body)).error
        await set_policy(on.server, grants=STAYING)
        if write == "slow set":
            on.server.stop(on.server.leader(2))  # so that nobody can abort the transaction
            await asyncio.sleep(3)
            assert worker.core.access.secret != secret
        step = messages.finish(txn, [], 0, commit=True)
        assert not (await eve.call(step.opcode, step.body)).error
    await asyncio.sleep(2)
    assert await is_refused(safe)
    assert await on.client.actor("a", Safe).add() == 2


async def tamper(eve, how):
    if "short" in how:
        await eve.set(SECRET, b"short")
    if "postdated" in how:
        await eve.set(SECRET, bytes(32) + INT.pack(1))
    if "parent" in how:
        await eve.create(f"{SECRET}/child")
    if "frozen" in how:
        await eve.set_acl(SECRET, quorate.READ_ACL)


@pytest.mark.parametrize("how", ["frozen", "short", "short frozen", "parent", "frozen parent"])
@guarded
async def test_a_secret_is_useless_after_a_revocation(on, how, caplog):
    """One that cannot be replaced admits nobody until an operator deletes it."""
    await set_up(on)
    await start(on)
    safe = await hoarder(on)
    await tamper(await on.connect(auth=EVE), how)
    await set_policy(on.server, grants=STAYING)
    await asyncio.sleep(1.2)
    assert await is_refused(safe)
    if how == "frozen parent":
        assert caplog.text.count("refuses all callers") == 1
        await on.client.delete(SECRET, recursive=True)
    assert await on.client.actor("a", Safe).add() == 2


@guarded
async def test_without_an_enabled_policy_a_secret_that_must_stay_still_admits(on, caplog):
    """A stored ACL may give workers no permission to replace it."""
    await set_up(on, is_enabled=False)
    await start(on)
    await tamper(on.client, "frozen parent")
    await set_policy(on.server, users={})
    await on.client.set_acl("/actors", only("worker"))
    await asyncio.sleep(10)
    assert await on.client.actor("a", Safe).add() == 1
    assert "cannot replace" in caplog.text


async def start_with_acl(on, acl):
    on.client = await on.connect(auth=login("ops"))
    await on.client.ensure("/")
    await on.client.create("/actors", acl=acl)
    return await start(on)


@pytest.mark.parametrize("how", ["frozen", "parent", "postdated"])
@guarded
async def test_a_secret_is_useless_after_a_change_of_the_acl(on, how):
    """The user cannot read the next one either, and the workers come to rest."""
    await start_with_acl(on, only("worker", "eve"))
    await start(on)
    eve = await on.connect(auth=login("eve"))
    await tamper(eve, how)
    safe = await hoarder(on)
    await on.client.set_acl("/actors", only("worker"))
    await asyncio.sleep(7)
    assert await is_refused(safe)
    with pytest.raises(quorate.NoAuth):
        await eve.get(SECRET)
    await asyncio.sleep(40)
    secret = await secret_of(on)
    await asyncio.sleep(40)
    assert await secret_of(on) == secret
    assert await on.client.actor("a", Safe).add() == 2


@pytest.mark.parametrize("worker", ["runs", "starts later"])
@guarded
async def test_only_a_known_copy_gains_permissions(on, worker):
    """A narrowed ACL still loses the writer who has left. A forged mark opens nothing."""
    first, ops = await start_with_acl(on, only("worker", "eve") + list(quorate.READ_ACL)), on.client
    await ops.create("/actors/.narrow", acl=only("worker", "eve"))
    await ops.create("/actors/.own", acl=only("worker"))
    await ops.set(SECRET, bytes(36) + mark_of(only("worker")))
    if worker != "runs":
        await first.close()
    await ops.set_acl("/actors", only("worker", "ann") + list(quorate.READ_ACL))
    if worker != "runs":
        await start(on)
    await asyncio.sleep(40)
    assert await acl_of(on, "/actors/.narrow") == await acl_of(on, "/actors/.own") == only("worker")
    writers = only("worker", "ann") if worker == "runs" else only("worker")
    assert await acl_of(on, "/actors/Safe") == writers + list(quorate.READ_ACL)
    assert await acl_of(on, SECRET) == writers


@partial(guarded, objects=(register(Counter),))
async def test_an_object_in_place_of_the_secret_is_replaced(on):
    """A later command gives it a new zxid, but no value that its creator cannot guess."""
    await set_up(on)
    await (await on.connect(auth=EVE)).object(SECRET, SharedCounter).add()
    await set_policy(on.server, grants=STAYING)
    await on.client.object(SECRET, SharedCounter).add()
    secret = await secret_of(on)
    await start(on)
    assert await secret_of(on) != secret
    assert await on.client.actor("a", Safe).add() == 1
