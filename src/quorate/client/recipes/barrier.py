"""A reusable barrier for a fixed number of parties."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType

from quorate.client.clock import due
from quorate.client.core.groups import PartyCore
from quorate.client.engine import Engine


class Barrier:
    """Made by ``Client.barrier``. ``async with barrier`` waits before the block."""

    def __init__(
        self, engine: Engine, party: Callable[[], PartyCore], timeout_ms: float | None
    ) -> None:
        self.path: str = party().parent  # also validates the arguments
        self._engine = engine
        self._party = party
        self._timeout_ms = timeout_ms

    async def wait(self, *, timeout_ms: float | None = None) -> None:
        """Wait until all parties do. A party that dies or gives up no longer counts.

        Raises:
            TimedOut: too few came within ``timeout_ms``.
            ExpiredMeanwhile: its session or znode is gone; the others may have passed.
        """
        party = self._party()
        await self._engine.enter(party, due(self._timeout_ms if timeout_ms is None else timeout_ms))
        await self._engine.leave(party)

    async def __aenter__(self) -> None:
        await self.wait()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        pass  # a party that has passed holds nothing
