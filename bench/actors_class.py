"""The class that the workers of ``python bench actors`` run."""

import asyncio
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime

import quorate

RUNS: Counter[str] = Counter()
"""Outside the state, so that it also counts the runs that were undone."""


@dataclass
class Tally:
    count: int = 0
    padding: bytes = b""

    @quorate.query
    async def get(self) -> int:
        return self.count

    @quorate.query
    async def runs(self, name: str = "") -> int:
        """How often this worker has begun a command; by default this actor's ``transfer``."""
        return RUNS[name or quorate.this_call().key]

    @quorate.command
    async def add(self) -> None:
        self.count += 1

    @quorate.command
    async def add_after_await(self) -> None:
        await asyncio.sleep(0)
        self.count += 1

    @quorate.command
    async def pad(self, padding: bytes) -> None:
        self.padding = padding

    @quorate.command
    async def transfer(self, to: str) -> None:
        RUNS[quorate.this_call().key] += 1
        self.count -= 1
        await quorate.actor(to, Tally).add()

    @quorate.command
    async def post(self, to: str) -> None:
        self.count += 1
        quorate.send(quorate.actor(to, Tally).add)

    @quorate.command
    async def wake_at(self, date: float) -> None:
        quorate.remind(self.wake, at=datetime.fromtimestamp(date, UTC))

    @quorate.command
    async def wake(self) -> None:
        RUNS["wake"] += 1
        self.count += 1
