"""Listings of connections, sessions and watches for monitoring: the interface and its row types.

Four-letter words show the rows as text (``four_letter_lists.py``), the admin address as JSON.
Listings are iterators, so a list of a million rows costs only as much as is shown.

Invariant: the text of any path is one line of bounded length.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple, Protocol

PATH_CHARACTERS_MAX = 1_000
"""A longer path is truncated, with an ellipsis."""


class ConnectionRow(NamedTuple):
    """One client's connection.

    Attributes:
        address: host of the client.
        port: of the client; 0 when it is not known.
        is_read: whether requests are read from it now; not while it has too much outstanding.
        session_id: 0 before the handshake.
        timeout_ms: of the session.
        since_ms: when it connected, on this node's monotonic clock.
        queued: requests (or runs of writes) that wait.
        received: requests answered, or read and not answered yet.
        sent: replies and events.
        latency_min_ms, latency_average_ms, latency_max_ms: of writes.
    """

    address: str
    port: int
    is_read: bool
    session_id: int
    timeout_ms: int
    since_ms: int
    queued: int
    received: int
    sent: int
    latency_min_ms: int
    latency_average_ms: int
    latency_max_ms: int


class WatchSummary(NamedTuple):
    """How many watches there are; a path that is watched in two ways counts twice."""

    connections: int
    paths: int
    watches: int


class Listings(Protocol):
    """A node's listings. Nothing is computed before an iterator is advanced."""

    def connections(self) -> Iterator[ConnectionRow]:
        """Clients' connections of this node."""

    def sessions(self) -> Iterator[tuple[int, int]]:
        """(id, timeout in ms) of every session of the cluster."""

    def ephemerals(self) -> Iterator[tuple[int, Iterable[bytes]]]:
        """Sessions that own ephemerals, and their paths."""

    def watches_by_session(self) -> Iterator[tuple[int, Iterable[bytes]]]:
        """This node's sessions that have watches, with the watched paths."""

    def watches_by_path(self) -> Iterator[tuple[bytes, Iterable[int]]]:
        """Watched paths, with the sessions that watch them."""

    def watch_summary(self) -> WatchSummary:
        """The numbers of watching connections, watched paths and watches."""

    def digest(self) -> tuple[int, int] | None:
        """The last applied zxid and the digest at it; None while the digest is being rebuilt."""


def first[Row](rows: Iterable[Row], count_max: int) -> tuple[list[Row], bool]:
    """The first rows, and whether there are more."""
    remaining = iter(rows)
    found = list(islice(remaining, count_max))
    return found, next(remaining, None) is not None


def path_text(path: bytes) -> str:
    """A path for display, with unprintable characters and invalid UTF-8 escaped."""
    text = path[: 4 * PATH_CHARACTERS_MAX].decode("utf-8", "backslashreplace")
    if not text.isprintable():
        text = text.encode("unicode_escape").decode("ascii")
    if len(text) > PATH_CHARACTERS_MAX or len(path) > 4 * PATH_CHARACTERS_MAX:
        text = text[:PATH_CHARACTERS_MAX] + "..."
    return text
