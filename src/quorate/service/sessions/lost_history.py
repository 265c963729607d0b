"""Finds the clients that have seen a history that this cluster does not have.

A client whose zxid is ahead of this node is disconnected at once, so that it tries another node.
Usually this node only lags. After a restore, though, every node would refuse that client for ever.
So the node remembers the handshake and requests a read barrier. If the client is ahead of that too,
no node has what it saw, and its next attempt can be answered. Once the zxid has jumped past it
(``replication/zxid_floor.py``), such a client is known by the gap that its zxid lies in.

Invariant: a handshake is checked only at a read barrier that was requested after it arrived.
"""

from quorate.protocol.handshake import ConnectRequest


class LostHistory:
    """Handshakes that were ahead of this node: at most ``count_max`` waiting, and as many lost.

    Attributes:
        waiting: the read barrier that each handshake waits for.
    """

    def __init__(self, count_max: int) -> None:
        self.waiting: dict[ConnectRequest, int] = {}
        self._lost: dict[ConnectRequest, None] = {}
        self._count_max = count_max

    def suspect(self, request: ConnectRequest, token: int) -> None:
        """Check this handshake at a read barrier that is not requested yet."""
        if len(self.waiting) < self._count_max:
            self.waiting.setdefault(request, token)

    def check(self, token: int, zxid: int) -> None:
        """This read barrier is reached, and the tree is at ``zxid``."""
        for request in [one for one, awaited in self.waiting.items() if awaited == token]:
            del self.waiting[request]
            if request.last_zxid_seen > zxid:
                if len(self._lost) >= self._count_max:
                    self._lost.clear()  # clients that still try are checked again
                self._lost[request] = None

    def is_lost(self, request: ConnectRequest) -> bool:
        """Whether the same handshake was found to be ahead of the whole cluster."""
        return request in self._lost
