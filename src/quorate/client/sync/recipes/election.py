# Written by tools/sync_twin.py from client/recipes/election.py: change that one.
"""Leader election: a lock that is requested again whenever it is lost."""

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from quorate.client.config.address import Duration
from quorate.client.errors import (
    ClientClosed,
    ConnectionLost,
    HoldLost,
    SessionExpired,
    TimedOut,
    Unreachable,
)
from quorate.client.log import work_logger
from quorate.client.sync.caller import checked_work
from quorate.client.sync.engine import Engine
from quorate.client.sync.recipes.follow import Changes
from quorate.client.sync.recipes.hold import Hold
from quorate.client.sync.recipes.lock import Lock
from quorate.client.values import Contender
from quorate.errors import UsageError

if TYPE_CHECKING:
    from quorate.client.sync.client import Client

T = TypeVar("T")


class Election:
    """Made by ``Client.election``. Candidates call ``run``; any client can ask who leads."""

    def __init__(self, client: "Client", engine: Engine, lock: Lock) -> None:
        self.path: str = lock.path
        self._client, self._engine = client, engine
        self._lock = lock
        lock._kind = "election"  # noqa: SLF001 - for its spans

    def run(self, work: Callable[[Hold], T]) -> T:
        """Be a candidate, and call ``work(term)`` in every term that this candidate wins.

        When a term is lost, a task's work is cancelled; a thread's work must notice and return.
        The next candidacy begins after the work has ended. If the work returns or raises during
        its term, the leader resigns and ``run`` returns or raises the same. An exception
        is also logged, since ``run`` often runs in the background.
        """
        given: object = work
        if not callable(given):
            raise UsageError(f"run takes a function that is called with each term, not {work!r}")
        while True:
            term = None
            try:
                with self._lock as term:
                    return checked_work(work(term))
            except Exception as error:
                if term is None or (term.lost and isinstance(error, ClientClosed)):
                    raise
                if not term.lost or not _is_outage_error(error):
                    work_logger.exception("election %s: the work failed; resigned", self.path)
                    raise

    def leader(self, *, timeout_ms: Duration | None = None) -> Contender | None:
        """The leader, or None. While a ``delay_ms`` runs, the candidate that will lead next."""
        return next(iter(self._lock.contenders(timeout_ms=timeout_ms)), None)

    def leaders(self) -> Changes[Contender | None]:
        """The leader now and after every change."""
        return Changes(self._engine, self._client.watch(self.path), self.leader)


def _is_outage_error(error: Exception) -> bool:
    """Whether an outage or a lost hold explains this error, or all errors of a group."""
    if isinstance(error, ExceptionGroup):
        return all(_is_outage_error(each) for each in error.exceptions)
    return isinstance(error, (HoldLost, SessionExpired, Unreachable, ConnectionLost, TimedOut))
