"""Restores credentials and watches after a reconnect; both are per-connection state.

The service does not replay events that persistent watches missed, so the client probes each watched
znode after setting the watches again. The inbox gets a ``MISSED`` event unless the probe proves
that nothing changed since the last reply on the old connection. For a recursive watch, only an
unchanged zxid of the whole service proves that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from quorate.client.core.requests import Request, exists, reauthenticate, set_watches
from quorate.client.core.watching import WatchInbox, Watching
from quorate.client.values import Stat
from quorate.errors import QuorateError


def claims(bodies: Iterable[bytes], then: Callable[..., None]) -> Iterator[Request[Any]]:
    """Yield auth requests for saved credentials; ``then`` is called with each reply."""
    for body in bodies:
        claim = reauthenticate(body)
        claim.then = then
        yield claim


def watches(watching: Watching, since_zxid: int) -> Iterator[Request[Any]]:
    """Yield requests that restore all watches and probe for missed events.

    Args:
        watching: the client's watches.
        since_zxid: of the last answer on the connection that had the watches.
    """
    for body in watching.restoring(since_zxid):
        again = set_watches(body)
        again.then = ignore
        yield again
    for inbox in list(watching):
        if inbox.is_armed:
            # If the previous connection broke before its probe was answered, its gap counts too.
            if inbox.unchecked_zxid is None or since_zxid < inbox.unchecked_zxid:
                inbox.unchecked_zxid = since_zxid
            probe = exists(inbox.wire_path, "")
            probe.then = partial(_compare, watching, inbox, inbox.unchecked_zxid)
            yield probe


def _compare(
    watching: Watching,
    inbox: WatchInbox,
    since_zxid: int,
    zxid: int,
    stat: Stat | None,
    _error: QuorateError | None,
) -> None:
    """Report ``MISSED`` unless the probe rules out a change."""
    inbox.unchecked_zxid = None
    if zxid == since_zxid or inbox.is_over:
        return
    if inbox.recursive or stat is None or max(stat.czxid, stat.mzxid, stat.pzxid) > since_zxid:
        watching.miss(inbox)


def ignore(_zxid: int, _value: Any, _error: QuorateError | None) -> None:
    """A ``Request.then`` callback that discards the result."""
