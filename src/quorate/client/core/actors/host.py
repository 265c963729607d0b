"""The I/O interfaces of actors' callers and workers; ``client/actors/host.py`` implements them."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

if TYPE_CHECKING:
    from quorate.client.core.jobs.cluster_date import ClusterDate
    from quorate.client.core.recipes.participant import Participant
    from quorate.client.core.requests import Request
    from quorate.client.core.watching import WatchInbox

Stop: TypeAlias = Callable[[], object]
"""Cancels a timer, or a method that is running."""


class Pipe(Protocol):
    """An open connection between a caller and a worker."""

    def write(self, data: bytes) -> None:
        """Send bytes without blocking, buffering them if necessary."""

    def abort(self) -> None:
        """Close the connection at once."""


class Receiver(Protocol):
    """Receives the events of a caller-worker connection, like an ``asyncio.Protocol``."""

    is_congested: bool

    def on_opened(self, pipe: Pipe) -> None:
        """Called when the connection is established; ``pipe`` writes to it."""

    def on_data(self, data: bytes) -> None:
        """Called with the bytes that have arrived on the connection."""

    def close(self, reason: str) -> None:
        """Called when the connection has ended or could not be opened."""

    def refuse(self, error: Exception) -> None:
        """Called instead of ``close`` if another attempt would fail in the same way."""


class Host(Protocol):
    """The clocks, timers, sockets and client that actors' pure code uses; ``root``: the chroot."""

    root: str
    cluster_date: ClusterDate

    def now_ms(self) -> int:
        """The client's monotonic clock."""
        ...

    def date_ms(self) -> int:
        """The date to go by: ``wall_ms``, unless a worker has found that far from the cluster's."""
        ...

    def wall_ms(self) -> int:
        """The wall clock, which may be wrong and may jump."""
        ...

    def unique(self, size: int, /) -> bytes:
        """Return ``size`` unpredictable random bytes, for ids and nonces."""
        ...

    def later(self, delay_ms: int, call: Callable[[], object]) -> Stop:
        """Schedule ``call`` after a delay, never synchronously; return a function to cancel it."""
        ...

    def has_extensions(self) -> bool:
        """Whether the service is known to be quorate; ZooKeeper hangs up at an unknown opcode."""
        ...

    def submit(self, request: Request[Any], then: Callable[[Any], None]) -> None:
        """Send a request; ``then`` gets its value or its error."""

    def enter(self, participant: Participant) -> None:
        """Start a recipe, such as an attempt to get a lock, in the client's session."""

    def leave(self, participant: Participant) -> None:
        """End a recipe: release its lock, or stop waiting for it."""

    def watch(self, inbox: WatchInbox, path: str, wake: Callable[[], None]) -> Request[None]:
        """Register a watch that calls ``wake`` on events; return the request to send for it."""
        ...

    def unwatch(self, inbox: WatchInbox) -> None:
        """Remove the watch that delivers to this inbox."""

    def dial(self, address: str, end: Receiver) -> Stop:
        """Start connecting to a worker, with events going to ``end``; return a cancel function."""
        ...

    def report(self, text: str, error: BaseException | None = None) -> None:
        """Log a warning; with an error, its traceback too."""


def do_nothing(*_: object) -> None:
    """The callback for when there is nothing to stop or to resume."""
