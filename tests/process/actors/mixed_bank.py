"""A bank for workers and callers of two releases; ``released/test_mixed_workers.py`` runs it.

A caller keeps working, and fails at any error or wrong answer. For each line of input it waits
until the activities named there are acknowledged twice more. At the end it prints its bookings.
"""

import asyncio
import json
import sys
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum, Flag, auto
from itertools import count
from random import Random
from typing import NamedTuple

from pydantic import BaseModel

import quorate

RELEASE = "old" if "/build/releases/" in quorate.__file__ else "new"
KEYS = [f"account{number}" for number in range(24)]
ACTIVITIES = ("call", "send", "transfer")
PATIENCE_MS = 60_000

if RELEASE == "new" and "pytest" not in sys.modules:  # old workers must ignore spans' contexts
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider

    trace.set_tracer_provider(TracerProvider())


class Kind(Enum):
    CREDIT = auto()
    DEBIT = auto()


class Mark(Flag):
    URGENT = auto()
    FOREIGN = auto()


class Money(NamedTuple):
    cents: int
    marks: Mark


class Note(BaseModel):
    text: str
    kind: Kind = Kind.CREDIT


@dataclass
class Entry:
    id: str
    kind: Kind
    money: Money
    note: Note


class Denied(quorate.Refused): ...


def entry_of(name, cents):
    """Whoever knows a booking can make its entry."""
    kind = Kind.DEBIT if cents < 0 else Kind.CREDIT
    return Entry(name, kind, Money(abs(cents), Mark(cents % 4)), Note(text=name, kind=kind))


def assert_same(found, expected):
    """Equality alone would take a tuple for ``Money``."""
    assert (found, repr(found)) == (expected, repr(expected)), (found, expected)


@dataclass
class Account:
    """``routes`` says what has gone from which release to which, such as "message old new"."""

    balance: int = 0
    entries: list[Entry] = field(default_factory=list)
    promised: list[Entry] = field(default_factory=list)
    routes: set[str] = field(default_factory=set)

    @quorate.command
    async def book(self, entry: Entry, route: str) -> Entry:
        self.balance += entry.money.cents * {Kind.CREDIT: 1, Kind.DEBIT: -1}[entry.kind]
        self.entries.append(entry)
        self.routes.add(f"{route} {RELEASE}")
        return entry

    @quorate.command
    async def deliver(self, entry: Entry, route: str) -> None:
        """The old worker fails every message to a command with a result like that of ``book``."""
        await self.book(entry, route)

    @quorate.command
    async def promise(self, name: str, kind: Kind, money: Money, note: Note, route: str) -> None:
        self.promised.append(Entry(name, kind, money, note))
        self.routes.add(f"{route} {RELEASE}")
        quorate.remind(getattr(self, f"keep_{RELEASE}"), every_ms=1_500)

    @quorate.command
    async def keep_old(self) -> None:
        self._keep("old")

    @quorate.command
    async def keep_new(self) -> None:
        self._keep("new")

    def _keep(self, setter):
        self.routes.add(f"reminder {setter} {RELEASE}")
        while self.promised:
            quorate.send(self.deliver, self.promised.pop(), f"message {RELEASE}")

    @quorate.command
    async def transfer(self, to: str, name: str, cents: int, asks_first: bool) -> Money:
        other, credit = quorate.actor(to, Account, timeout_ms=PATIENCE_MS), entry_of(name, cents)
        await self.book(entry_of(name, -cents), f"command {RELEASE}")
        await asyncio.sleep(0.03)  # for the opposite transfer to take the other account
        if asks_first:
            release, *echo = await other.echo(credit.kind, credit.money)
            assert_same(echo, [credit.kind, credit.money])
            self.routes.add(f"query {RELEASE} {release}")
        assert_same(await other.book(credit, f"command {RELEASE}"), credit)
        if cents % 5 == 0:
            await other.deny(credit)
        return credit.money

    @quorate.command
    async def deny(self, entry: Entry) -> None:
        self.balance += 1
        raise Denied(entry, entry.kind, entry.money, entry.note)

    @quorate.query
    async def echo(self, kind: Kind, money: Money) -> tuple[str, Kind, Money]:
        return RELEASE, kind, money

    @quorate.query
    async def statement(self) -> tuple[int, list[Entry], set[str]]:
        return self.balance, self.entries, self.routes


class Caller:
    """``booked`` has the account, name and amount of all that was acknowledged."""

    def __init__(self, client):
        self.client, self.rng, self.numbers = client, Random(RELEASE), count(1)
        self.accounts = {key: client.actor(key, Account, timeout_ms=PATIENCE_MS) for key in KEYS}
        self.booked, self.counts, self.goals, self.is_stopped = [], Counter(), Counter(), False

    def _entry(self, sign=0):
        number = next(self.numbers)
        return f"{RELEASE}{number}", number * (sign or self.rng.choice((1, -1)))

    async def call(self, key, _):
        entry = entry_of(*(booking := self._entry()))
        assert_same(await self.accounts[key].book(entry, f"call {RELEASE}"), entry)
        assert entry in (await self.accounts[key].statement())[1]
        self.booked.append((key, *booking))

    async def send(self, key, _):
        parts = vars(entry_of(*(booking := self._entry()))).values()
        await self.client.send(self.accounts[key].promise, *parts, f"message {RELEASE}")
        self.booked.append((key, *booking))

    async def transfer(self, key, other):
        await asyncio.gather(self._transfer(key, other), self._transfer(other, key))

    async def _transfer(self, key, to):
        name, cents = self._entry(1)
        it = entry_of(name, cents)
        try:
            answer = await self.accounts[key].transfer(to, name, cents, self.rng.random() < 0.5)
        except Denied as error:
            answer = error.args
        else:
            self.booked += [(key, name, -cents), (to, name, cents)]
        assert_same(answer, it.money if cents % 5 else (it, it.kind, it.money, it.note))

    async def repeat(self, name):
        while not self.is_stopped:
            # Unpaced, messages would swamp the workers of a busy machine.
            if self.counts[name] < max(self.counts["transfer"] + 2, self.goals[name]):
                await getattr(self, name)(*self.rng.sample(KEYS, 2))
                self.counts[name] += 1
            await asyncio.sleep(0.1)


async def work(servers):
    async with quorate.connect(servers, session_timeout_ms=PATIENCE_MS) as client:
        caller, lines, loop = Caller(client), asyncio.StreamReader(), asyncio.get_running_loop()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        async with asyncio.TaskGroup() as tasks:
            for name in ACTIVITIES:
                tasks.create_task(caller.repeat(name))
            while line := await lines.readline():
                caller.goals = Counter({it: caller.counts[it] + 2 for it in line.decode().split()})
                while not caller.counts >= caller.goals:
                    await asyncio.sleep(0.02)
                print(RELEASE, flush=True)
            caller.is_stopped = True
    print(json.dumps(caller.booked))
