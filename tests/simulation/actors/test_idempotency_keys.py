"""Calls and messages with an idempotency key."""

import asyncio
from dataclasses import dataclass
from typing import Any

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.cli.actors import changes
from quorate.client.core.actors import receipts, wire
from quorate.objects import codec
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import RECEIPTS
from quorate.protocol.actor_records import Letter, Trial
from simulation.actors.stage import staged, staged_in_two_groups


class Declined(quorate.Refused): ...


@dataclass
class Paid:
    cents: int


@dataclass
class Queued:
    cents: int


@dataclass
class Card:
    charged: int = 0

    @quorate.command
    async def charge(self, cents: int, notes: Any = None) -> int:
        stage().note("charge", quorate.this_call().id)
        self.charged += cents
        if "provider" in stage().broken:
            raise ConnectionError
        if "funds" in stage().broken:
            raise Declined(cents)
        return self.charged

    @quorate.command
    async def charge_at(self, gate: str, other: str) -> int:
        await quorate.actor(other, Card).charge(1)
        await stage().gate(gate)
        self.charged += 1
        return self.charged

    @quorate.command
    async def turn(self, it: Paid | Queued, rate: float = 1) -> Paid | Queued:
        self.charged += 1
        return Queued(it.cents)

    @quorate.command
    async def close(self) -> int:
        quorate.delete()
        return self.charged

    @quorate.command
    async def nest(self, by_message: bool) -> None:
        client = stage().notes["client"][0]
        other = client.actor("other", Card, idempotency_key="k")
        await (client.send(other.charge, 1) if by_message else other.charge(1))

    @quorate.query
    async def get(self) -> int:
        return self.charged


def card(client, key, name="ann", **options):
    return client.actor(name, Card, idempotency_key=key, **options)


async def receipts_of(on):
    return await on.client.children((await on.place(Card, "ann")).receipt("")[:-1])


@staged
async def test_a_repeat_gets_the_first_result_from_any_process_and_worker(on):
    """So do those that arrive together, and those after the actor has deleted itself."""
    worker, other = await on.worker(Card), await on.connect()
    key = "\x00/\ud800 " * 500
    together = [card(it, key).charge(5) for it in (on.client, other, on.client)]
    assert await asyncio.gather(*together, card(other, "next").charge(1)) == [5, 5, 5, 6]
    assert await card(other, key).get() == 6
    assert await card(on.client, "close").close() == 6
    await on.emptied(Card, "ann", "state")
    worker.abort()
    await on.worker(Card)
    assert (await card(other, key).charge(5), await card(other, "close").close()) == (5, 6)
    assert (await on.znode(Card, "ann"), len(on.notes["charge"])) == (None, 2)
    assert await card(other, key, "bob").charge(7) == 7


@staged_in_two_groups
async def test_a_repeat_of_an_unsaved_call_has_its_id(on):
    """So have the commands that it awaits; their caller had given up, and the worker has died."""
    worker = await on.worker(Card)
    with pytest.raises(quorate.OutcomeUnknown):
        await card(on.client, "k", timeout_ms=2_000).charge_at("gate", "ben")
    worker.abort()
    on.open("gate")
    await on.worker(Card)
    other = await on.connect()
    assert [await card(other, it).charge_at("gate", "ben") for it in "kkl"] == [1, 1, 2]
    for first, again, another in ([it.id for it in on.notes["gate"]], on.notes["charge"]):
        assert first == again != another


@staged
async def test_a_refusal_is_kept_and_any_other_error_is_not(on):
    """The provider's outage passes, and the repeat gives it the same id."""
    await on.worker(Card)
    on.broken = {"provider"}
    with pytest.raises(ConnectionError):
        await card(on.client, "k").charge(5)
    for on.broken in ({"funds"}, set()):
        with pytest.raises(Declined, match="5"):
            await card(on.client, "k").charge(5)
    first, second = on.notes["charge"]
    assert (first, await card(on.client, None).get()) == (second, 0)


@staged
async def test_a_key_is_refused_for_another_request(on):
    """The order of arguments, of a dict and of a set makes no other request."""
    await on.worker(Card)
    called, sent, send = card(on.client, "call"), card(on.client, "message"), on.client.send
    for notes in ({"a": 1, "b": {8, 0}}, {"b": {0, 8}, "a": 1}):
        assert await called.charge(5, notes) == await called.charge(notes=notes, cents=5) == 5
        await send(sent.charge, 1, notes)
    for other in (
        *(called.charge(6, notes), called.charge(5, {"a": 1}), called.close()),
        *(send(sent.charge, 2, notes), send(called.charge, 5, notes), sent.charge(1, notes)),
    ):
        with pytest.raises(quorate.UsageError, match="already used"):
            await other
    assert (await called.get(), len(on.notes["charge"])) == (6, 2)
    for key in ("", b"k", 5):
        with pytest.raises(quorate.UsageError, match="idempotency_key is a str"):
            card(on.client, key)


@staged
async def test_a_repeat_is_judged_and_answered_with_the_classes(on):
    """So it is after a call from the command line, which has none, and for a message."""
    await on.worker(Card)
    asked, actor = (
        b"turn " + codec.encode([{"__class__": "Paid", "cents": 7}]),
        await on.place(Card, "ann"),
    )
    assert await changes.call(on.client, actor, asked, "call", 5_000) == {"cents": 7}
    called, sent, send = card(on.client, "call"), card(on.client, "message"), on.client.send
    for rate in ((), (1,), (1.0,)):
        assert await called.turn(Paid(7), *rate) == Queued(7)
        await send(sent.turn, Paid(7), *rate)
    for other in (called.turn(Queued(7)), send(sent.turn, Queued(7))):
        with pytest.raises(quorate.UsageError, match="earlier request with it was accepted"):
            await other
    await on.emptied(Card, "ann", "inbox")
    assert await called.get() == 2


@staged_in_two_groups
async def test_a_repeated_message_is_stored_once_without_a_worker(on):
    """It has the form that workers of every release read."""
    clients = [on.client, await on.connect(), await on.connect()]
    await asyncio.gather(*(it.send(card(it, "k").charge, 5) for it in clients))
    (path,) = await on.paths(Card, "ann", "inbox")
    assert set(records.decode((await on.client.get(path)).data, dict)) == {"id", "asked", "sent_ms"}
    await on.worker(Card)
    await on.emptied(Card, "ann", "inbox")
    await on.client.send(card(on.client, "k").charge, 5)
    assert (await on.paths(Card, "ann", "inbox"), await card(on.client, None).get()) == ([], 5)


@staged
async def test_a_message_that_takes_the_key_of_a_running_call_wins(on):
    """The call's save is refused, with the command that it has awaited."""
    await on.worker(Card)
    call = asyncio.ensure_future(card(on.client, "k").charge_at("gate", "ben"))
    await on.noted("gate")
    await on.client.send(card(on.client, "k").charge_at, "gate", "ben")
    on.open("gate")
    with pytest.raises(quorate.UsageError, match="already used"):
        await call
    await on.emptied(Card, "ann", "inbox")
    assert [await card(on.client, None, it).get() for it in ("ann", "ben")] == [1, 1]


@pytest.mark.long
@staged
async def test_thousands_of_keys_are_all_kept_and_leave_the_record_small(on):
    """They share saves, and a worker's clock does not end them."""
    worker = await on.worker(Card)
    for _ in range(2):
        calls = [card(on.client, f"k{number}").charge(1) for number in range(3_000)]
        assert sorted(await asyncio.gather(*calls)) == list(range(1, 3_001))
        on.skip(worker, 2 * receipts.KEEP_MS)
    assert (len((await on.znode(Card, "ann")).data) < 100, len(on.notes["charge"])) == (True, 3_000)
    assert worker.core.counts["saves"] < 100


@staged
async def test_the_nodes_remove_a_key_after_its_time_without_a_worker(on, monkeypatch):
    """Then it is a new one."""
    monkeypatch.setattr(receipts, "KEEP_MS", 3_000)
    worker = await on.worker(Card)
    await card(on.client, "call").charge(1)
    await on.client.send(card(on.client, "message").charge, 1)
    await worker.close()
    await asyncio.sleep(2.5)
    assert len(await receipts_of(on)) == 2
    await asyncio.sleep(1)
    assert await receipts_of(on) == []
    await on.worker(Card)
    await on.emptied(Card, "ann", "inbox")
    assert await card(on.client, "call").charge(1) == 3


@staged
async def test_a_command_cannot_pass_a_key_on(on):
    """Its calls and messages are part of its own save."""
    on.note("client", client := await on.connect())
    await on.worker(Card, client=client)
    for by_message in (False, True):
        with pytest.raises(quorate.UsageError, match="give the key to the call of this command"):
            await card(on.client, None).nest(by_message)


@staged
async def test_a_worker_that_knows_no_keys_is_refused(on, monkeypatch):
    """The caller gives the upgrade step, and sends it no call."""
    monkeypatch.setattr(wire, "LEVEL", 0)
    old = await on.worker(Card)
    for key in ("k", None):
        with pytest.raises(quorate.Unsupported, match="upgrade them together"):
            await card(on.client, key).charge(1)
    await old.close()
    monkeypatch.undo()
    await on.worker(Card)
    assert await card(on.client, "k").charge(5) == 5


@staged
async def test_a_repeat_of_a_call_that_has_ended_workers_does_not_run(on):
    """It would end more of them, and an operator's retry would then be a second run."""
    await (await on.worker(Card)).close()
    asked = card(on.client, "k").charge.encode([5], {})
    letter = Letter(receipts.receipt_for("Card", "ann", "k").hex(), asked, 1)
    fingerprint = receipts.fingerprint_of(asked, None, is_message=False)
    mark = records.encode(Trial(letter, is_alone=True, fingerprint=fingerprint))
    await on.client.create((await on.place(Card, "ann")).path("trials"), mark)
    await on.worker(Card)
    await until(lambda: on.paths(Card, "ann", "failed"))
    with pytest.raises(quorate.OutcomeUnknown, match="set aside"):
        await card(on.client, "k").charge(5)
    assert not on.notes["charge"]


@staged
async def test_a_key_that_cannot_be_stored_fails_its_call_before_it_runs(on):
    """The partition goes on serving."""
    await on.worker(Card)
    partition = (await on.place(Card, "ann")).receipt("").removesuffix(f"/{RECEIPTS}/")
    read = quorate.AclEntry(quorate.Permission.READ, "world", "anyone")
    await on.client.set_acl(partition, [read])
    with pytest.raises(quorate.CallFailed, match="idempotency key cannot be saved"):
        await card(on.client, "k").charge(5)
    with pytest.raises(quorate.NoAuth):
        await on.client.send(card(on.client, "k").charge, 5)
    assert (await card(on.client, None).charge(1), len(on.notes["charge"])) == (1, 1)
