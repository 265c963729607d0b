"""The sockets of ``--dns-listen``. Only a node with that setting imports this, and dnspython.

Invariants: a socket gets one answer per round of the event loop; no query can stop the node.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Final

from quorate import events
from quorate.node.listeners.binding import cannot_listen
from quorate.node.listeners.dns_messages import QUERY_BYTES_MAX, Reply, Responder
from quorate.node.settings.node_settings import NodeSettings
from quorate.service.dns import RateLimit, Zone, ready_notes
from quorate.service.server import CoordinationServer

CONNECTIONS_MAX: Final = 64
CONNECTIONS_PER_ADDRESS_MAX: Final = 16
IDLE_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.1
_RESOLVE_SECONDS: Final = 2.0


class DnsListener:
    """Answers over UDP and TCP. Each has its own rate, since a UDP source can be forged.

    Args:
        settings: of the node.
        server: only read.
        reached: gives the peer and client address of this node and of those linked to it.
        why_not_ready: as for ``/ready``.
    """

    def __init__(
        self,
        settings: NodeSettings,
        server: CoordinationServer,
        reached: Callable[[], Mapping[int, tuple[str, str]]],
        why_not_ready: Callable[[], str],
    ) -> None:
        self.results = Counter(dict.fromkeys(("noerror", "nxdomain", "servfail", "limited"), 0))
        self._server, self._reached, self._why_not_ready = server, reached, why_not_ready
        self._zone = Zone(server.service.tree, shows_tree=settings.dns_names == "all")
        self._responder = Responder(self._zone, settings.dns_zone, settings.dns_ttl_ms // 1000)
        self._udp, self._tcp = RateLimit(settings.dns_rate_max), RateLimit(settings.dns_rate_max)
        self._loop = asyncio.get_running_loop()
        self._sockets: list[socket.socket] = []
        self._connections: dict[asyncio.Task[None], str] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._lookups: dict[str, asyncio.Task[None]] = {}  # by a node's host name

    def connect(self) -> asyncio.Protocol:
        """The protocol of a TCP connection."""
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(QUERY_BYTES_MAX), self._accept)

    def bind_beside(self, listener: asyncio.Server, what: str) -> None:
        """Bind UDP wherever TCP is bound, or raise OSError."""
        try:
            for bound in listener.sockets:
                self._sockets.append(sock := socket.socket(bound.family, socket.SOCK_DGRAM))
                sock.setblocking(False)
                if bound.family == socket.AF_INET6:
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                # Resolvers drop a reply that comes from another address than they asked.
                if bound.getsockname()[0] == "::":
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
                elif bound.getsockname()[0] == "0.0.0.0":
                    sock.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
                sock.bind(bound.getsockname())
        except OSError as error:
            raise cannot_listen(f"{what} (UDP)", error) from None

    def start(self) -> None:
        """Begin to answer."""
        self._observe()
        for sock in self._sockets:
            self._loop.add_reader(sock.fileno(), self._receive, sock)

    def close(self) -> None:
        """Close the UDP sockets and all connections."""
        if self._timer is not None:
            self._timer.cancel()
        while self._sockets:
            with self._sockets.pop() as sock:
                self._loop.remove_reader(sock.fileno())
        for task in (*self._connections, *self._lookups.values()):
            task.cancel()

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000)

    def _observe(self) -> None:
        notes = ready_notes(self._server, self._reached())
        self._zone.observe(notes, self._server.replica.leadership.leader, not self._why_not_ready())
        for host in self._zone.node_hosts():
            if host not in self._lookups:
                self._lookups[host] = self._loop.create_task(self._resolve(host))
        self._timer = self._loop.call_later(_POLL_SECONDS, self._observe)

    async def _resolve(self, host: str) -> None:
        """Follow the addresses of a node's host name: a name with SRV records cannot be an alias.

        Members' notes are never resolved, or any client could make the node send queries.
        """
        while host in self._zone.node_hosts():
            with suppress(OSError, ValueError):  # the last addresses stay
                found = await self._loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
                self._zone.node_addresses[host] = [ip_address(at[4][0]).packed for at in found]
            await asyncio.sleep(_RESOLVE_SECONDS)
        self._zone.node_addresses.pop(host, None)
        del self._lookups[host]

    def _answer(self, packet: bytes, source: str, limit: RateLimit) -> bytes:
        try:
            reply = self._responder.reply(packet, is_tcp=limit is self._tcp)
        except Exception as error:  # a lookup changes nothing, so the data is not at risk
            events.DNS_FAILED.log(source=source, error=repr(error))
            reply = Reply(b"", "error")
        limit.charge(source, self._now_ms(), reply.cost)
        self.results[reply.result] += 1
        return reply.wire

    def _receive(self, sock: socket.socket) -> None:
        with suppress(OSError):  # like a lost packet: the resolver asks again
            packet, asked_at, _, source = sock.recvmsg(QUERY_BYTES_MAX + 1, 64)
            if not self._udp.admits(source[0], self._now_ms()):
                self.results["limited"] += 1
            elif wire := self._answer(packet, source[0], self._udp):
                if sock.family == socket.AF_INET:  # let the routes choose the interface
                    asked_at = [(level, kind, bytes(4) + at[4:]) for level, kind, at in asked_at]
                sock.sendmsg([wire], asked_at, 0, source)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = (writer.get_extra_info("peername") or [""])[0]
        others = list(self._connections.values())
        if len(others) >= CONNECTIONS_MAX or others.count(source) >= CONNECTIONS_PER_ADDRESS_MAX:
            self.results["limited"] += 1
            writer.transport.abort()
            return
        writer.transport.set_write_buffer_limits(0)  # so that ``abort`` loses no drained reply
        task = self._loop.create_task(self._converse(reader, writer, source))
        self._connections[task] = source
        task.add_done_callback(self._connections.pop)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _converse(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: str
    ) -> None:
        try:
            while True:
                async with asyncio.timeout(IDLE_SECONDS):
                    size = int.from_bytes(await reader.readexactly(2))
                    packet = await reader.readexactly(size) if size <= QUERY_BYTES_MAX else b""
                    while not self._tcp.admits(source, self._now_ms()):
                        await asyncio.sleep(_POLL_SECONDS)
                    if writer.is_closing() or not (wire := self._answer(packet, source, self._tcp)):
                        return
                    writer.write(len(wire).to_bytes(2) + wire)
                    await writer.drain()
                await asyncio.sleep(0)
        except (OSError, EOFError) as error:  # a timeout is an OSError
            error.__traceback__ = None  # the reader keeps the error, which would make a cycle
