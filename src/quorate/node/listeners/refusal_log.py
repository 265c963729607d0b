"""Logs refused connections with exponential back-off, so that they cannot flood the log."""

from quorate.events import CONNECTION_REFUSED

_KEYS_MAX = 256


class RefusalLog:
    """Logs each host and reason the 1st, 2nd, 4th, 8th ... time for one named listener."""

    def __init__(self, listener: str) -> None:
        self._listener = listener
        self._counts: dict[tuple[str, str], int] = {}
        self.refused = 0

    def log(self, host: str, reason: str) -> None:
        """Count a refused connection, and log it if due."""
        self.refused += 1
        count = self._counts.pop((host, reason), 0) + 1
        if len(self._counts) >= _KEYS_MAX:
            del self._counts[next(iter(self._counts))]
        self._counts[host, reason] = count
        if count & (count - 1) == 0:
            times = f" ({count} times so far)" if count > 1 else ""
            CONNECTION_REFUSED.log(host=host, door=self._listener, reason=reason, times=times)
