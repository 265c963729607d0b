"""Commands and queries of actors, in virtual time."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import quorate
from process.actors.stage import until
from process.behaviour.test_actor_calls import Account, Entry, TooPoor
from simulation.actors.stage import staged


@staged
async def test_values_keep_their_types(on):
    """As arguments, in the state and as results."""
    await on.worker(Account, client=on.client)
    entry = Entry(Decimal("1.10"), datetime(2030, 1, 1, tzinfo=UTC), frozenset("ab"))
    (found,) = await on.client.actor("ann", Account).book(entry)
    assert (found, str(found.amount)) == (entry, "1.10")


@staged
async def test_a_query_that_awaits_keeps_the_state_that_it_began_with(on):
    """And delays no command."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    query = asyncio.create_task(ann.get_at("query"))
    await on.noted("query")
    assert (await ann.deposit(1), await ann.get()) == (1, 1)
    on.open("query")
    assert await query == 0


@staged
async def test_commands_without_an_await_share_saves(on):
    """Each has its own result, and one that raises among them undoes only itself."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    calls = [ann.botch("refusal") if n == 150 else ann.deposit(1) for n in range(301)]
    results = await asyncio.gather(*calls, return_exceptions=True)
    assert isinstance(results.pop(150), TooPoor)
    assert sorted(results) == list(range(1, 301))
    assert (await on.znode(Account, "ann")).version < 30


@staged
async def test_no_reply_leaves_before_its_save(on):
    """While the node hangs, the command has run, and neither caller nor query knows its result."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    on.open("open")
    with on.server.pause():
        call = asyncio.create_task(ann.deposit_at("open", 1))
        await on.noted("open")
        query = asyncio.create_task(ann.get())
        await asyncio.sleep(1)
        assert (query.done(), call.done()) == (False, False)
    assert (await call, await query in (1, 2)) == (2, True)


@staged
async def test_a_call_that_changes_nothing_writes_nothing(on):
    """Neither a query nor such a command rewrites a record."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    assert (await ann.get(), await ann.deposit(0)) == (1, 1)
    assert (await on.znode(Account, "ann")).version == 0


@staged
async def test_a_command_that_fails_leaves_no_field_message_or_reminder(on, caplog):
    """The caller learns why; only what is not a ``Refused`` is logged."""
    await on.worker(Account, call_timeout_ms=100)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    for how, error, text in [
        ("refusal", TooPoor, "2"),
        ("bug", ZeroDivisionError, "zero"),
        ("exit", quorate.CallFailed, "SystemExit"),
        ("unknown", quorate.CallFailed, "of another write"),
        ("type", quorate.CallFailed, "balance"),
        ("attribute", quorate.CallFailed, "balanse"),
        ("state", quorate.CallFailed, "524,288"),
        ("result", quorate.CallFailed, "65,5"),
        ("slow", quorate.CallFailed, "more than 100 ms"),
    ]:
        with pytest.raises(error, match=text):
            await ann.botch(how)
        assert (how, await ann.deposit(0)) == (how, 1)
    assert (await on.znode(Account, "ann")).version == 0
    assert await on.paths(Account, "ann", "inbox") == []
    logged = [each.exc_info[0] for each in caplog.records if each.name == "quorate.actors"]
    assert logged == [ZeroDivisionError, SystemExit, quorate.OutcomeUnknown]


@staged
async def test_a_wrong_call_is_refused_before_it_is_sent(on):
    """No worker runs, and each error says what to do."""
    ann = on.client.actor("ann", Account)
    for wrong, text in [
        (lambda: ann.deposit("5"), r"Account\.deposit\(amount\)"),
        (lambda: ann.deposit(), "amount"),  # noqa: PLW0108
        (lambda: ann.botch("x" * 600_000), "store the data elsewhere"),
        (lambda: on.client.actor(Account, "ann"), "pass the key first"),
        (lambda: on.client.actor("x" * 257, Account), "256 bytes"),
        (lambda: quorate.actor("ann", Account), r"client\.actor"),
        (quorate.this_call, "in a method of an actor"),
    ]:
        with pytest.raises(quorate.UsageError, match=text):
            wrong()
    with pytest.raises(AttributeError, match="read them with a query"):
        _ = ann.balance


@staged
async def test_a_method_that_the_worker_lacks_fails(on):
    """A caller with a newer class gets ``CallFailed``, which names the method."""

    @dataclass
    class AccountV2:
        @quorate.command
        async def close(self) -> None: ...

    await on.worker(Account)
    with pytest.raises(quorate.CallFailed, match="has no command 'close'"):
        await on.client.actor("ann", AccountV2).close()


@staged
async def test_a_call_waits_for_a_worker_until_its_timeout(on):
    """One that has given up never runs, and one that still waits is answered."""
    patient = asyncio.create_task(on.client.actor("ann", Account).deposit(1))
    with pytest.raises(quorate.TimedOutBefore, match="quorate worker"):
        await on.client.actor("ann", Account, timeout_ms=50).deposit(100)
    await on.worker(Account)
    assert (await patient, await on.client.actor("ann", Account).get()) == (1, 1)


@staged
async def test_a_command_that_has_begun_outlives_its_callers_patience(on):
    """After a timeout or a cancellation it is still saved; one that only waited is dropped."""
    await on.worker(Account)
    ann, bob = on.client.actor("ann", Account), on.client.actor("bob", Account)
    hasty = on.client.actor("ann", Account, timeout_ms=300)
    await ann.get()
    for amount in (1, 100):
        with pytest.raises(quorate.TimedOutMeanwhile):
            await hasty.deposit_at("ann", amount)
    cancelled = asyncio.create_task(bob.deposit_at("bob", 2))
    await on.noted("bob")
    cancelled.cancel()
    await asyncio.sleep(0.05)  # the worker counts a timeout from the call's arrival
    on.open("ann", "bob")
    assert (await ann.deposit(0), await bob.deposit(0)) == (1, 2)


@staged
async def test_a_record_does_not_grow_with_its_calls(on):
    """The answers that a caller has confirmed are dropped."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    for _ in range(50):
        await ann.deposit(1)
    assert len((await on.record(Account, "ann")).answers) == 1


@staged
async def test_a_record_that_cannot_be_loaded_is_left_alone(on):
    """Calls fail, and work again once somebody has repaired it."""
    await on.worker(Account)
    ann, path = on.client.actor("ann", Account), (await on.place(Account, "ann")).path("state")
    await until(lambda: on.client.exists(path.rpartition("/")[0]))
    await on.client.create(path, b"junk")
    for call in (ann.get(), ann.deposit(1)):
        with pytest.raises(quorate.CallFailed, match="cannot be loaded"):
            await call
    await on.client.delete(path, version=0)
    assert await ann.deposit(1) == 1
