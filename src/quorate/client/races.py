"""Ends a loop that starts again whenever another client was faster."""

from __future__ import annotations

from collections.abc import Callable

from quorate.client.errors import Conflict
from quorate.errors import QuorateError


class Races:
    """The races that one call has lost.

    Args:
        now_ms: the client's clock.
        limit_ms: its request timeout.
        due_ms: the caller's own deadline, which ends the loop instead, at its next request.
    """

    def __init__(self, now_ms: Callable[[], int], limit_ms: int, due_ms: int | None) -> None:
        self._now_ms, self._limit_ms, self._has_deadline = now_ms, limit_ms, due_ms is not None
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
