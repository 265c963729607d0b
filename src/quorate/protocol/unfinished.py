"""Accounting for partly received requests: their total size and their age.

Ten thousand connections that each send most of a 1 MiB request and then stall could exhaust a
node's memory. So all connections record their buffered bytes here; a request that arrives whole
costs nothing. ``service/limits/admission.py`` decides which connections to close.

Invariant: ``since_ms`` has exactly the connections with buffered bytes; ``size_bytes`` is the sum.
"""


class Unfinished:
    """Parts of requests, by connection.

    Attributes:
        now_ms: monotonic time, set by the service.
        size_bytes: of all parts.
        since_ms: connection -> when its request began; the oldest comes first.
    """

    __slots__ = ("now_ms", "since_ms", "size_bytes")

    def __init__(self) -> None:
        self.now_ms = 0
        self.size_bytes = 0
        self.since_ms: dict[int, int] = {}

    def begin(self, connection: int, size_bytes: int) -> None:
        """Record the first part of a request."""
        assert connection not in self.since_ms
        self.since_ms[connection] = self.now_ms
        self.size_bytes += size_bytes

    def grow(self, size_bytes: int) -> None:
        """Record a further part of a request."""
        self.size_bytes += size_bytes

    def end(self, connection: int, size_bytes: int) -> None:
        """Release the bytes of a request that is complete or whose connection closed."""
        if self.since_ms.pop(connection, None) is not None:
            self.size_bytes -= size_bytes
