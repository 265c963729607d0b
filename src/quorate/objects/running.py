"""Runs users' code in the context of a call, and rebuilds objects by replaying calls."""

from collections.abc import Callable
from contextvars import Context
from typing import Any, Final, NamedTuple

from quorate.errors import NotYet
from quorate.objects.context import HERE

CLOCK_RETRY_MS: Final = 1_000
"""The retry interval of a waiting command that has read the clock but gave no ``retry_ms``."""


class Unusable(Exception):
    """An object cannot be created, loaded or converted; the message is sent to its callers."""


class History(NamedTuple):
    """An object's last saved state (``base``) and the commands since, enough to rebuild it.

    Other threads may read it, because ``calls`` is only appended to.

    Attributes:
        kind: the class that ran the calls; None until a restored object is used.
        shape, version: of the class that saved the base; 0 at level 1.
        saved, saved_at: if ``calls`` has changes in place of commands (``stored.py``), the state
            after so many of them, as a base; else empty.
    """

    kind: Any
    base: bytes
    calls: list[bytes]
    shape: int = 0
    version: int = 0
    saved: bytes = b""
    saved_at: int = 0


def within[T](call: bytes, meter: Any, function: Callable[..., T], *arguments: Any) -> T:
    """Call ``function`` with the time and seed of ``call``, a meter, and empty contextvars."""
    here = HERE.__dict__  # one thread-local lookup instead of one per attribute
    here["call"], here["meter"] = call, meter
    here["generator"], here["has_read_time"] = None, False
    try:
        return Context().run(function, *arguments)
    finally:
        here["call"], here["meter"] = b"", None


def as_in_every_node(error: BaseException) -> BaseException:
    """The error of a call that runs in every node, and again in each replay of the log.

    Stored logs were written with a ``TypeError`` for a ``timedelta`` in ``NotYet``, and a replay
    must give the same answer.
    """
    if not (isinstance(error, NotYet) and error._took_timedelta):  # noqa: SLF001
        return error
    try:  # with a traceback that ends outside the user's code, the answer has no message
        raise TypeError("retry_ms takes a timedelta from feature level 3; give milliseconds")
    except TypeError as refusal:
        return refusal


def retry_ms_of(error: NotYet) -> int | None:
    """Return the delay before a waiting command is retried; None: only after a state change."""
    if type(error.retry_ms) is int:
        return error.retry_ms
    return CLOCK_RETRY_MS if HERE.has_read_time else None


class Copy:
    """A reader's own copy of an object, kept current by replaying calls. For one thread."""

    def __init__(self) -> None:
        self.history: History | None = None
        self.at = 0
        self.it: Any = None
        self._numbered: list[Any] = []

    def begin(self, history: History) -> None:
        """Reset the copy to the saved state of ``history``, without decoding that state yet."""
        self.history, self.at, self.it = history, history.saved_at, None

    def of(self, history: History) -> Any:
        """Bring the copy up to date and return it; raises what a replayed call raises."""
        kind, is_new = history.kind, history is not self.history or self.it is None
        self.history = None  # so that a failed replay forces a reload
        if is_new and history.saved:
            self._numbered = kind.layout.load_numbered(history.base)
            self.at, self.it = 0, self._numbered[0]
        elif is_new:
            self.at, self.it = 0, kind.load(history.base)
        calls = history.calls[self.at :]
        if history.saved:
            kind.layout.apply(self._numbered, calls)
        else:
            for call in calls:
                kind.replay(self.it, call)
        self.at += len(calls)
        self.history = history
        return self.it
