"""An outgoing peer link: connect, handshake, send, reconnect.

Every node dials every other, sends only on the connection that it dialled, and only reads from
incoming ones (``network.py``). Two connections per pair are cheap and need no tie-breaking.

States: disconnected -> dialling -> hello sent -> established -> disconnected ...

The server gets ``LinkOpened`` when the link is established and ``LinkClosed`` when it breaks: for
a killed peer within a few hundred microseconds, since the kernel closes its sockets.

The peer's addresses (``cluster/addresses.py``) are tried in turn, followed by a back-off that
grows from 20 ms to a second. An incoming connection from the peer cuts the back-off short.

``network.py`` opens and closes links; closing flushes the buffer. If the peer leaves too much
unread, or the engine gives it up as silent, the link and its buffer are dropped; the engine
tolerates lost messages.
"""

import asyncio
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, cast

from quorate.cluster.addresses import Address, AddressBook
from quorate.cluster.link_table import UNACKNOWLEDGED_MS_MAX
from quorate.cluster.peer_checks import (
    CONTROL_CHANNEL,
    REFUSES,
    DialOutcome,
    PeerChecks,
    Refusal,
    decode_verdict,
    encode_verdict,
    verdict_on,
)
from quorate.cluster.steps import CONNECT_SECONDS
from quorate.errors import RemoteProtocolError
from quorate.events import LINK_STANDS, LINK_TROUBLE
from quorate.node.security.security import PeerSecurity
from quorate.protocol.peer import HELLO_CHANNEL, Hello, PeerConnection, common_version, encode_frame
from quorate.replication.backlog import Backlog, Silence
from quorate.replication.controls import LinkClosed, LinkFailed, LinkOpened
from quorate.service.server import CoordinationServer
from quorate.transports.failures import is_about_certificate, with_names
from quorate.transports.tls import abandon
from quorate.transports.write_now import descriptor_of, queued_bytes, write_now

HANDSHAKE_SECONDS = 2.0
_LOGGED_MAX = 32


class LinkContext(NamedTuple):
    """What the outgoing links of a node share; ``PeerNetwork`` describes the fields."""

    server: CoordinationServer
    wake: Callable[[], None]
    checks: PeerChecks
    security: PeerSecurity
    buffer_bytes_max: int
    check_answer: Callable[[int, Hello, Refusal | None], tuple[DialOutcome, str]]
    wrong_directory: Callable[[str], None]


class PeerLink:
    """The link that this node dials to one other node.

    Args:
        context: what all links share.
        node_id: whom to expect at the other end.
        book: where to dial; without an address nothing is dialled.
    """

    def __init__(self, context: LinkContext, node_id: int, book: AddressBook) -> None:
        self.context = context
        self.node_id = node_id
        self.book = book
        self.address = Address("", 0)
        """The address dialled last."""
        self.hello: Hello | None = None
        """The peer's hello from the last successful handshake."""
        self.established_seconds = 0.0
        self.is_established = False
        self.is_closed = False
        self.version = 0
        """The negotiated protocol version; 0 before the first handshake."""
        self._connection: OutgoingConnection | None = None
        self._retry: asyncio.Handle | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._dialled_seconds = 0.0
        self._backlog = Backlog()
        self._logged: dict[Address, str] = {}  # last message per address since the link was up

    def start(self) -> None:
        """Reset the back-off and dial now, unless connected or already dialling."""
        self.book.reset_backoff()
        if self._connection is None and self._dialling is None and not self.is_closed:
            self._cancel_retry()
            self._dial()

    def close(self) -> None:
        """Flush, close and stop reconnecting."""
        self.is_closed = True
        self._cancel_retry()
        if self._dialling is not None:
            self._dialling.cancel()
        if self.is_established:  # report now: a new link may be up before this one is gone
            self.is_established = False
            self.context.server.control(LinkClosed(self.node_id))
        if self._connection is not None:
            self._connection.transport.close()

    def send(self, frames: list[bytes]) -> None:
        """Send frames in one write; drop them if the link is down."""
        connection = self._connection
        if not self.is_established or connection is None:
            return
        transport = connection.transport
        write_now(transport, connection.descriptor, frames)
        unread = transport.get_write_buffer_size()
        if unread > self.context.buffer_bytes_max:
            self._reset(transport, f"leaves {unread} bytes unread; link dropped")

    def discard_backlog(self, silence: Silence) -> None:
        """Reset the link if much is queued on it, here or in the kernel."""
        connection = self._connection
        if not self.is_established or connection is None or connection.transport.is_closing():
            return
        transport = connection.transport
        queued = queued_bytes(transport)
        if self._backlog.discard(queued, int(1000 * asyncio.get_running_loop().time()), silence):
            self._reset(transport, f"is silent, and {queued} bytes wait for it; link dropped")

    def _reset(self, transport: asyncio.Transport, reason: str) -> None:
        self.log(reason)
        # After a plain close, the kernel would go on sending its megabytes.
        if (sock := transport.get_extra_info("socket")) is not None:
            with suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        transport.abort()

    # ---- called by the connection --------------------------------------------------------------

    def connected(self, connection: OutgoingConnection) -> None:
        """Register the TCP connection, before the handshake."""
        assert self._connection is None
        self._connection = connection
        if self.is_closed:  # while it was being dialled
            connection.transport.abort()

    def establish(self, hello: Hello) -> None:
        """Mark the link as established: the peer accepted our hello."""
        assert self._connection is not None
        assert not self.is_established
        self.is_established = True
        self.hello = hello
        self.established_seconds = asyncio.get_running_loop().time()
        self.version = common_version(self.context.checks.own, hello) or 0
        self.book.worked(str(self.address))
        self._logged.clear()
        LINK_STANDS.log(peer=self.node_id, address=self.address)
        opened = LinkOpened(self.node_id, hello.incarnation)
        self.context.server.control(opened)
        self.context.wake()

    def lost(self, connection: OutgoingConnection) -> None:
        """The connection is gone; dial again, elsewhere unless the right node had answered."""
        assert connection is self._connection
        self._connection = None
        if self.is_established:
            self.is_established = False
            self.context.server.control(LinkClosed(self.node_id))
            self.context.wake()
            if not self.is_closed:
                self.log("link lost; dialling again")
        if connection.is_right:
            self._retry_later()
        else:
            self._failed()

    def log(self, message: str) -> None:
        """Log a problem with this peer, unless it repeats the last one for this address."""
        if message != self._logged.get(self.address):
            if len(self._logged) >= _LOGGED_MAX:
                self._logged.clear()
            self._logged[self.address] = message
            LINK_TROUBLE.log(peer=self.node_id, address=self.address, words=message)
            self.context.server.control(LinkFailed(self.node_id, self._trouble()))

    def _trouble(self) -> str:
        """Why the link is down, for readers on any node; empty while it is up."""
        if self.is_established:
            return ""
        # Of several addresses, the one where a certificate fails is where the node runs.
        reason = next(
            filter(is_about_certificate, self._logged.values()), self._logged[self.address]
        )
        own, peer = self.context.checks.own.node_id, self.node_id
        if reason.startswith(REFUSES):  # the rest is the peer's view
            own, peer = peer, own
        return with_names(reason, own, peer)

    # ---- dialling ------------------------------------------------------------------------------

    def _dial(self) -> None:
        self._retry = None
        address = self.book.next
        if self._connection is not None or self._dialling is not None or not address:
            return
        self.address = as_address(address)
        self._dialling = asyncio.get_running_loop().create_task(self._connect())

    async def _connect(self) -> None:
        loop = asyncio.get_running_loop()
        host, port = self.address
        self._dialled_seconds = loop.time()
        try:
            async with asyncio.timeout(CONNECT_SECONDS):
                await loop.create_connection(self._secured, host, port)
        except (OSError, ValueError) as error:  # a timeout; a name that cannot be looked up
            self.log(f"cannot be reached ({str(error) or 'timeout'}); retrying")
            if self._connection is None:
                self._failed()
            else:  # it connected as the time ran out
                abandon(self._connection.transport)
                self._connection.connection_lost(None)
        finally:
            self._dialling = None

    def _failed(self) -> None:
        """The node is not where it was dialled: try its next address, or wait after the last."""
        loop = asyncio.get_running_loop()
        if self.book.failed(str(self.address), int(1000 * (loop.time() - self._dialled_seconds))):
            self._retry_later()
        elif not self.is_closed and self._retry is None:
            self._retry = loop.call_soon(self._dial)

    def _secured(self) -> asyncio.Protocol:
        security, connection = self.context.security, OutgoingConnection(self)
        return security.dialled(connection, self.node_id, self.address, self.log)

    def _retry_later(self) -> None:
        if self.is_closed or self._retry is not None or self._connection is not None:
            return
        loop = asyncio.get_running_loop()
        self._retry = loop.call_later(self.book.take_backoff_ms() / 1000, self._dial)

    def _cancel_retry(self) -> None:
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None


class OutgoingConnection(asyncio.Protocol):
    """A connection that this node dialled; send-only after the handshake."""

    def __init__(self, link: PeerLink) -> None:
        self._link = link
        self._receiver = PeerConnection()
        self._is_answered = False
        self._is_lost = False
        self.is_right = False
        """Whether the expected node answered."""
        self._timeout: asyncio.TimerHandle | None = None
        self.transport: asyncio.Transport
        self.descriptor = -1

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the hello."""
        self.transport = cast("asyncio.Transport", transport)
        self.descriptor = descriptor_of(self.transport)
        self._link.connected(self)
        enable_keepalive(self.transport)
        hello = self._link.context.checks.own._replace(meant=self._link.node_id)
        self.transport.writelines(encode_frame(HELLO_CHANNEL, hello.encode()))
        loop = asyncio.get_running_loop()
        self._timeout = loop.call_later(HANDSHAKE_SECONDS, self._answer_is_late)

    def data_received(self, data: bytes) -> None:
        """The hello of the other side and its verdict; nothing else ever comes."""
        try:
            for channel, payload in self._receiver.receive(data):
                if channel != CONTROL_CHANNEL or self._is_answered:
                    raise RemoteProtocolError("an unexpected frame on a link that we dialled")
                self._answered(decode_verdict(payload))
        except RemoteProtocolError as error:
            self._link.log(str(error))
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        """Tell the link, once."""
        if self._is_lost:
            return
        self._is_lost = True
        if self._timeout is not None:
            self._timeout.cancel()
        self._link.lost(self)

    def _answered(self, refusal: Refusal | None) -> None:
        self._is_answered = True
        if self._timeout is not None:
            self._timeout.cancel()
        hello = self._receiver.hello
        assert hello is not None
        link = self._link
        if link.is_closed:  # during the handshake
            self.transport.abort()
            return
        answered, reason = link.context.check_answer(link.node_id, hello, refusal)
        self.is_right = answered not in (DialOutcome.ANOTHER, DialOutcome.COPY)
        if answered is DialOutcome.LINKED:
            link.establish(hello)
            return
        link.log(reason)
        if answered is DialOutcome.COPY:
            verdict = encode_verdict(verdict_on(reason))
            self.transport.writelines(encode_frame(CONTROL_CHANNEL, verdict))
            self.transport.close()
            return
        if answered is DialOutcome.STOP:
            link.context.wrong_directory(f"node {link.node_id} {reason}")
        self.transport.abort()

    def _answer_is_late(self) -> None:
        self._link.log("does not answer our hello")
        self.transport.abort()


def as_address(text: str) -> Address:
    """Parse ``HOST:PORT`` without validating the host."""
    host, _, port = text.rpartition(":")
    return Address(host.strip("[]"), int(port))


def enable_keepalive(transport: asyncio.Transport) -> None:
    """Enable TCP keepalive and timeouts, to detect a host that vanishes without closing."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_NODELAY", 1),
        ("TCP_KEEPIDLE", 5),
        ("TCP_KEEPINTVL", 2),
        ("TCP_KEEPCNT", 3),
        ("TCP_USER_TIMEOUT", UNACKNOWLEDGED_MS_MAX),
    ):
        option = getattr(socket, name, None)  # not every system has all of them
        if option is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
