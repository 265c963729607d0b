"""The classes of a user whose killed nodes ``stored_killed.py`` stores.

A copy of this file lies in each archive, and tests of the archive use that copy.
"""

import re
from dataclasses import dataclass, field
from datetime import timedelta

import quorate


@dataclass
class Checked:
    """With behaviour 1, ``__post_init__`` refuses a command that overdraws it."""

    balance: int = 0

    def __post_init__(self):
        if self.balance < 0:
            raise ValueError("overdrawn")

    @quorate.command
    def add(self, amount: int) -> int:
        self.balance += amount
        return self.balance

    @quorate.query
    def get(self) -> int:
        return self.balance


@dataclass
class Plain:
    """Its entries depend on the time and the seed of each call."""

    entries: list[tuple[int, float, int]] = field(default_factory=list)

    @quorate.command
    def add(self, amount: int) -> int:
        self.entries.append((amount, quorate.now(), quorate.random().randrange(999)))
        return self.get()

    @quorate.command
    def hang(self) -> None:
        """It backtracks inside a library, where no steps are counted."""
        re.fullmatch("(a+)+b", "a" * 100)

    @quorate.query
    def get(self) -> int:
        return sum(amount for amount, _, _ in self.entries)


@quorate.behaviour(1)
@dataclass
class Declared:
    """Its file, which the nodes keep in ``code/``, names the decorator."""

    total: int = 0

    @quorate.command
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


@dataclass
class Tenant:
    """An actor."""

    paid: int = 0

    @quorate.command
    async def pay(self, amount: int) -> int:
        self.paid += amount
        return self.paid

    @quorate.command
    async def subscribe(self, name: str, amount: int) -> None:
        quorate.remind(self.pay, amount, name=name, after_ms=timedelta(days=36_500))
