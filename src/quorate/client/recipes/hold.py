"""``Hold``: the handle of an acquired lock, semaphore permit or leadership."""

import inspect
from collections.abc import Callable
from contextlib import AbstractContextManager

from quorate.client import guards
from quorate.client.config.address import Duration
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.engine import Engine
from quorate.client.lock_spans import HoldSpan
from quorate.errors import UsageError


class Hold:
    """One grant of a lock. It lasts until released, or until the client cannot be sure of it.

    Attributes:
        fence: higher than that of every earlier exclusive holder; a fencing token.
        path: a znode that exists only during this hold; any client's transaction can check it.
    """

    _span: HoldSpan | None = None

    def __init__(self, engine: Engine, contender: ContenderCore) -> None:
        self.fence: int = contender.fence
        self.path: str = contender.path
        self.engine = engine
        self.contender = contender

    def __repr__(self) -> str:
        state = "sure" if self.is_sure else "over"
        return f"<Hold on {self.contender.parent}, fence {self.fence}, {state}>"

    @property
    def is_sure(self) -> bool:
        """Whether the lock is certainly still held; correct even just after a process pause."""
        return self.sure_for_ms > 0

    @property
    def sure_for_ms(self) -> int:
        """How long the hold would last if the service stopped answering now."""
        # uvloop closes its sockets in order when it ends, which starts the hang-up timer.
        engine = self.engine
        is_over = engine.is_forked or not engine.is_open or self.contender.core not in engine.cores
        return 0 if is_over else self.contender.sure_for_ms(engine.now_ms())

    @property
    def lost(self) -> str:
        """Why the hold was lost; "" if it is still valid or was released."""
        return self.contender.lost

    def on_lost(self, call: Callable[[], object]) -> None:
        """Call ``call()`` once when the hold is lost, or if it already is; not after a release."""
        given: object = call
        if not callable(given) or inspect.iscoroutinefunction(given):
            raise UsageError(f"on_lost takes a plain function without arguments, not {call!r}")
        self.engine.on_lost(self.contender, guards.unguarded(call))

    def outside(self) -> AbstractContextManager[None]:
        """Write without this hold's guard, even after its loss: ``with hold.outside():``.

        That includes the tasks that are started there. The holds of other blocks still guard.
        """
        return guards.outside(self.contender)

    async def wait_over(self, *, timeout_ms: Duration | None = None) -> bool:
        """Wait until the hold is lost or released; return False if it outlasts the timeout."""
        return await self.engine.until(
            self.contender, lambda: not self.is_sure, self.engine.due(timeout_ms)
        )

    async def release(self) -> None:
        """Release the lock; harmless if the hold was already released or lost.

        If the service does not answer, this returns and the client keeps trying.
        """
        try:
            if self._span is not None:
                self._span.is_releasing = True
            await self.engine.leave(self.contender)
        finally:
            if self._span is not None:
                self._span.end()
