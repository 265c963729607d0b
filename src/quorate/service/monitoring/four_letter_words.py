"""Answers ZooKeeper's four-letter monitoring commands (``srvr``, ``mntr``, ...) for one node.

The client port and ``/commands`` on the admin address share this object, so they show the same
values and see each other's resets. ``protocol/four_letter.py`` formats the answers.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from quorate.protocol.four_letter import (
    ALLOWED_WORDS,
    RESETS,
    ServerInfo,
    ServiceStatistics,
    View,
    answer_word,
)
from quorate.protocol.listings import ConnectionRow, WatchSummary
from quorate.service.access.authenticator import plain_address
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.monitoring.counters import Traffic
from quorate.service.settings import ServiceSettings
from quorate.tree.tree import Tree
from quorate.tree.watching.watches import ClientWatches

SORTED_MAX = 10_000
"""Maximum number of ephemerals per session that are sorted; more would take too long."""

_NEEDS_OPERATOR = (
    b" is not executed because the access policy is enabled.\n"
    b"Operators find it under /commands on the admin address.\n"
)


class FourLetterWords:
    """Answers four-letter words and resets their counters.

    Attributes:
        view: the data behind the answers; the driver sets its ``info``.
        format: builds an answer; a replay replaces it by its recorded results.
    """

    def __init__(
        self,
        statistics: Callable[[], ServiceStatistics],
        connections: Connections,
        tree: Tree,
        watches: ClientWatches,
        settings: ServiceSettings,
    ) -> None:
        inspector = ServiceInspector(connections.clients, tree, watches)
        self.view = View(ServerInfo, statistics, inspector, settings.words, settings.list_max)
        self.format: Callable[[bytes, View], bytes] = answer_word
        self._state = tree.state
        self._clients = connections.clients
        self._counters = connections.counters

    def answer(self, word: bytes) -> bytes:
        """Answer a four-letter word; for ``crst`` and ``srst``, if allowed, reset first."""
        self._state.work.pulse()
        if self._state.is_gated and word in self.view.allowed and word not in ALLOWED_WORDS:
            return word + _NEEDS_OPERATOR
        if word in RESETS and word in self.view.allowed:
            self.reset_counters(server=word == b"srst")
        return self.format(word, self.view)

    def reset_counters(self, *, server: bool) -> None:
        """Reset the per-connection counters; with ``server``, the node's too."""
        for client in self._clients.values():
            self._counters.gone.add(client.traffic)
            client.traffic = Traffic()
        if server:
            self._counters.reset()


class ServiceInspector:
    """Implements ``Listings`` over live state, read-only.

    The caller must exhaust or drop an iterator before that state changes.
    """

    def __init__(self, clients: Mapping[int, Client], tree: Tree, watches: ClientWatches) -> None:
        self._clients = clients
        self._tree = tree
        self._watches = watches

    def connections(self) -> Iterator[ConnectionRow]:
        """Clients' connections, oldest first."""
        for client in self._clients.values():
            traffic = client.traffic
            waiting = len(client.pending) + len(client.held)
            yield ConnectionRow(
                address=plain_address(client.address),
                port=client.port,
                is_read=not client.paused,
                session_id=client.session.session_id if client.session is not None else 0,
                timeout_ms=client.timeout_ms,
                since_ms=client.since_ms,
                queued=waiting,
                received=traffic.received + waiting,
                sent=traffic.sent,
                latency_min_ms=traffic.latency_min_ms,
                latency_average_ms=traffic.latency_sum_ms // max(traffic.latency_count, 1),
                latency_max_ms=traffic.latency_max_ms,
            )

    def sessions(self) -> Iterator[tuple[int, int]]:
        """(id, timeout in ms) of every session of the cluster."""
        for session_id, session in self._tree.sessions.items():
            yield session_id, session.timeout_ms

    def ephemerals(self) -> Iterator[tuple[int, Iterable[bytes]]]:
        """Sessions that own ephemerals, and their paths."""
        for session_id, session in self._tree.sessions.items():
            if paths := session.ephemerals:
                yield session_id, _in_order(paths)

    def watches_by_session(self) -> Iterator[tuple[int, Iterable[bytes]]]:
        """This node's sessions that have watches, with the watched paths."""
        for watcher, paths in self._watches.by_watcher():
            yield watcher.session.session_id, paths

    def watches_by_path(self) -> Iterator[tuple[bytes, Iterable[int]]]:
        """Watched paths, with the sessions that watch them."""
        for path, watchers in self._watches.by_path():
            yield path, (watcher.session.session_id for watcher in watchers)

    def watch_summary(self) -> WatchSummary:
        watches = self._watches
        return WatchSummary(watches.watchers, watches.paths, len(watches))

    def digest(self) -> tuple[int, int] | None:
        """The last applied zxid and the digest at it; None while the digest is being rebuilt."""
        return None if self._tree.is_digest_behind else (self._tree.zxid, self._tree.digest())


def _in_order(paths: set[bytes]) -> Iterator[bytes]:
    """Sort lazily, on first iteration."""
    yield from sorted(paths) if len(paths) <= SORTED_MAX else paths
