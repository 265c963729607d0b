"""Bounds the connections of the admin address so that idle ones cannot keep a probe out.

A new connection is never refused. If there are too many, the oldest ones of the host that has the
most are closed, once they have had a moment to send their request.
"""

import asyncio

CONNECTIONS_MAX = 64
_KEPT_MAX = 32
_MOMENT_SECONDS = 0.5


class Places:
    """The open connections of one listener, TLS handshakes included.

    Args:
        burst_max: beyond this many, connections are closed without their moment.
    """

    def __init__(self, burst_max: int) -> None:
        self._burst_max = burst_max
        self._since_by_host: dict[str, dict[asyncio.Transport, float]] = {}
        self._hosts: dict[asyncio.Transport, str] = {}
        self._kept: set[asyncio.Transport] = set()
        self._is_armed = False

    def __len__(self) -> int:
        return len(self._hosts) + len(self._kept)

    def enter(self, transport: asyncio.Transport, host: str) -> None:
        """Add a connection, and make room for it."""
        self._hosts[transport] = host
        self._since_by_host.setdefault(host, {})[transport] = asyncio.get_running_loop().time()
        self._trim()

    def keep(self, transport: asyncio.Transport) -> None:
        """Spare a connection that waits for the outcome of an operator's request."""
        if transport in self._hosts and len(self._kept) < _KEPT_MAX:
            self.leave(transport)
            self._kept.add(transport)

    def leave(self, transport: asyncio.Transport) -> None:
        """Forget a connection, if it is known."""
        self._kept.discard(transport)
        if (host := self._hosts.pop(transport, None)) is not None:
            del self._since_by_host[host][transport]
            if not self._since_by_host[host]:
                del self._since_by_host[host]

    def _trim(self) -> None:
        loop = asyncio.get_running_loop()
        while len(self._hosts) > CONNECTIONS_MAX:
            oldest, since = next(iter(max(self._since_by_host.values(), key=len).items()))
            left_seconds = since + _MOMENT_SECONDS - loop.time()
            if left_seconds > 0 and len(self._hosts) <= self._burst_max:
                if not self._is_armed:
                    self._is_armed = True
                    loop.call_later(left_seconds, self._trim_again)
                return
            self.leave(oldest)
            oldest.abort()

    def _trim_again(self) -> None:
        self._is_armed = False
        self._trim()
