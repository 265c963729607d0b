"""Hang-up timeouts: end a session soon after its client has closed the connection.

The kernel closes the sockets of a process that dies. A reset proves nothing: any device on the way
can send one, also to the node alone, and a living client leaves a connection with one. After an
orderly close, the node that had the connection waits for the negotiated time, then submits
``closeSession`` in the name of that connection. Apply refuses it if the session has been attached
elsewhere by then, so nothing here is replicated, and every release can apply the result.

Invariants:
    * a timer starts only if the client closed the connection in order, and never fires early
    * a lost timer is harmless: the session then ends by its ordinary timeout
"""

from heapq import heappop, heappush
from typing import Final

from quorate.protocol.extensions import Negotiate, SocketAddress
from quorate.protocol.zookeeper import OpCode, encode_request
from quorate.service.access.authenticator import plain_address
from quorate.service.client import Client

CLOSE_FRAME: Final = encode_request(0, OpCode.CLOSE_SESSION)


def grant_hangup_ms(client: Client, asked: Negotiate) -> int:
    """The hang-up timeout of this connection: as requested, or 0 for none.

    Both ends must see the same addresses. Otherwise a proxy or NAT is between them, which can close
    the node's side without the client's knowledge.
    """
    if client.is_read_only or not 0 < asked.hangup_timeout_ms < client.timeout_ms:
        return 0
    seen = _plain((client.address, client.port)), _plain(client.local)
    return asked.hangup_timeout_ms if seen == (_plain(asked.client), _plain(asked.node)) else 0


def _plain(address: SocketAddress) -> SocketAddress:
    return plain_address(address[0]), address[1]


class HangupTimers:
    """The running timers of one node, at most ``timers_max``.

    Attributes:
        count: how many there are.
    """

    def __init__(self, timers_max: int) -> None:
        self.count = 0
        self._timers_max = timers_max
        self._now_ms = 0
        self._new: list[tuple[int, int, int]] = []  # timeout, session, connection
        self._due: list[tuple[int, int, int]] = []  # a heap: deadline, session, connection

    def start(self, session_id: int, connection: int, timeout_ms: int) -> None:
        """Count from the next ``advance``: the time of the last one may be long past."""
        if self.count < self._timers_max:
            self.count += 1
            self._new.append((timeout_ms, session_id, connection))

    def advance(self, passed_ms: int) -> list[tuple[int, int]]:
        """Let time pass; return session and connection of each timer that has run out."""
        self._now_ms += passed_ms
        for timeout_ms, session_id, connection in self._new:
            heappush(self._due, (self._now_ms + timeout_ms, session_id, connection))
        self._new.clear()
        found = []
        while self._due and self._due[0][0] < self._now_ms:
            _due_ms, session_id, connection = heappop(self._due)
            found.append((session_id, connection))
        self.count = len(self._due)
        return found
