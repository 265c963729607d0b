"""The actor of the ``actors`` workload, in two texts that run side by side.

Every change is an *entry*, a number that no other change has, and an account lists its entries. So
its record shows what has happened, how often, and in which order.
"""

import asyncio
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, Protocol

from quorate.actors.context import actor, forget, remind, send, this_call
from quorate.objects import Refused, command, query

PERIOD_MS: Final = 40
"""Between the occurrences of a reminder."""


class Outside(Protocol):
    """What the methods use of their process."""

    def end_process(self) -> None:
        """Nothing that it does from now on has an effect."""

    def on_reminded(self, due_ms: int) -> None:
        """A reminder runs that was promised for this date."""

    def on_delayed(self, entry: int, due_ms: int) -> None:
        """The message that makes an entry is about to be sent, for this date."""

    def on_deposit(self, entry: int, call_id: str) -> None:
        """A deposit runs."""


OUTSIDE: Final[ContextVar[Outside]] = ContextVar("the process of a simulated worker")


class Declined(Refused):
    """A command has changed its mind."""


class Hiccup(Exception):
    """Something that a command needs is down for a while."""


@dataclass
class AccountV1:
    """The old text. ``fence`` is that of the hold which has made the latest entry."""

    balance: int = 0
    entries: list[int] = field(default_factory=list)
    fence: int = 0
    promised: int = 0
    due_ms: int = 0
    times: int = 0
    seen: dict[int, list[int]] = field(default_factory=dict)

    def _book(self, entry: int, amount: int) -> None:
        self.balance += amount
        self.entries.append(entry)
        self.fence = this_call().fence

    @query
    async def get(self) -> tuple[list[int], int]:
        """The entries, and the fence of the hold that answers."""
        return self.entries, this_call().fence

    @command
    async def deposit(
        self, entry: int, fails: bool = False, down_until_ms: int = 0, poor_until_ms: int = 0
    ) -> int:
        """Add one, and count the entries. It never suspends, so it shares its save with others."""
        self._book(entry, 1)
        OUTSIDE.get().on_deposit(entry, this_call().id)
        if (now_ms := asyncio.get_running_loop().time() * 1_000) < down_until_ms:
            raise Hiccup
        if fails or now_ms < poor_until_ms:
            raise Declined("after a change")
        return len(self.entries)

    @command
    async def poison(self, entry: int) -> None:
        """End every worker that runs it."""
        self._book(entry, 1)
        OUTSIDE.get().end_process()

    @command
    async def transfer(
        self, entry: int, amount: int, to: list[str], think_ms: int, is_nested: bool, fails: bool
    ) -> None:
        """Pay one to each account. If nested, each calls the next, and the last caller fails."""
        self._book(entry, amount)
        await asyncio.sleep(think_ms / 2_000)
        if is_nested and len(to) > 1:
            with suppress(Declined):  # the transaction must fail all the same
                await actor(to[0], AccountV1).transfer(entry + 1, 1, to[1:], think_ms, True, fails)
            return
        for leg, key in enumerate(to, 1):
            await actor(key, AccountV1).deposit(entry + leg)
            await asyncio.sleep(think_ms / 1_000)
        if fails:
            raise Declined("after its calls")

    @command
    async def audit(self, entry: int, of: list[str], think_ms: int) -> None:
        """Note how many entries each of these accounts has."""
        self._book(entry, 0)
        self.seen[entry] = []
        for key in of:
            entries, _ = await actor(key, AccountV1).get()
            self.seen[entry].append(len(entries))
            await asyncio.sleep(think_ms / 1_000)

    @command
    async def post(
        self, entry: int, to: list[str], fails: bool, down_until_ms: int, delay_ms: int = 0
    ) -> None:
        """Pay one to each account by a message. The others must wait behind the first."""
        self._book(entry, -len(to))
        for leg, key in enumerate(to, 1):
            if delay_ms:
                OUTSIDE.get().on_delayed(entry + leg, _ms(this_call().date) + delay_ms)
            receiver = actor(key, AccountV1, delay_ms=delay_ms)
            send(receiver.deposit, entry + leg, False, down_until_ms * (leg == 1))
        if fails:
            raise Declined("after its messages")

    @command
    async def promise(self, entry: int, after_ms: int, times: int) -> None:
        """Make the following entries later, one in each occurrence of a reminder."""
        self._book(entry, 0)
        self.promised, self.due_ms, self.times = entry, _ms(this_call().date) + after_ms, times
        remind(
            self.keep, after_ms=after_ms, every_ms=PERIOD_MS if times > 1 else None, missed="all"
        )

    @command
    async def keep(self) -> None:
        """The reminder."""
        due = this_call().due
        assert due is not None
        earlier = max(_ms(due) - self.due_ms, 0) // PERIOD_MS
        OUTSIDE.get().on_reminded(self.due_ms + earlier * PERIOD_MS)
        self._book(self.promised + 1 + earlier, 0)
        if 1 < self.times <= earlier + 1:
            forget(self.keep)

    @command
    async def plan(self, entry: int, after_ms: int, times: int) -> None:
        """Make each of the following entries later, by a reminder of its own."""
        self._book(entry, 0)
        date_ms = _ms(this_call().date)
        for leg in range(1, times + 1):
            due_ms = date_ms + (span_ms := after_ms + leg % 2 * PERIOD_MS)
            remind(self.fulfil, entry + leg, due_ms, name=f"leg/{entry + leg}", after_ms=span_ms)
        remind(self.urge, entry + 1, name=f"urge/{entry + 1}", after_ms=after_ms + 2 * PERIOD_MS)

    @command
    async def fulfil(self, entry: int, due_ms: int) -> None:
        """One of those reminders."""
        OUTSIDE.get().on_reminded(due_ms)
        self._book(entry, 0)
        forget(f"urge/{entry}")

    @command
    async def urge(self, entry: int) -> None:
        """The save of the entry has removed this reminder; if not, the entry is made twice."""
        if entry in self.entries:
            self._book(entry, 0)


@dataclass
class Account(AccountV1):
    """The new text. Its field only grows, and the old text must keep it."""

    stamp: int = 0

    def _book(self, entry: int, amount: int) -> None:
        super()._book(entry, amount)
        self.stamp = len(self.entries)


def _ms(date: datetime) -> int:
    return round(date.timestamp() * 1_000)
