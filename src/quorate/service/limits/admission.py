"""Admission control: limits on outstanding and partly received requests.

This module finds the clients that exceed a limit of ``ServiceSettings``; ``Connections`` pauses
or disconnects them. The number of connections is limited earlier, in ``node/listeners/clients.py``.

Outstanding bytes are bounded per connection and in total. An exact total would add work to every
request, so each connection gets a share that shrinks as connections are added.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from quorate.protocol.connection import ClientConnection
from quorate.protocol.unfinished import Unfinished
from quorate.service.client import Client
from quorate.service.limits.path_limit import creates_long_path
from quorate.service.settings import ServiceSettings
from quorate.tree.limits.work import Work

SHARE_BYTES_MIN: Final = 16 << 10
"""Smallest share of outstanding bytes, regardless of the number of connections."""


class AdmissionControl:
    """Decides which clients to pause, resume or disconnect.

    Attributes:
        unfinished: partly received requests.
    """

    def __init__(self, settings: ServiceSettings, work: Work) -> None:
        self.unfinished = Unfinished()
        self._settings = settings
        self._connections = 0
        self._share_bytes = settings.connection_outstanding_bytes_max
        self._is_refused = partial(
            creates_long_path, path_bytes_max=settings.path_bytes_max, work=work
        )
        self._unfinished_due_ms = 0  # time of the next timeout check

    def enter(self, connection: int) -> ClientConnection:
        """Count a new connection; return its frame parser."""
        self._connections += 1
        self._set_share()
        return ClientConnection(
            self._settings.frame_bytes_max,
            connection,
            self.unfinished,
            self._settings.path_bytes_max,
            self._is_refused,
        )

    def leave(self) -> None:
        """Stop counting a closed connection."""
        self._connections -= 1
        self._set_share()

    def _set_share(self) -> None:
        settings = self._settings
        share = settings.outstanding_bytes_max // max(1, self._connections)
        self._share_bytes = min(
            settings.connection_outstanding_bytes_max, max(share, SHARE_BYTES_MIN)
        )

    # ---- outstanding requests------------------------------------------------------------------

    def should_pause(self, client: Client, in_log_bytes: int) -> bool:
        """Whether to stop reading from this client; ``in_log_bytes`` covers all clients."""
        return (
            client.outstanding_bytes > self._share_bytes
            or in_log_bytes > self._settings.outstanding_bytes_max
            or len(client.held) > self._settings.connection_requests_max
        )

    def may_resume(self, client: Client) -> bool:
        """Whether enough was answered to read from this client again."""
        return (
            client.outstanding_bytes <= self._share_bytes // 2
            and len(client.held) <= self._settings.connection_requests_max // 2
            and not (client.congested or client.unparsed)
        )

    # ---- partly received requests --------------------------------------------------------------

    def too_many_unfinished(self) -> Iterator[int]:
        """Yield connections to close, oldest partial request first, until within the limit."""
        unfinished = self.unfinished
        while unfinished.size_bytes > self._settings.outstanding_bytes_max:
            yield next(iter(unfinished.since_ms))

    def overdue(self, clients: Mapping[int, Client], now_ms: int) -> list[int]:
        """Connections whose partial request is at least as old as their session timeout."""
        if now_ms < self._unfinished_due_ms:
            return []
        self._unfinished_due_ms = now_ms + self._settings.notice_interval_ms
        found = []
        for number, since_ms in self.unfinished.since_ms.items():
            passed_ms = now_ms - since_ms
            if passed_ms < self._settings.shortest_timeout_ms:
                break
            client = clients[number]
            if client.session is not None and passed_ms >= client.timeout_ms:
                found.append(number)
        return found
