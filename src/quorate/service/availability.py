"""What a node does for its clients while it has no leader, or a full disk."""

from quorate.service.connections import Connections
from quorate.service.read_only_mode import ReadOnlyMode
from quorate.service.sessions.tracker import SessionTracker


class Availability:
    """Decides when writes are refused, and when clients are sent to other nodes.

    Attributes:
        unserved_since_ms: since when there is no leader; None if there is one.
        refuses_writes: of some clients at least.
    """

    def __init__(self, connections: Connections, read_only: ReadOnlyMode) -> None:
        self.unserved_since_ms: int | None = None
        self.is_disk_full = self.refuses_writes = False
        self.read_only = read_only
        self._connections = connections

    def set_serving(self, serving: bool, now_ms: int, *, may_read: bool = False) -> None:
        """Whether a leader is known; if not, whether this member could be read without one.

        Pings are answered here, so a client of a node that is cut off would believe in its session
        while the leader expires it. Without a leader the node disconnects clients after a third of
        their timeout, in time to go elsewhere.
        """
        if serving:
            self.unserved_since_ms = None
        elif self.unserved_since_ms is None:
            self.unserved_since_ms = now_ms
        if self.read_only.set_serving(serving=serving, may_read=may_read):
            self.refuses_writes = self.is_disk_full
            for client in list(self._connections.clients.values()):
                if client.is_read_only:
                    self._connections.close(client, "somebody leads again")

    def set_full(self, is_full: bool) -> None:
        """Whether the disk of this node is full: then it refuses writes and new sessions.

        Writes are answered ``THROTTLED_OP``: not done, try again (docs/reference/disks.md).
        """
        self.is_disk_full = is_full
        self.refuses_writes = is_full or self.read_only.is_on

    def tick(self, now_ms: int, tracker: SessionTracker) -> None:
        """Without a leader: enter read-only mode when due; close clients that waited too long."""
        since_ms, clients = self.unserved_since_ms, self._connections.clients
        if since_ms is None:
            return
        if self.read_only.begin_if_due(now_ms - since_ms):
            self.refuses_writes = True
            for client in list(clients.values()):
                if client.asks_read_only:
                    self._connections.close(client, "nobody leads")
        for client in self.read_only.silent_clients(clients, tracker.take_heard, now_ms):
            self._connections.close(client, "silent for longer than its session lasts")
        for client in list(clients.values()):
            # Keep connections without a handshake (four-letter words) and read-only clients.
            is_waiting = client.timeout_ms > 0 and not client.is_read_only
            if is_waiting and self.is_unserved_too_long(client.timeout_ms, now_ms):
                self._connections.close(client, "nobody leads")

    def is_unserved_too_long(self, timeout_ms: int, now_ms: int) -> bool:
        """Whether there was no leader for so long that a client with this timeout must move."""
        since_ms = self.unserved_since_ms
        return since_ms is not None and now_ms - since_ms >= timeout_ms // 3
