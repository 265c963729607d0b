"""The classes of the application that ``stored_application.py`` and ``upgrade_load.py`` run.

A copy of this file lies in each archive, and tests of the archive use that copy. The recorded
answers of ``group_answers.py`` name its fields and methods, so remove none.
"""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal

import quorate
from quorate import merging

is_mail_down = False


class TooPoor(quorate.Refused): ...


@dataclass
class Till:
    """A replicated object."""

    receipts: list[tuple[int, float, int]] = field(default_factory=list)

    @quorate.command
    def ring(self, cents: int) -> int:
        self.receipts.append((cents, quorate.now(), quorate.random().randrange(999)))
        return self.total()

    @quorate.query
    def total(self) -> int:
        return sum(cents for cents, _, _ in self.receipts)


@dataclass
class Card:
    since: date
    fee: Decimal
    rooms: set[str]


@dataclass
class Patron:
    """An actor."""

    balance: int = 0
    card: Card | None = None
    notes: list[str] = field(default_factory=list)

    @quorate.command
    async def enrol(self, card: Card) -> None:
        self.card = card
        quorate.remind(self.greet, at=datetime(2020, 1, 1, tzinfo=UTC))
        quorate.remind(self.expire, at=datetime(2200, 1, 1, tzinfo=UTC))
        quorate.remind(self.review, cron="0 9 1 1 *", zone="Europe/Berlin")

    @quorate.command
    async def add(self, amount: int) -> int:
        if self.balance + amount < 0:
            raise TooPoor(self.balance)
        self.balance += amount
        return self.balance

    @quorate.command
    async def give(self, to: str, amount: int) -> None:
        await quorate.actor(to, Patron).add(amount)
        await self.add(-amount)

    @quorate.command
    async def mail(self, text: str) -> None:
        if is_mail_down:
            raise OSError("the mail is down")
        self.notes.append(text)

    @quorate.command
    async def greet(self) -> None:
        await self.mail(f"greeted for {quorate.this_call().due.year}")

    @quorate.command
    async def expire(self) -> None:
        self.card = None

    @quorate.command
    async def review(self) -> None:
        """Changes nothing, since the date decides whether it runs."""

    @quorate.query
    async def get(self) -> tuple[int, Card | None, list[str]]:
        return self.balance, self.card, self.notes


@dataclass
class Visits:
    """A merging value with every lattice."""

    count: merging.Count = field(default_factory=merging.Count)
    is_used: merging.Flag = field(default_factory=merging.Flag)
    longest: merging.Max[int] = field(default_factory=merging.Max)
    shortest: merging.Min[int] = field(default_factory=merging.Min)
    guests: merging.Set[str] = field(default_factory=merging.Set)
    times: merging.Bag[str] = field(default_factory=merging.Bag)
    minutes: merging.Map[str, merging.Count] = field(default_factory=merging.Map)
    last: merging.Versioned[str] = field(default_factory=merging.Versioned)

    def visit(self, guest: str, minutes: int) -> None:
        self.count.add()
        self.is_used.set()
        self.longest.offer(minutes)
        self.shortest.offer(minutes)
        self.guests.add(guest)
        self.times.add(guest)
        self.minutes[guest].add(minutes)
        self.last.write(guest)

    def shown(self) -> list:
        numbers = (self.count, self.is_used, self.longest, self.shortest)
        others = (self.guests, self.times, self.minutes)
        return [*(each.so_far() for each in (*numbers, *others)), *self.last.siblings()]
