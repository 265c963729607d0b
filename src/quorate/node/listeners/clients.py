"""The client listener: moves bytes between client sockets and the server.

Each chunk from ``recv`` goes to the server unchanged, and a turn's replies leave in one write per
connection. There is no future, task or stream per request.

Clients are untrusted, so:
    * connections are limited in total and per address; an excess one is closed at once
    * when unread output passes the high-water mark the server stops reading from the client; above
      the hard limit the connection is aborted
    * a closing connection that does not read its output is aborted after a few seconds

The connection limit stays below the open-file limit, to leave descriptors for the WAL and peers.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, cast

from quorate.events import CLIENT_REFUSED, CLIENT_UNREAD
from quorate.node.clock import Clock
from quorate.node.listeners.refusal_log import RefusalLog
from quorate.node.security.identity import certified_subject
from quorate.protocol.zookeeper import OpCode, Xid, encode_request
from quorate.service.controls import ClientCertified, ClientCongested, ClientRefused
from quorate.service.server import CoordinationServer
from quorate.transports.closing import was_closed_in_order
from quorate.transports.failures import NO_TLS_HERE, TLS_RECORD
from quorate.transports.write_now import descriptor_of, queued_bytes, write_one

_HIGH_WATER_BYTES: Final = 256 << 10
_LINGER_SECONDS: Final = 5.0
_HALF_CLOSED_SECONDS: Final = 0.5
_ALONE_CHUNKS: Final = 3
"""A client that sent this many chunks in a row is alone: waiting for others would gain nothing."""
_PING: Final = encode_request(Xid.PING, OpCode.PING)


@dataclass(frozen=True, slots=True)
class ClientBounds:
    """Limits on client connections.

    Attributes:
        connections_max: concurrent connections.
        connections_per_address_max: the same from one address; 0 for no limit.
        buffer_bytes_max: unread output of one connection before it is aborted.
    """

    connections_max: int
    connections_per_address_max: int
    buffer_bytes_max: int


class ClientListener:
    """Owns all client connections, reports their events to ``server`` and calls ``wake``."""

    def __init__(
        self, server: CoordinationServer, wake: Callable[[], None], bounds: ClientBounds
    ) -> None:
        self.server = server
        self.wake = wake
        self.wake_now = wake  # the driver replaces it
        self.clock = Clock()
        self.pinged: list[ClientConnection] = []  # may hold a ping that the server has not seen
        self.sender_changes = 0  # chunks that came from another client than the one before
        self._last_sender = 0
        self._chunks_in_a_row = 0
        self.bounds = bounds
        self.refused = 0
        self.refusals = RefusalLog("--listen")
        self._connections: dict[int, ClientConnection] = {}
        self._by_address: Counter[str] = Counter()
        self._ending: list[ClientConnection] = []
        self._last_conn = 0
        self._is_reading = True  # until the node stops

    def connect(self) -> ClientConnection:
        """Protocol factory for ``loop.create_server``."""
        return ClientConnection(self)

    def __len__(self) -> int:
        return len(self._connections)

    def write(self, conn: int, data: bytes) -> None:
        """Write a turn's replies, unless the connection is gone."""
        connection = self._connections.get(conn)
        if connection is not None:
            connection.write(data)

    def close(self, conn: int) -> None:
        """Close the connection once its output is sent, or after a timeout."""
        connection = self._connections.get(conn)
        if connection is not None:
            connection.close()

    def pause(self, conn: int) -> None:
        """Stop reading from this client."""
        connection = self._connections.get(conn)
        if connection is not None and not connection.transport.is_closing():
            connection.transport.pause_reading()

    def resume(self, conn: int) -> None:
        """Read from this client again, unless the node is stopping."""
        connection = self._connections.get(conn)
        if self._is_reading and connection is not None and not connection.transport.is_closing():
            connection.transport.resume_reading()

    def pause_all(self) -> None:
        """Stop reading from all clients: the node is stopping."""
        self._is_reading = False
        for conn in list(self._connections):
            self.pause(conn)

    def close_all(self) -> None:
        """End every connection once its output has left, without a reset."""
        for connection in list(self._connections.values()):
            connection.half_close()

    def abort_all(self) -> None:
        """Drop every connection at once."""
        for connection in list(self._connections.values()):
            connection.transport.abort()

    def deliver_pings(self) -> None:
        """Pass waiting pings to the server, before a tick or a turn: together they cost less."""
        for connection in self.pinged:
            connection.deliver_ping()
        self.pinged.clear()

    def end_turn(self) -> None:
        """Close half-closed connections, whose replies have been written by now."""
        if self._ending:
            ending, self._ending = self._ending, []
            for connection in ending:
                connection.close()

    # ---- called by connections -----------------------------------------------------------------

    def admit(self, connection: ClientConnection, host: str) -> bool:
        """Register a new connection; False if it exceeds a limit."""
        bounds = self.bounds
        per_address = bounds.connections_per_address_max
        if len(self._connections) >= bounds.connections_max:
            reason = f"{bounds.connections_max} connections are open"
        elif per_address and self._by_address[host] >= per_address:
            reason = f"{per_address} connections from this address are open"
        else:
            self._last_conn += 1
            connection.conn = self._last_conn
            self._connections[connection.conn] = connection
            self._by_address[host] += 1
            return True
        self.refused += 1
        self.server.control(ClientRefused())
        CLIENT_REFUSED.log(address=host, reason=reason, count=self.refused)
        return False

    def heard(self, conn: int) -> None:
        """Ask for a turn for the requests that this connection has just sent."""
        if conn != self._last_sender:
            self.sender_changes += 1
            self._last_sender = conn
            self._chunks_in_a_row = 0
        self._chunks_in_a_row += 1
        if self._chunks_in_a_row > _ALONE_CHUNKS:
            self.wake_now()
        else:
            self.wake()

    def forget(self, connection: ClientConnection, host: str) -> None:
        """Unregister a closed connection."""
        removed = self._connections.pop(connection.conn)
        assert removed is connection
        self._by_address[host] -= 1
        if self._by_address[host] == 0:
            del self._by_address[host]

    def end_after_turn(self, connection: ClientConnection) -> None:
        """Close this connection after the next turn."""
        self._ending.append(connection)
        self.wake()


class ClientConnection(asyncio.Protocol):
    """One client's connection: hands chunks to the server, keeps count of unread output."""

    __slots__ = (
        "_congested",
        "_descriptor",
        "_has_hung_up",
        "_has_ping",
        "_host",
        "_is_closed_here",
        "_is_half_closed",
        "_is_new",
        "_linger",
        "_listener",
        "_wake",
        "conn",
        "transport",
    )

    def __init__(self, listener: ClientListener) -> None:
        self._listener = listener
        self._is_new = True  # nothing was received yet
        self._wake = listener.wake
        self._congested = False
        self._has_hung_up = self._is_closed_here = self._is_half_closed = False
        self._has_ping = False
        self._host = ""
        self._descriptor = -1
        self._linger: asyncio.TimerHandle | None = None
        self.conn = 0  # 0: not admitted
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The client connected; asyncio and uvloop have set TCP_NODELAY."""
        self.transport = cast("asyncio.Transport", transport)
        self._descriptor = descriptor_of(self.transport)
        peer = self.transport.get_extra_info("peername")
        self._host = str(peer[0]) if peer else "unknown"
        if not self._listener.admit(self, self._host):
            self.transport.abort()
            return
        self.transport.set_write_buffer_limits(high=_HIGH_WATER_BYTES)
        port = peer[1] if peer else 0
        local = self.transport.get_extra_info("sockname") or ("", 0)
        self._listener.server.client_opened(self.conn, self._host, port, (local[0], local[1]))
        self._wake()

    def data_received(self, data: bytes) -> None:
        """A chunk arrived: the hot path."""
        if self.conn and not self._is_half_closed:
            if self._is_new:
                self._inspect_first(self.conn, data)
            self.deliver_ping()
            if data == _PING:  # a ping can wait for the next tick; else pings cause most turns
                self._has_ping = True
                self._listener.pinged.append(self)
            else:
                listener = self._listener
                listener.server.client_received(self.conn, data, listener.clock.now_ms())
                listener.heard(self.conn)

    def deliver_ping(self) -> None:
        """Pass a waiting ping to the server; it precedes all later input of this connection."""
        if self._has_ping:
            self._has_ping = False
            self._listener.server.client_received(self.conn, _PING, self._listener.clock.now_ms())

    def _inspect_first(self, conn: int, data: bytes) -> None:
        self._is_new = False
        if data[0] == TLS_RECORD:
            self._listener.refusals.log(self._host, NO_TLS_HERE)
        elif subject := certified_subject(self.transport):
            self._listener.server.control(ClientCertified(conn, subject))

    def eof_received(self) -> bool:
        """Handle a half-close: the client may still expect replies (``echo ruok | nc``)."""
        if not self._is_closed_here:
            self._has_hung_up = was_closed_in_order(self.transport.get_extra_info("socket"))
        if not self.conn or self._is_half_closed:
            return False
        self._listener.end_after_turn(self)
        return True

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """The connection is gone, for whatever reason."""
        if self._linger is not None:  # asyncio fails to abort a transport that it has closed
            self._linger.cancel()
        if self.conn:
            self.deliver_ping()
            self._listener.forget(self, self._host)
            self._listener.server.client_closed(self.conn, self._has_hung_up)
            self._wake()

    def pause_writing(self) -> None:
        """Unread output reached the high-water mark."""
        self._congested = True
        self._listener.server.control(ClientCongested(self.conn, True))
        self._wake()

    def resume_writing(self) -> None:
        """Unread output fell to the low-water mark."""
        self._congested = False
        self._listener.server.control(ClientCongested(self.conn, False))
        self._wake()

    def write(self, data: bytes) -> None:
        """Send data; abort the connection if too much is unread."""
        if self._is_half_closed:
            return
        transport = self.transport
        write_one(transport, self._descriptor, data)
        if self._congested and not transport.is_closing():
            unread = transport.get_write_buffer_size()
            if unread > self._listener.bounds.buffer_bytes_max:
                CLIENT_UNREAD.log(address=self._host, unread=unread)
                transport.abort()

    def close(self) -> None:
        """Close when the output has left; abort if that takes too long."""
        self._is_closed_here = True
        if not self.transport.is_closing():
            self.transport.close()
            if self.transport.get_write_buffer_size():
                self._abort_after(_LINGER_SECONDS)

    def half_close(self) -> None:
        """Send the output and an EOF, and discard input until the client closes too.

        Closing a socket with an unread request would reset the connection. That can cost the
        output, and a client of release 0.3.0 its holds.
        """
        self._is_closed_here = self._is_half_closed = True
        transport = self.transport
        if transport.is_closing():
            return
        transport.resume_reading()
        try:
            # The EOF waits behind this output, until the client reads.
            has_output = queued_bytes(transport) > 0
            transport.write_eof()
        except OSError:  # the client has reset it
            transport.abort()
            return
        self._abort_after(_LINGER_SECONDS if has_output else _HALF_CLOSED_SECONDS)

    def _abort_after(self, seconds: float) -> None:
        if self._linger is None:
            self._linger = asyncio.get_running_loop().call_later(seconds, self.transport.abort)
