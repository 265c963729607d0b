"""What callers and workers need of their process. ``client/actor_host.py`` provides it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

if TYPE_CHECKING:
    from quorate.client.core.participant import Participant
    from quorate.client.core.requests import Request
    from quorate.client.core.watching import WatchInbox

Stop: TypeAlias = Callable[[], object]
"""Cancels a timer, or a method that is running."""


class Pipe(Protocol):
    """An open connection between a caller and a worker."""

    def write(self, data: bytes) -> None:
        """Send, or buffer."""

    def abort(self) -> None:
        """Close."""


class End(Protocol):
    """Is told what happens on such a connection."""

    is_congested: bool

    def on_opened(self, pipe: Pipe) -> None:
        """It is open."""

    def on_data(self, data: bytes) -> None:
        """Bytes have arrived."""

    def close(self, reason: str) -> None:
        """It has ended, or could not be opened."""


class Host(Protocol):
    """A process with a client, whose chroot is ``root``."""

    root: str

    def now_ms(self) -> int:
        """The client's monotonic clock."""
        ...

    def date_ms(self) -> int:
        """The wall clock, which may be wrong and may jump."""
        ...

    def unique(self, size: int, /) -> bytes:
        """Bytes that nobody can guess."""
        ...

    def later(self, delay_ms: int, call: Callable[[], object]) -> Stop:
        """Call this after a delay; with 0, after the current event."""
        ...

    def submit(self, request: Request[Any], then: Callable[[Any], None]) -> None:
        """Send a request; ``then`` gets its value or its error."""

    def enter(self, participant: Participant) -> None:
        """Start a participant."""

    def leave(self, participant: Participant) -> None:
        """Release a participant."""

    def watch(self, inbox: WatchInbox, path: str, wake: Callable[[], None]) -> Request[None]:
        """Register an inbox, and call ``wake`` when it changes; return the request to send."""
        ...

    def unwatch(self, inbox: WatchInbox) -> None:
        """Unregister an inbox."""

    def dial(self, address: str, end: End) -> Stop:
        """Start to connect to a worker."""
        ...

    def report(self, text: str, error: BaseException | None = None) -> None:
        """Log a warning; with an error, its traceback too."""
