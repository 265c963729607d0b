"""Answers ZooKeeper's four-letter monitoring commands (``srvr``, ``mntr``, ...) for one node.

The client port and ``/commands`` on the admin address share this object, so they show the same
values and see each other's resets. ``protocol/four_letter.py`` formats the answers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from quorate.protocol.four_letter import (
    RESETS,
    ServerInfo,
    ServiceStatistics,
    View,
    answer_word,
)
from quorate.protocol.listings import Listings
from quorate.service.client import Client
from quorate.service.counters import Counters, Traffic
from quorate.service.settings import ServiceSettings


class FourLetterWords:
    """Answers four-letter words and resets their counters.

    Attributes:
        view: the data behind the answers; the driver sets its ``info``.
        format: builds an answer; a replay replaces it by its recorded results.
    """

    def __init__(
        self,
        inspector: Listings,
        statistics: Callable[[], ServiceStatistics],
        clients: Mapping[int, Client],
        counters: Counters,
        settings: ServiceSettings,
    ) -> None:
        self.view = View(ServerInfo, statistics, inspector, settings.words, settings.list_max)
        self.format: Callable[[bytes, View], bytes] = answer_word
        self._clients = clients
        self._counters = counters

    def answer(self, word: bytes) -> bytes:
        """Answer a four-letter word; for ``crst`` and ``srst``, if allowed, reset first."""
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
