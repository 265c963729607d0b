"""Commands and queries of actors, from both clients, on a real node."""

import asyncio
import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import quorate
from process.actors.stage import stage, staged, until
from quorate.testing import QuorateServer

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def server():
    with QuorateServer() as server:
        yield server


class TooPoor(quorate.Refused): ...


@dataclass(frozen=True)
class Entry:
    amount: Decimal
    at: datetime
    tags: frozenset[str] = frozenset()


@dataclass
class Account:
    balance: int = 0
    entries: list[Entry] = field(default_factory=list)
    blob: bytes = b""

    @quorate.command
    async def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance

    @quorate.command
    async def deposit_at(self, gate: str, amount: int) -> int:
        before, self.balance = self.balance, -1
        await stage().gate(gate)
        self.balance = before + amount
        return self.balance

    @quorate.command
    async def book(self, entry: Entry) -> list[Entry]:
        self.entries.append(entry)
        return self.entries

    @quorate.command
    async def botch(self, how: str) -> bytes:
        self.balance += 1
        quorate.send(self.deposit, 100)
        quorate.remind(self.clear, after_ms=0)
        match how:
            case "refusal":
                raise TooPoor(self.balance)
            case "bug":
                self.balance //= 0
            case "exit":
                sys.exit(3)
            case "unknown":
                raise quorate.OutcomeUnknown("of another write")
            case "type":
                self.balance = "7"
            case "attribute":
                self.balanse = 7
            case "state":
                self.blob = bytes(600_000)
            case "result":
                return bytes(70_000)
            case "slow":
                await stage().gate("never")
        return b""

    @quorate.command
    async def clear(self) -> None:
        self.balance = 0

    @quorate.query
    async def get(self) -> int:
        return self.balance

    @quorate.query
    async def get_at(self, gate: str) -> int:
        await stage().gate(gate)
        return self.balance

    @quorate.query
    async def cheat(self, how: str) -> None:
        match how:
            case "field":
                self.balance += 1
            case "command":
                await quorate.actor("bob", Account).deposit(1)
            case "message":
                quorate.send(self.deposit, 1)

    @quorate.query
    async def key(self) -> str:
        return quorate.this_call().key


@pytest.mark.short
@staged
async def test_gr_1_a_key_that_nobody_has_created_answers_and_keeps_its_state(on):
    """The caller names no worker; a later worker loads what the first has saved."""
    first = await on.worker(Account)
    ann = on.client.actor("ann", Account)
    assert (await ann.get(), await ann.deposit(5), await ann.deposit(amount=2)) == (0, 5, 7)
    await first.close()
    await on.worker(Account)
    assert (await ann.get(), await on.client.actor("bob", Account).get()) == (7, 0)


@staged
async def test_the_blocking_client_calls_and_sends(on):
    """Typed and by name, with the exceptions of commands."""
    await on.worker(Account)

    def program():
        with quorate.connect_sync(on.hosts) as client:
            ann = client.actor("ann", Account)
            assert (ann.call(Account.deposit, 1), ann.deposit(2), ann.get()) == (1, 3, 3)
            with pytest.raises(TooPoor):
                ann.call(Account.botch, "refusal")
            ann.send(Account.deposit, 10)
            client.send(ann.deposit, 20)

    await asyncio.to_thread(program)
    await on.emptied(Account, "ann", "inbox")
    assert await on.client.actor("ann", Account).get() == 33


@staged
async def test_values_keep_their_types(on):
    """As arguments, in the state and as results."""
    await on.worker(Account, client=on.client)
    entry = Entry(Decimal("1.10"), datetime(2030, 1, 1, tzinfo=UTC), frozenset("ab"))
    (found,) = await on.client.actor("ann", Account).book(entry)
    assert (found, str(found.amount)) == (entry, "1.10")


@staged
async def test_any_text_is_a_key_of_its_own(on):
    """Also those that are no names of znodes, and those that look like each other's encoding."""
    await on.worker(Account)
    keys = ["", ".", "..", "a/b", "a%2Fb", "a-0000000001", "\0", "ü" * 128, "😀"]
    for key in keys:
        handle = on.client.actor(key, Account)
        assert (await handle.deposit(1), await handle.key()) == (1, key)


@staged
async def test_gr_2_commands_of_one_actor_do_not_interleave(on):
    """A command that awaits keeps the next one out; queries and other actors go on."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    first = asyncio.create_task(ann.deposit_at("first", 10))
    await on.noted("first")
    second = asyncio.create_task(ann.deposit_at("second", 100))
    assert await on.client.actor("bob", Account).deposit(5) == 5
    assert (await ann.get(), on.notes["second"]) == (1, [])
    on.open("first", "second")
    assert (await first, await second) == (11, 111)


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
        assert (await ann.get(), await ann.get(), call.done()) == (1, 1, False)
    assert await call == 2


@staged
async def test_a_call_that_changes_nothing_writes_nothing(on):
    """Neither a query nor such a command creates a record, or rewrites one."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    assert (await ann.get(), await ann.deposit(0), await on.znode(Account, "ann")) == (0, 0, None)
    await ann.deposit(1)
    await ann.deposit(0)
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
async def test_a_query_can_change_nothing(on):
    """Not a field, not another actor, and not by a message."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    with pytest.raises(quorate.CallFailed, match="changed the field balance"):
        await ann.cheat("field")
    for how in ("command", "message"):
        with pytest.raises(quorate.UsageError):
            await ann.cheat(how)
    assert (await ann.get(), await on.client.actor("bob", Account).get()) == (0, 0)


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
async def test_a_command_that_was_saved_is_answered_and_not_run_again(on):
    """Its connection breaks before the reply, so the caller sends it again."""
    worker = await on.worker(Account)
    call = asyncio.create_task(on.client.actor("ann", Account).deposit_at("gate", 1))
    await on.noted("gate")
    for peer in list(worker.core._peers):
        peer.close("the network has failed")
    on.open("gate")
    assert (await call, len(on.notes["gate"]), worker.core.counts["repeats"]) == (1, 1, 1)


@staged
async def test_a_record_does_not_grow_with_its_calls(on):
    """The answers that a caller has confirmed are dropped."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    for _ in range(50):
        await ann.deposit(1)
    assert len((await on.record(Account, "ann")).answers) == 1


@staged
async def test_gr_7_a_save_over_a_changed_record_is_refused(on):
    """After a ``set`` or a ``delete`` from outside, the command runs again on what is there."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    path, old = (await on.place(Account, "ann")).path("state"), await on.znode(Account, "ann")
    await ann.deposit(100)
    await on.client.set(path, old.data)
    on.open("open")
    assert await ann.deposit_at("open", 1) == 2
    first, second = on.notes["open"]
    assert first.id == second.id
    await on.client.delete(path)
    assert await ann.deposit(5) == 5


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
