"""Whoever loses access can no longer call or serve actors, and the others notice nothing."""

import asyncio
from dataclasses import dataclass
from functools import partial

import pytest

import quorate
from quorate import AclEntry, Permission
from quorate.actors.core.peer import Peer
from quorate.client.core.actors.link import Link
from quorate.protocol.access import Grant
from quorate.protocol.actor_layout import SECRET
from quorate.protocol.sasl import secrets_of
from quorate.protocol.zookeeper import OpCode
from quorate.tree import reads
from quorate.tree.access.acl import READ
from quorate.tree.access.exposures import Exposures
from quorate.tree.access.rights import ALL
from simulation.actors.stage import STAGE, staged
from support.mutants import catches
from support.teams import WITH_OPERATOR, digest_id, grant, login, set_policy

guarded = partial(staged, **WITH_OPERATOR)
STAYING = [grant("/test", "worker"), grant("/test", "ann")]
EVE = quorate.Sasl("eve", "old")
EVES = Grant(b"/test", "sasl", "eve", ALL)
OLD, NEW = secrets_of("eve", "old"), secrets_of("eve", "new")


@dataclass
class Safe:
    coins: int = 0

    @quorate.command
    async def add(self, seconds: float = 0) -> int:
        STAGE.get().note("runs")
        await asyncio.sleep(seconds)
        self.coins += 1
        return self.coins

    @quorate.command
    async def add_to(self, key: str, seconds: float) -> int:
        return await quorate.actor(key, Safe).add(seconds)


async def set_up(on, **policy):
    """``on.client`` becomes the operator's."""
    on.client = await on.connect(auth=login("ops"))
    await on.client.ensure("/")
    usual = {"is_enabled": True, "grants": [*STAYING, EVES], "users": {"eve": [OLD, NEW]}}
    await set_policy(on.server, **usual | policy)


async def start(on, auth=None):
    return await on.worker(Safe, client=await on.connect(auth=auth or login("worker")))


async def secret_of(on):
    return (await on.client.get(SECRET)).data


async def hoarder(on):
    """A caller that keeps the present secret for ever, and that no node will cut off."""
    client, secret = await on.connect(auth=login("ops")), await secret_of(on)
    safe = client.actor("a", Safe, timeout_ms=3_000)
    await safe.add()

    def remember(_path):
        yield from ()
        return secret

    client._engine.actors.caller.store.read_latest = remember
    return safe


LOSSES = {
    "revoked": ({}, {"grants": STAYING}),
    "read-only": ({}, {"grants": [*STAYING, EVES._replace(permissions=READ)]}),
    "removed": ({}, {"users": {}}),
    "rotated": ({}, {"users": {"eve": [NEW]}}),
    "enabled": ({"is_enabled": False}, {"is_enabled": True}),
}


@pytest.mark.sampled
@pytest.mark.parametrize("loss", LOSSES)
@guarded
async def test_a_kept_secret_and_link_are_useless_after_a_second(on, loss):
    """Two workers replace the secret once."""
    before, after = LOSSES[loss]
    await set_up(on, **before)
    await start(on), await start(on)
    safe = await hoarder(on)
    await set_policy(on.server, **after)
    await asyncio.sleep(1.1)
    with pytest.raises(quorate.TimedOut):
        await safe.add()
    assert await on.client.actor("a", Safe).add() == 2
    assert (await on.client.get(SECRET)).stat.version == 1


@guarded
async def test_a_user_who_leaves_the_file_loses_the_secret_more_than_once(on):
    """It may have read the next one on a node whose file has changed later."""
    await set_up(on, users={})
    await start(on)
    safe = await hoarder(on)
    on.server.leader().core.service.departures.remove_file_users(("eve",))
    for seconds in (1.1, 30):
        await asyncio.sleep(seconds)
        with pytest.raises(quorate.TimedOut):
            await safe.add()
        safe = await hoarder(on)


def forgets_losses(patches):
    patches.put(Exposures, "note", lambda *_: None)


@pytest.mark.sampled
@pytest.mark.parametrize("meanwhile", ["nothing", "restart", "move"])
@catches(forgets_losses)
@partial(guarded, groups=2)
async def test_a_loss_counts_although_no_worker_ran(on, meanwhile):
    """Even if the grant came and went in that time, so that the policy is as before."""
    await set_up(on, grants=STAYING)
    for _ in range(300):  # so that the groups' zxids are far apart
        await on.client.set("/", b"")
    await (await start(on)).close()
    secret = await secret_of(on)
    await set_policy(on.server, grants=[*STAYING, EVES])
    await set_policy(on.server, grants=STAYING)
    if meanwhile == "restart":
        await on.server.restart()
    elif meanwhile == "move":
        await on.client.move("/", group=2)
    assert (await start(on)).core.access.secret != secret


def closes_at_once(patches):
    patches.put(Peer, "challenge", lambda self: self.close("the secret has changed"))


async def revoke_repeatedly(on):
    for grants in [STAYING, [*STAYING, EVES]] * 5:
        await asyncio.sleep(0.7)
        await set_policy(on.server, grants=grants)


@catches(closes_at_once)
@guarded
async def test_a_transaction_of_actors_outlasts_new_secrets(on):
    """Its connection stays, so its commands run once."""
    await set_up(on)
    await start(on), await start(on)
    await asyncio.sleep(1)
    call = (await on.connect(auth=login("ann"))).actor("a", Safe).add_to("b", 8)
    assert await asyncio.gather(call, revoke_repeatedly(on), return_exceptions=True) == [1, None]
    assert len(on.notes["runs"]) == 1


@guarded
async def test_a_released_caller_connects_again_and_loses_nothing(on, monkeypatch):
    """It ignores the worker's challenge."""
    monkeypatch.setattr(Link, "_prove_again", lambda *_: (each for each in ()))
    await set_up(on)
    await start(on)
    ann = await on.connect(auth=login("ann"))

    async def count(key, times):
        for expected in range(1, times + 1):
            assert await ann.actor(key, Safe).add(8 / times) == expected

    await asyncio.gather(count("a", 1), count("b", 100), revoke_repeatedly(on))
    assert len(on.notes["runs"]) == 101


@guarded
async def test_other_changes_leave_the_secret(on):
    """Another team comes and goes, and so do a reader and a second worker."""
    await set_up(on, grants=STAYING)
    await start(on)
    secret = await secret_of(on)
    others = [EVES._replace(path=b"/tes"), grant("/test", "guest", READ)]
    await set_policy(on.server, grants=[*STAYING, *others])
    await set_policy(on.server, grants=STAYING, users={})
    await (await start(on)).close()
    await asyncio.sleep(20)
    assert await secret_of(on) == secret


@guarded
async def test_a_grant_to_read_shows_the_state_but_not_the_secret(on):
    """So its holder cannot call."""
    await set_up(on, grants=[*STAYING, grant("/test", "guest", READ)])
    await start(on)
    await on.client.actor("a", Safe).add()
    guest = await on.connect(auth=login("guest"))
    assert await guest.get((await on.place(Safe, "a")).path("state"))
    with pytest.raises(quorate.NoAuth):
        await guest.actor("a", Safe).add()
    async with guest.snapshot() as snapshot:
        with pytest.raises(quorate.NoAuth):
            await snapshot.get(SECRET)


@pytest.mark.sampled
@pytest.mark.parametrize("loss", ["revoked", "read-only", "removed"])
@guarded
async def test_a_worker_that_loses_its_access_stops_and_says_why(on, loss, caplog):
    """Its running command saves nothing, and the next worker runs that call."""
    await set_up(on)
    old = await start(on, EVE)
    call = asyncio.ensure_future(on.client.actor("a", Safe, timeout_ms=60_000).add(0.3))
    await on.noted("runs")
    await set_policy(on.server, **LOSSES[loss][1])
    await start(on)
    await asyncio.sleep(1)
    assert not any(each.is_serving for each in old.core.partitions.values())
    with pytest.raises((quorate.NoAuth, quorate.AuthFailed), match=r"lost its|not accept"):
        await old.wait()
    assert "the worker has stopped" in caplog.text
    assert await call == 1


@staged
async def test_a_node_that_refuses_the_question_of_exposure_stops_no_worker(on, monkeypatch):
    """The worker asks again later."""
    monkeypatch.setitem(reads.HANDLERS, OpCode.GET_ACCESS, reads.HANDLERS[OpCode.LIST])
    await on.worker(Safe)
    await asyncio.sleep(10)
    assert await on.client.actor("a", Safe).add() == 1


# ---- without a policy --------------------------------------------------------------------------


def only(*names):
    return [AclEntry(Permission.ALL, "digest", digest_id(name)) for name in names]


@pytest.mark.sampled
@pytest.mark.parametrize("worker", ["runs", "starts later", "is replaced midway"])
@guarded
async def test_the_secret_and_the_copies_follow_the_acl(on, worker):
    """An ACL that is no copy stays; in the end, the workers write nothing more."""
    ops = on.client = await on.connect(auth=login("ops"))
    await ops.ensure("/")
    await ops.create("/actors", acl=only("worker", "eve"))
    await ops.create("/actors/.own", acl=only("worker", "bob"))
    first = await start(on)
    safe = await hoarder(on)
    if worker != "runs":
        await first.close()
    await ops.set_acl("/actors", only("worker"))
    if worker == "is replaced midway":
        (await start(on)).abort()
    if worker != "runs":
        await start(on)
    await asyncio.sleep(8)
    with pytest.raises(quorate.TimedOut):
        await safe.add()
    acls = {it: list((await ops.get_acl(it)).entries) for it in await ops.descendants("/actors")}
    assert [path for path, acl in acls.items() if acl != only("worker")] == ["/actors/.own"]
    await asyncio.sleep(20)
    secret = await secret_of(on)
    await asyncio.sleep(40)
    assert await secret_of(on) == secret
    assert await ops.actor("a", Safe).add() == 2


@guarded
async def test_a_secret_keeps_an_acl_that_was_set_by_hand(on, caplog):
    """Only its value changes, and the worker says so."""
    ops = on.client = await on.connect(auth=login("ops"))
    await start(on)
    secret = await secret_of(on)
    await ops.set_acl(SECRET, only("worker"))
    await ops.set_acl("/actors", only("worker", "ann"))
    await asyncio.sleep(8)
    assert list((await ops.get_acl(SECRET)).entries) == only("worker")
    assert await secret_of(on) != secret
    assert "set by hand" in caplog.text
