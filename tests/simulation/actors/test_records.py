"""What a caller was told is stored, until the actor is deleted. In virtual time."""

import asyncio
import random
import uuid
from dataclasses import dataclass, field

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.actors.core.batch import Batch
from quorate.actors.core.record import ANSWER_KEEP_MS, CachedRecord
from quorate.client.core.actors.link import Link
from quorate.protocol.access import Allowance, Policy
from simulation.actors.stage import staged, staged_in_two_groups
from support.mutants import catches


@dataclass
class Wallet:
    credit: int = 0

    @quorate.command
    async def put(self, credit: int, padding: int = 0) -> bytes:
        if credit < 0:
            raise quorate.Refused("negative")
        self.credit = self._last = credit
        return bytes(padding)

    @quorate.command
    async def give(self, to: str, credit: int, gate: str = "") -> None:
        await quorate.actor(to, Wallet).put(credit)
        if gate:
            await stage().gate(gate)
            raise quorate.Refused("late")

    @quorate.command
    async def add(self) -> None:
        self.credit += 1

    @quorate.command
    async def expire(self, every_ms: int) -> None:
        quorate.remind(self.close, every_ms=every_ms)

    @quorate.command
    async def close(self) -> int:
        stage().note("close")
        quorate.delete()
        return self.credit

    @quorate.command
    async def absorb(self, other: str, *, fails: bool = False) -> None:
        self.credit += await quorate.actor(other, Wallet).close()
        if fails:
            raise quorate.Refused("late")

    @quorate.query
    async def get(self) -> int:
        return self.credit

    @quorate.query
    async def last(self) -> int:
        return self._last


@dataclass
class WalletV2(Wallet):
    credit: int = 50
    token: uuid.UUID = field(default_factory=uuid.uuid4)

    @quorate.query
    async def identify(self) -> uuid.UUID:
        return self.token


async def is_gone(on, key, cls=Wallet):
    return not (await on.znode(cls, key) or await on.paths(cls, key, "alarms"))


def shows_unstored_defaults(patches):
    patches.put(CachedRecord, "_has_all_values", lambda _: True)


@catches(shows_unstored_defaults)
@staged
async def test_a_value_that_was_written_or_shown_outlasts_its_default(on):
    """Through idleness, a deployment and its rollback. Only a new actor gets the new default."""
    wallets = [on.client.actor(key, Wallet) for key in ("spent", "paid", "shown", "new")]
    worker = await on.worker(Wallet, idle_ms=100)
    await wallets[0].put(0), await wallets[1].put(50), await wallets[2].get()
    for cls in (WalletV2, Wallet):
        await asyncio.sleep(0.5)
        await worker.close()
        worker = await on.worker(cls, idle_ms=100)
        assert [await each.get() for each in wallets] == [0, 50, 0, 50]


@catches(shows_unstored_defaults)
@staged
async def test_a_random_default_is_shown_once_even_during_a_first_transaction(on):
    """That of a new field too. The queries wait for no command, and make none run again."""
    worker = await on.worker(Wallet)
    await on.client.actor("old", Wallet).put(1)
    await worker.close()
    worker = await on.worker(WalletV2)
    wallets = [on.client.actor(key, WalletV2) for key in ("giver", "taker", "old")]
    giving = asyncio.create_task(wallets[0].give("taker", 5, "gate"))
    await on.noted("gate")
    shown = [await each.identify() for each in wallets]
    on.open("gate")
    with pytest.raises(quorate.Refused):
        await giving
    on.skip(worker, 600_000)
    await until(lambda: not worker.core.active)
    assert ([await each.identify() for each in wallets], len(on.notes["gate"])) == (shown, 1)


@pytest.mark.parametrize("stops", [False, True])
@staged
async def test_calls_that_raise_leave_no_record(on, stops):
    """So a program can refuse unknown keys without storing them."""
    worker = await on.worker(Wallet, idle_ms=100)
    with pytest.raises(AttributeError):
        await on.client.actor("a", Wallet).last()
    with pytest.raises(quorate.Refused):
        await on.client.actor("b", Wallet).give("c", -1)
    await (worker.close() if stops else until(lambda: not worker.core.active))
    assert [await is_gone(on, key) for key in "abc"] == [True] * 3


@staged
async def test_a_deleted_actor_leaves_nothing_although_its_caller_closes_at_once(on):
    """No record, answer, reminder or private attribute."""
    await on.worker(Wallet)
    brief = await on.connect()
    wallet = brief.actor("a", Wallet)
    await wallet.put(5), await wallet.expire(1_000)
    assert await wallet.close() == 5
    await brief.close()
    await asyncio.sleep(2)
    assert (await is_gone(on, "a"), len(on.notes["close"])) == (True, 1)
    wallet = on.client.actor("a", Wallet)
    assert await asyncio.gather(wallet.put(7), wallet.close(), wallet.close()) == [b"", 7, 0]
    with pytest.raises(AttributeError):
        await wallet.last()


@staged_in_two_groups
async def test_a_deletion_is_part_of_its_transaction_or_its_reminder(on):
    """It is undone with the former, and ends the latter."""
    await on.worker(Wallet)
    ann, bob = on.client.actor("ann", Wallet), on.client.actor("bob", Wallet)
    await bob.put(5)
    with pytest.raises(quorate.Refused):
        await ann.absorb("bob", fails=True)
    await ann.absorb("bob")
    assert await ann.get() == 5
    await ann.expire(100)
    await asyncio.sleep(1)
    assert [await is_gone(on, key) for key in ("ann", "bob")] == [True, True]
    assert len(on.notes["close"]) == 3


@pytest.mark.parametrize("is_late", [False, True])
@staged
async def test_a_deletion_whose_answer_is_lost_does_not_run_again(on, is_late, monkeypatch):
    """Its answer is kept. Another worker removes it when it expires, and refuses the repeat."""
    worker, wallet = await on.worker(Wallet), on.client.actor("a", Wallet)
    await wallet.put(5)
    with monkeypatch.context() as deaf:
        deaf.setattr(Link, "_on_frame", lambda *_: None)
        closing = asyncio.create_task(wallet.close())
        await asyncio.sleep(0.2)
        for _ in range(2):
            worker.abort()
            worker = await on.worker(Wallet)
            on.skip(worker, is_late * ANSWER_KEEP_MS)
            await asyncio.sleep(0.5)
        assert await is_gone(on, "a") == is_late
    (outcome,) = await asyncio.gather(closing, return_exceptions=True)
    assert isinstance(outcome, quorate.OutcomeUnknown) if is_late else outcome == 5
    await asyncio.sleep(0.2)
    assert (await is_gone(on, "a"), len(on.notes["close"])) == (True, 1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
@staged
async def test_deletions_under_faults_keep_the_sum_and_leave_nothing(on, seed):
    """Workers end and connections break while wallets are filled, read, merged and paid out."""
    rng, paid = random.Random(seed), []
    workers = [await on.worker(Wallet, idle_ms=idle_ms) for idle_ms in (40, 1_000)]

    async def use(client):
        for _ in range(15):
            one, other = rng.sample("abcd", 2)
            wallet = client.actor(one, Wallet)
            await wallet.add()
            await wallet.absorb(other)
            paid.append(await wallet.close() if rng.random() < 0.5 else 0)
            await client.actor(rng.choice("abcd"), Wallet).get()
            await asyncio.sleep(rng.random() / 10)

    using = asyncio.gather(*[use(await on.connect()) for _ in range(3)])
    while not using.done():
        await asyncio.sleep(0.1 + rng.random() / 5)
        for peer in list(workers[0].core._peers):
            peer.close("the network has failed")
        if rng.random() < 0.4:
            workers.pop(0).abort()
            workers.append(await on.worker(Wallet, idle_ms=rng.choice((40, 1_000))))
    await using
    assert sum(paid + [await on.client.actor(key, Wallet).close() for key in "abcd"]) == 45
    for each in workers:
        on.skip(each, 2 * ANSWER_KEEP_MS)
    await asyncio.sleep(3)
    assert [await is_gone(on, key) for key in "abcd"] == [True] * 4


@dataclass
class Courier:
    async def carry(self) -> None:
        await quorate.actor("a", Wallet).put(1)


@staged
async def test_an_idle_actor_keeps_no_large_answer_and_without_fields_no_record(on):
    """Its last save had to contain that answer."""
    worker = await on.worker(Wallet, Courier, idle_ms=100)
    await on.client.actor("c", Courier).carry()
    await on.client.actor("a", Wallet).put(2, 10_000)
    await until(lambda: not worker.core.active)
    assert ((await on.record(Wallet, "a")).answers, await is_gone(on, "c", Courier)) == ({}, True)


def trusts_its_copy(patches):
    patches.put(Batch, "_compare", lambda *_: iter(()))


@catches(trusts_its_copy)
@staged
async def test_a_command_without_a_change_notices_that_the_record_was_deleted(on):
    """As a call and as a message, it then runs on a new actor, and is saved."""
    await on.worker(Wallet)
    wallet = on.client.actor("a", Wallet)
    await wallet.put(5)
    for put in (wallet.put, lambda credit: on.client.send(wallet.put, credit)):
        await on.client.delete((await on.place(Wallet, "a")).path("state"))
        await put(5)
        await on.emptied(Wallet, "a", "inbox")
        assert await on.znode(Wallet, "a")


@staged
async def test_at_a_full_quota_a_deletion_frees_its_record_at_once(on):
    """Although that has an answer which only an earlier worker knew to be confirmed."""
    worker, wallet = await on.worker(Wallet), on.client.actor("a", Wallet)
    await wallet.put(5)
    await worker.close()
    await on.worker(Wallet)
    await asyncio.sleep(0.1)
    async with on.server.connect() as operator:
        quota = "/zookeeper/quota/test"
        await operator.create(quota)
        await operator.create(f"{quota}/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=5")
        await operator.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")
    with pytest.raises(quorate.CallFailed, match=r"defaults.*quota"):
        await on.client.actor("b", Wallet).get()
    assert await wallet.close() == 5
    await asyncio.sleep(0.1)
    assert await is_gone(on, "a")


@staged
async def test_a_worker_starts_at_a_full_quota_and_empties_the_inbox(on):
    """Its locks use the reserve, and each save frees more than it adds."""
    worker, wallet = await on.worker(Wallet), on.client.actor("a", Wallet)
    await wallet.put(5)
    await worker.close()
    for credit in range(1_000, 1_010):
        await on.client.send(wallet.put, credit)
    state = on.server.tree().state
    state.set_policy(Policy(1, False, {}, [], {b"/test": Allowance(0, 0)}))
    state.set_policy(Policy(2, False, {}, [], state.usage()))
    with pytest.raises(quorate.QuotaExceeded):
        await on.client.send(wallet.put, 0)
    await on.worker(Wallet)
    await on.emptied(Wallet, "a", "inbox")
    assert await wallet.get() == 1_009
