"""The actor of actor_faults.py. It notes every effect in a journal, which an auditor empties."""

import asyncio
import os
import random
import signal
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import quorate

AMOUNT_MAX = 100
TICK_MS = 1_000
STATEMENT_MAX = 500
POISON = "POISON_FILE"
"""This variable names a file. While it exists, a deposit of nothing kills its worker."""


class TooMuch(quorate.Refused):
    """Raised only after the command has done its work, which must be undone."""


class Place(NamedTuple):
    """An account, and a length of its whole journal."""

    key: str
    length: int


class Entry(NamedTuple):
    """One effect of a call. ``proof`` is a place in another journal that was saved no later."""

    call: str
    role: str
    amount: int
    proof: Place | None = None


class Statement(NamedTuple):
    """``entries`` are those from the position ``first`` on, or some of them."""

    length: int
    balance: int
    first: int
    entries: list[Entry]


def _ms(date) -> int:
    return round(1000 * date.timestamp())


@dataclass
class Account:
    balance: int = 0
    audited: int = 0
    journal: list[Entry] = field(default_factory=list)
    promised: list[tuple[int, str, int]] = field(default_factory=list)

    def _place(self, ahead: int = 0) -> Place:
        return Place(quorate.this_call().key, self.audited + len(self.journal) + ahead)

    def _book(self, call: str, role: str, amount: int, proof: Place | None = None) -> Place:
        self.balance += amount
        self.journal.append(Entry(call, role, amount, proof))
        if abs(amount) > AMOUNT_MAX:
            raise TooMuch
        if amount == 1:
            quorate.deactivate()
        return self._place()

    @quorate.command
    async def deposit(self, call: str, amount: int, role: str, proof: Place | None) -> Place:
        if not amount and Path(os.environ[POISON]).exists():
            os.kill(os.getpid(), signal.SIGKILL)
        return self._book(call, role, amount, proof)

    @quorate.command
    async def transfer(self, call: str, amount: int, to: str) -> Place:
        """Either account may be the one that refuses."""
        given = amount if amount % 2 else min(amount, AMOUNT_MAX)
        proof = await quorate.actor(to, Account).deposit(call, given, "credit", self._place(1))
        await asyncio.sleep(random.uniform(0, 0.02))  # so that faults meet joined accounts
        return self._book(call, "transfer", -amount, proof)

    @quorate.command
    async def pay(self, call: str, amount: int, to: str) -> Place:
        given = min(amount, AMOUNT_MAX)
        quorate.send(quorate.actor(to, Account).deposit, call, given, "receipt", self._place(1))
        return self._book(call, "pay", -amount)

    @quorate.command
    async def promise(self, call: str, amount: int) -> Place:
        self.promised.append((_ms(quorate.this_call().date) + 10 * amount, call, amount))
        if len(self.promised) == 1:
            quorate.remind(self.keep, after_ms=10 * amount)
        if amount > AMOUNT_MAX:
            raise TooMuch
        return self._book(call, "promise", 0)

    @quorate.command
    async def keep(self) -> None:
        """A run too many finds no promise, or one that is not due."""
        now_ms = _ms(quorate.this_call().date)
        if not self.promised or now_ms < self.promised[0][0]:
            self._book("", "a reminder that was not due", 0)
            return
        _, call, amount = self.promised.pop(0)
        self._book(call, "kept", amount)
        if self.promised:
            quorate.remind(self.keep, after_ms=max(self.promised[0][0] - now_ms, 0))

    @quorate.command
    async def open(self) -> None:
        quorate.remind(self.tick, every_ms=TICK_MS, missed="all")

    @quorate.command
    async def tick(self) -> None:
        self._book(str(_ms(quorate.this_call().due)), "tick", 0)

    @quorate.command
    async def trim(self, length: int) -> None:
        del self.journal[: max(length - self.audited, 0)]
        self.audited = max(length, self.audited)

    @quorate.query
    async def statement(self, first: int = -1) -> Statement:
        """By default with only the last entry."""
        length = self._place().length
        first = max(length - 1 if first < 0 else first, self.audited)
        entries = self.journal[first - self.audited :][:STATEMENT_MAX]
        return Statement(length, self.balance, first, entries)
