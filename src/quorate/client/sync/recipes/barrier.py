# Written by tools/sync_twin.py from client/recipes/barrier.py: change that one.
"""A reusable barrier for a fixed number of parties."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType

from quorate.client.clock import due
from quorate.client.core.groups import PartyCore
from quorate.client.sync.engine import Engine


class Barrier:
    """Made by ``Client.barrier``. ``with barrier`` waits before the block."""

    def __init__(
        self, engine: Engine, party: Callable[[], PartyCore], timeout_ms: float | None
    ) -> None:
        self.path: str = party().parent  # also validates the arguments
        self._engine = engine
        self._party = party
        self._timeout_ms = timeout_ms

    def wait(self, *, timeout_ms: float | None = None) -> None:
        """Wait until all parties do. A party that dies or gives up no longer counts.

        Raises:
            TimedOut: too few came within ``timeout_ms``.
            ExpiredMeanwhile: its session or znode is gone; the others may have passed.
        """
        party = self._party()
        self._engine.enter(party, due(self._timeout_ms if timeout_ms is None else timeout_ms))
        self._engine.leave(party)

    def __enter__(self) -> None:
        self.wait()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        pass  # a party that has passed holds nothing
