"""Commands and queries of actors."""

import asyncio
import sys
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal

import pytest

import quorate
from process.actors.stage import stage, staged_behaviour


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


@staged_behaviour(short="secured-blocking")
async def test_gr_1_a_key_that_nobody_has_created_answers_and_keeps_its_state(on):
    """The caller names no worker; a later worker loads what the first has saved."""
    first = await on.worker(Account)
    ann = on.client.actor("ann", Account)
    assert (await ann.get(), await ann.deposit(5), await ann.deposit(amount=2)) == (0, 5, 7)
    await on.move()
    await first.close()
    await on.worker(Account)
    assert (await ann.get(), await on.client.actor("bob", Account).get()) == (7, 0)


@staged_behaviour()
async def test_any_text_is_a_key_of_its_own(on):
    """Also those that are no names of znodes, and those that look like each other's encoding."""
    await on.worker(Account)
    keys = ["", ".", "..", "a/b", "a%2Fb", "a-0000000001", "\0", "ü" * 128, "😀"]
    for key in keys:
        handle = on.client.actor(key, Account)
        if key == "a%2Fb":
            await on.move()
        assert (await handle.deposit(1), await handle.key()) == (1, key)


@staged_behaviour()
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
    await on.move()
    on.open("first", "second")
    assert (await first, await second) == (11, 111)


@staged_behaviour()
async def test_a_query_can_change_nothing(on):
    """Not a field, not another actor, and not by a message."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    with pytest.raises(quorate.CallFailed, match="changed the field balance"):
        await ann.cheat("field")
    await on.move()
    for how in ("command", "message"):
        with pytest.raises(quorate.UsageError):
            await ann.cheat(how)
    assert (await ann.get(), await on.client.actor("bob", Account).get()) == (0, 0)


@staged_behaviour()
async def test_gr_7_a_save_over_a_changed_record_is_refused(on):
    """After a ``set`` or a ``delete`` from outside, the command runs again on what is there."""
    await on.worker(Account)
    ann = on.client.actor("ann", Account)
    await ann.deposit(1)
    path, old = (await on.place(Account, "ann")).path("state"), await on.znode(Account, "ann")
    await ann.deposit(100)
    await on.move()
    await on.client.set(path, old.data)
    on.open("open")
    assert await ann.deposit_at("open", 1) == 2
    first, second = on.notes["open"]
    assert first.id == second.id
    await on.client.delete(path)
    assert await ann.deposit(5) == 5


@staged_behaviour()
async def test_a_command_that_was_saved_is_answered_and_not_run_again(on):
    """Its connection breaks before the reply, so the caller sends it again."""
    worker = await on.worker(Account)
    call = asyncio.create_task(on.client.actor("ann", Account).deposit_at("gate", 1))
    await on.noted("gate")
    await on.move()
    for peer in list(worker.core._peers):
        peer.close("the network has failed")
    on.open("gate")
    assert (await call, len(on.notes["gate"]), worker.core.counts["repeats"]) == (1, 1, 1)
