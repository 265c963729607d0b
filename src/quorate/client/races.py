"""Ends a loop that starts again whenever another client was faster."""

from typing import Protocol

from quorate.client.core.session import SessionCore
from quorate.client.errors import Conflict
from quorate.errors import QuorateError


class _Engine(Protocol):
    """Of either client."""

    @property
    def core(self) -> SessionCore: ...

    def now_ms(self) -> int: ...


class Races:
    """The races that one call has lost.

    Args:
        engine: has the client's clock and its request timeout.
        due_ms: the caller's own deadline, which ends the loop instead, at its next request.
    """

    def __init__(self, engine: _Engine, due_ms: int | None) -> None:
        self._now_ms, self._limit_ms = engine.now_ms, engine.core.settings.request_timeout_ms
        self._has_deadline = due_ms is not None
        self._first_ms: int | None = None

    def is_over(self) -> bool:
        """Count a lost race; return whether the first was lost a request timeout ago."""
        now_ms = self._now_ms()
        if self._first_ms is None:
            self._first_ms = now_ms
        return not self._has_deadline and now_ms - self._first_ms >= self._limit_ms

    def lose(self, where: str, error: QuorateError) -> None:
        """Count a race that was lost with this error; raise ``Conflict`` if ``is_over``."""
        if self.is_over():
            raise Conflict(
                f"{where}: other clients were faster for all of request_timeout_ms, and nothing "
                f"was written; try again, or pass a longer timeout_ms. Last: {error}"
            ) from None
