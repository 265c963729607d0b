"""Four-letter words of a node: answers from what its client service knows.

The client port and ``/commands`` on the admin address both ask here, so both show the same, and a
reset on one is seen on the other. Refuses to know how answers look (``protocol/four_letter.py``).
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
from quorate.protocol.holdings import Holdings
from quorate.service.client import Client
from quorate.service.counters import Counters, Traffic
from quorate.service.settings import ServiceSettings


class FourLetterWords:
    """Answers words, and resets what they show.

    Args:
        inspector: what can be listed.
        statistics: of the client service.
        clients: by connection.
        figures: counters of the service.
        settings: which words are allowed, and how long lists may be.

    Attributes:
        view: the node as words show it; whoever runs the node sets its ``info``.
    """

    def __init__(
        self,
        inspector: Holdings,
        statistics: Callable[[], ServiceStatistics],
        clients: Mapping[int, Client],
        figures: Counters,
        settings: ServiceSettings,
    ) -> None:
        self.view = View(ServerInfo, statistics, inspector, settings.words, settings.list_max)
        self._clients = clients
        self._counters = figures

    def answer(self, word: bytes) -> bytes:
        """Answer a word, and do what it asks for if it is allowed."""
        if word in RESETS and word in self.view.allowed:
            self.reset_counters(server=word == b"srst")
        return answer_word(word, self.view)

    def reset_counters(self, *, server: bool) -> None:
        """Forget what connections counted; of the ``server``, show counters from here on."""
        for client in self._clients.values():
            self._counters.gone.add(client.traffic)
            client.traffic = Traffic()
        if server:
            self._counters.reset()
