# Written by tools/sync_twin.py from client/recipes/lock.py: change that one.
"""Locks and semaphores, which differ only in how many contenders may be ahead of a holder."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple

from quorate.client.clock import due, now_ms
from quorate.client.core.contender import ContenderCore
from quorate.client.errors import HoldLost, HoldLostMeanwhile, TimedOutBefore
from quorate.client.sync.caller import Interruption, current
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.follow import read_queue
from quorate.client.sync.recipes.hold import Hold
from quorate.client.values import Contender
from quorate.errors import UsageError
from quorate.protocol import recipe_layout as layout

if TYPE_CHECKING:
    from quorate.client.sync.client import Client


class _Block(NamedTuple):
    hold: Hold
    interruption: Interruption


class Lock:
    """Made by ``Client.lock`` and ``Client.semaphore``; use it from as many threads as you like.

    ``with lock as hold`` waits for its turn and releases at the end. If the hold is lost
    first, the statement raises ``HoldLostMeanwhile``. A task is cancelled at that moment; a thread
    runs on to the end of the block, and should check ``hold.is_sure``.
    """

    def __init__(
        self,
        client: Client,
        engine: Engine,
        contender: Callable[..., ContenderCore],
        timeout_ms: float | None,
    ) -> None:
        self.path: str = contender().parent  # also validates the arguments
        self._client = client
        self._engine = engine
        self._contender = contender
        self._timeout_ms = timeout_ms
        self._blocks: dict[object, _Block] = {}  # by caller

    def acquire(self, *, timeout_ms: float | None = None) -> Hold:
        """Wait for the lock, through outages and expired sessions. The caller must release it.

        Raises:
            TimedOut: its turn did not come within ``timeout_ms``; with 0, it is not free now.
        """
        timeout_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        hold = self._contend(timeout_ms or None, wait=timeout_ms != 0)
        if hold is None:
            raise TimedOutBefore(f"{self.path} is not free")
        return hold

    def try_acquire(self, *, timeout_ms: float | None = None) -> Hold | None:
        """Take the lock if it is free now; otherwise return None. The caller must release it."""
        return self._contend(timeout_ms or self._timeout_ms or None, wait=False)

    def contenders(self, *, timeout_ms: float | None = None) -> list[Contender]:
        """The holders, then the waiters in the order of their turns."""
        labels = (layout.EXCLUSIVE, layout.SHARED)
        return read_queue(self._client, self.path, labels, timeout_ms)

    def _contend(self, timeout_ms: float | None, *, wait: bool) -> Hold | None:
        due_ms = due(timeout_ms)
        if due_ms is None and not wait:  # the search after an unanswered create has no limit
            due_ms = now_ms() + 2 * self._engine.core.settings.request_timeout_ms
        while True:
            contender = self._contender(wait=wait)
            if not self._engine.enter(contender, due_ms):
                return None
            hold = Hold(self._engine, contender)
            if hold.is_sure:
                return hold
            self._engine.abandon(contender)  # lost before the caller ran

    def __enter__(self) -> Hold:
        if current() in self._blocks:
            raise UsageError(f"the caller already holds {self.path}; locks are not reentrant")
        hold = self.acquire()
        self._blocks[current()] = _Block(hold, Interruption(hold))
        return hold

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        # Frameworks may run the two halves of a fixture or dependency in different callers.
        caller = current() if current() in self._blocks else next(iter(self._blocks))
        hold, interruption = self._blocks.pop(caller)
        was_interrupted = interruption.end(error)
        if hold.lost:
            self._engine.abandon(hold.contender)
        else:
            hold.release()
        if hold.lost:  # the release checks the lease once more
            reason = f"the hold on {self.path} was lost during its block: {hold.lost}"
            if error is None or was_interrupted:
                raise HoldLostMeanwhile(reason) from error
            if not isinstance(error, HoldLost):
                error.add_note(reason)
