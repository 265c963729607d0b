"""Did it happen? For writes that were sent, not answered, and to a service that keeps no answers.

ZooKeeper cannot say what became of a write whose connection broke. But a znode shows when it was
touched last: if that is not after the moment the write was sent, then the write has not happened.
Nor will it: the session has moved to a new connection, and the service refuses what comes late on
the old one. Then it may be sent again, and nothing can happen twice. In every other case the caller
is told that the outcome is unknown; guessing from equal data would let two writers both believe
that they had won.

Everything else of the client waits until the doubts are over, so order is kept.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from quorate.client.core.requests import Clue, Request, exists, sync
from quorate.client.core.restoring import ignore
from quorate.client.values import Stat
from quorate.errors import QuorateError


class InDoubtWrites:
    """The looks that are under way on the present connection."""

    def __init__(self) -> None:
        self._open = 0

    def __bool__(self) -> bool:
        return self._open > 0

    def clear(self) -> None:
        """The connection is gone, and the looks with it."""
        self._open = 0

    def looks(
        self, waiting: Iterable[Request[Any]], give_up: Callable[[Request[Any]], None]
    ) -> Iterator[Request[Any]]:
        """What to ask, behind a sync, so that the answers are at least as new as the writes.

        ``give_up`` is called for each write whose outcome stays unknown.
        """
        doubtful = [request for request in waiting if request.in_doubt and request.clue is not None]
        if doubtful:
            barrier = sync(b"/", "/")
            barrier.then = ignore
            yield barrier
        for request in doubtful:
            assert request.clue is not None
            look = exists(request.clue[1], request.path)
            look.then = partial(self._end, request, give_up)
            self._open += 1
            yield look

    def _end(
        self,
        request: Request[Any],
        give_up: Callable[[Request[Any]], None],
        _zxid: int,
        stat: Stat | None,
        _error: QuorateError | None,
    ) -> None:
        self._open -= 1
        assert self._open >= 0
        if stat is not None and has_not_happened(request, stat):
            request.in_doubt = False
            request.sendings = 0
        else:
            give_up(request)


def has_not_happened(request: Request[Any], stat: Stat) -> bool:
    """Whether this Stat of the znode in the request's clue proves that it did not happen."""
    assert request.clue is not None
    clue = request.clue[0]
    if clue is Clue.UNTOUCHED:
        touched = max(stat.mzxid, stat.czxid)
    elif clue is Clue.UNMOVED:
        touched = stat.czxid
    else:
        assert clue is Clue.CHILDLESS
        touched = max(stat.pzxid, stat.czxid)
    return touched <= request.sent_zxid
