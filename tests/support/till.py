"""An actor for the tests of ``quorate worker``, ``quorate actors`` and the live page."""

import asyncio
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import quorate


class Empty(quorate.Refused):
    """The till has too little."""


@dataclass
class Till:
    cash: int = 0
    tags: set[str] = field(default_factory=set)

    @quorate.command
    async def add(self, amount: int) -> int:
        self.cash += amount
        return self.cash

    @quorate.command
    async def take(self, amount: int) -> None:
        if amount > self.cash:
            raise Empty(amount)
        self.cash -= amount

    @quorate.command
    async def jam(self, why: str, detail: Any = None) -> None:
        raise OSError(why)

    @quorate.command
    async def plan(self, after_ms: int) -> None:
        self.tags.add("planned")
        quorate.remind(self.count, after_ms=after_ms, every_ms=3_600_000)

    @quorate.command
    async def plan_adding(self, name: str, amount: int) -> None:
        quorate.remind(self.add, amount, name=name, after_ms=3_600_000)

    @quorate.command
    async def count(self) -> None:
        self.cash += 100

    @quorate.command
    async def dawdle(self, seconds: float, blocks: bool = False) -> int:
        print("dawdling", flush=True)
        if blocks:
            threading.Event().wait(seconds)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), seconds)
        self.cash += 1
        return self.cash

    @quorate.command
    async def linger(self) -> None:
        async def stubborn() -> None:
            while True:
                with suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()

        threading.Thread(target=threading.Event().wait).start()
        self._task = asyncio.create_task(stubborn())

    @quorate.query
    async def get(self) -> int:
        return self.cash
