"""One connection of the blocking client: a non-blocking socket on its ``LoopThread``.

TLS runs on buffers in memory, so that a calling thread can take the connection over (``wires.py``).
"""

import os
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.client.config.tls import why_refused
from quorate.client.core.host_selector import Endpoint
from quorate.client.dialling import (
    CLOSED_BY_NODE,
    NO_ADDRESS,
    SrvName,
    error_text,
    literal_address,
    replace_descriptor,
    shuffled_addresses,
)
from quorate.client.driver import Owner
from quorate.client.sync.loop_thread import Call, Future, LoopThread, Task
from quorate.client.sync.wires import Progress, TlsWire, Wire
from quorate.errors import QuorateError
from quorate.platforms import IS_POSIX
from quorate.protocol.extensions import SocketAddress
from quorate.transports.closing import reset_at_close
from quorate.transports.failures import CLOSED_IN_HANDSHAKE
from quorate.transports.reading import READ_BYTES

_CONGESTED_BYTES: Final = 64 << 10
_RECORD_BYTES: Final = 16 << 10  # the most that a TLS record holds


class SocketLink:
    """One connection to a node. It tries each address of the node, and reports to ``driver``.

    Attributes:
        descriptor: the socket's file descriptor; -1 without a socket.
    """

    def __init__(self, driver: Owner, loop: LoopThread, endpoint: Endpoint) -> None:
        self.descriptor = -1
        self._wire: Wire | None = None
        self._written = b""  # the next ``write`` skips this, because a calling thread has sent it
        self._driver, self._loop = driver, loop
        self._socket: socket.socket | None = None
        self._tls: ssl.SSLObject | None = None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._unsent = bytearray()
        self._held = bytearray()  # not encrypted yet: TLS waits for a proxy's handshake messages
        self._is_plain = self._is_congested = False
        self._dialling = Task(loop, self._dial(endpoint))
        loop.call_soon(self._dialling.step)

    @property
    def idle_wire(self) -> Wire | None:
        """The connection for calling threads, if they can use it and no bytes wait to be sent."""
        return None if self._unsent or self._held else self._wire

    def resume_writing(self, progress: Progress) -> None:
        """Go on where a calling thread has stopped. The next ``write`` must repeat its request."""
        self._written = progress.written
        if progress.error is None:
            self._send(progress.unsent + self._outgoing.read())
        else:
            self.reset()  # how much was written may be unknown

    def resume_reading(self, progress: Progress) -> None:
        """Report to the driver what a calling thread has received."""
        if progress.decrypted:
            self._driver.on_data(self, progress.decrypted)
        if self._tls is not None:
            self._decrypt(self._tls, b"")
        for chunk in progress.chunks:
            self._receive(chunk)
        if progress.error is not None:
            self.lose(progress.error)

    def write(self, data: bytes) -> None:
        """Send bytes without blocking; buffer what the socket cannot take yet."""
        if self._written:
            assert data.startswith(self._written)
            data, self._written = data[len(self._written) :], b""
        if self._is_plain:
            self._send(data)
        elif self._held:
            self._hold(data)
        elif self._tls is not None and data:
            self._encrypt(self._tls, data)

    def abort(self) -> None:
        """Close the connection and discard unsent bytes, or cancel the attempt to connect."""
        self._dialling.cancel()
        self._close()

    def ends(self) -> tuple[SocketAddress, SocketAddress]:
        """The local and the remote address."""
        assert self._socket is not None
        return _address(self._socket.getsockname), _address(self._socket.getpeername)

    def reset(self) -> None:
        """Abort with a TCP reset."""
        reset_at_close(self._socket)
        self.abort()

    def fileno(self) -> int:
        """The socket's descriptor; -1 without one."""
        return self.descriptor

    def disown(self) -> None:
        """In a forked child, drop the inherited socket without affecting the parent."""
        if self._socket is not None:
            replace_descriptor(self.descriptor)

    # ---- connecting ----------------------------------------------------------------------------

    async def _dial(self, endpoint: Endpoint) -> None:
        driver, (host, port) = self._driver, endpoint
        try:
            if driver.open_socket is not None:
                self._adopt(driver.open_socket())
                self._open()
                return
            addresses = literal_address(host, port) or shuffled_addresses(
                await self._look_up(endpoint)
            )
        except (OSError, UnicodeError, QuorateError) as error:
            driver.on_failed(self, error)
            return
        reason, refusal = NO_ADDRESS, ""
        for address, port in addresses:
            try:
                await self._connect(address, port)
                if driver.tls is not None:
                    await self._shake_hands(driver.tls, host.removesuffix("."))
            except (OSError, ValueError) as error:  # TLS errors are OSErrors, too
                reason, refusal = error_text(error), why_refused(error) or refusal
                self._close()
            else:
                self._open()
                return
        if refusal:
            driver.on_refused(self, refusal)
        else:
            driver.on_closed(self, reason)

    def _look_up(self, endpoint: Endpoint) -> Future:
        """Resolve the endpoint's name in a new thread, because a lookup cannot be interrupted."""
        found, post = Future(), self._loop.call_soon_threadsafe

        def look_up() -> None:
            try:
                if isinstance(endpoint, SrvName):
                    addresses = endpoint.look_up(endpoint.host)
                else:
                    addresses = socket.getaddrinfo(*endpoint, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:
                post(partial(found.set_exception, error))
            else:
                post(partial(found.set_result, addresses))

        try:
            threading.Thread(target=look_up, name="quorate-resolver", daemon=True).start()
        except RuntimeError as error:  # too many threads
            found.set_exception(OSError(str(error)))
        return found

    async def _connect(self, address: str, port: int) -> None:
        sock = self._adopt(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Only this form keeps the scope of an IPv6 address.
        scoped = socket.getaddrinfo(address, port)[0][4] if "%" in address else None
        with suppress(BlockingIOError, InterruptedError):
            sock.connect(scoped or (address, port))
        await self._ready(self._loop.writers)
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))

    async def _shake_hands(self, context: ssl.SSLContext, host: str) -> None:
        assert self._socket is not None
        tls = self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        while True:
            try:
                with suppress(ssl.SSLWantReadError):
                    tls.do_handshake()
                    return
            finally:
                self._send(self._outgoing.read())  # after a failure, this sends the TLS alert
            await self._ready(self._loop.readers)
            with suppress(BlockingIOError):
                if not self._incoming.write(self._socket.recv(READ_BYTES)):
                    raise ConnectionResetError(CLOSED_IN_HANDSHAKE)

    async def _ready(self, table: dict[int, Call]) -> None:
        ready, descriptor = Future(), self.descriptor
        table[descriptor] = partial(ready.set_result, None)
        await ready  # if it is cancelled, ``_close`` has cleared the table
        del table[descriptor]

    def _adopt(self, sock: socket.socket) -> socket.socket:
        self._socket, self.descriptor = sock, sock.fileno()
        sock.setblocking(False)
        return sock

    def _open(self) -> None:
        self._is_plain = self._tls is None
        if IS_POSIX and self._is_plain:
            self._wire = Wire(self.descriptor)
        elif IS_POSIX and self._tls is not None and TlsWire.suits(self._tls):
            self._wire = TlsWire(self.descriptor, self._tls, self._incoming, self._outgoing)
        self._loop.readers[self.descriptor] = self.read
        self._driver.on_opened(self)

    def _close(self) -> None:
        if self._socket is not None:
            self._loop.readers.pop(self.descriptor, None)
            self._loop.writers.pop(self.descriptor, None)
            sock, self._socket, self.descriptor = self._socket, None, -1
            # An ended session keeps its link until the cycle collector runs, and TLS takes 50 KB.
            self._wire = self._tls = None
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._unsent.clear()
            self._held.clear()
            sock.close()

    # ---- bytes ---------------------------------------------------------------------------------

    def read(self) -> None:
        """Read from the socket without blocking, and report data or an error to the driver."""
        if self._socket is None:
            return
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self.lose(error)
        else:
            self._receive(data)

    def _receive(self, data: bytes) -> None:
        """Pass received bytes to the driver, decrypted if need be; no bytes mean end of stream."""
        if not data:
            self.lose(None)
        elif self._is_plain:
            self._driver.on_data(self, data)
        elif self._tls is not None:
            self._decrypt(self._tls, data)

    def _encrypt(self, tls: ssl.SSLObject, data: bytes) -> None:
        try:
            tls.write(data)
        except ssl.SSLWantReadError:
            self._hold(data)
        except ssl.SSLError as error:
            self._lose_soon(error)
        self._send(self._outgoing.read())

    def _hold(self, data: bytes) -> None:
        self._held += data
        self._note_congestion()

    def _decrypt(self, tls: ssl.SSLObject, data: bytes) -> None:
        self._incoming.write(data)
        parts, is_over, failure = [], True, None
        try:
            while part := tls.read(_RECORD_BYTES):
                parts.append(part)
                if not self._incoming.pending:  # another read would cost an exception
                    is_over = False
                    break
        except ssl.SSLWantReadError:
            is_over = False
        except ssl.SSLError as error:
            failure = None if isinstance(error, ssl.SSLZeroReturnError) else error
        if self._outgoing.pending:
            self._send(self._outgoing.read())
        if self._held and not is_over:
            held = bytes(self._held)
            self._held.clear()
            self._encrypt(tls, held)
        if parts:
            self._driver.on_data(self, b"".join(parts))
        if is_over:
            self.lose(failure)

    def lose(self, error: OSError | None) -> None:
        """Close the socket and tell the driver why: ``error``, or None if the node closed it."""
        reset_at_close(self._socket)
        self._close()
        if refusal := why_refused(error):  # TLS 1.3 tells only after the handshake
            self._driver.on_refused(self, refusal)
            return
        reason = CLOSED_BY_NODE if error is None else str(error)
        self._driver.on_closed(self, reason)

    def _lose_soon(self, error: OSError) -> None:
        """Close after a failed write; the driver hears of it once its call has returned."""
        reset_at_close(self._socket)
        self._close()  # a read would now find only the end of the stream
        self._loop.call_soon(partial(self.lose, error))

    def _send(self, data: bytes) -> None:
        if data and self._socket is not None:
            was_idle = not self._unsent
            self._unsent += data
            if was_idle:
                self._flush()
            else:
                self._note_congestion()

    def _flush(self) -> None:
        if self._socket is None:
            return
        try:
            del self._unsent[: self._socket.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError as error:
            if self._loop.readers.get(self.descriptor) == self.read:
                self._lose_soon(error)
                return
            self._unsent.clear()  # the TLS handshake will fail at its next read
        if self._unsent:
            self._loop.writers[self.descriptor] = self._flush
        else:
            self._loop.writers.pop(self.descriptor, None)
        if self._unsent or self._is_congested:
            self._note_congestion()

    def _note_congestion(self) -> None:
        limit_bytes = _CONGESTED_BYTES // 4 if self._is_congested else _CONGESTED_BYTES
        is_congested = len(self._unsent) + len(self._held) > limit_bytes
        if is_congested != self._is_congested:
            self._is_congested = is_congested
            self._loop.call_soon(partial(self._driver.on_congested, self, congested=is_congested))


def _address(ask: Callable[[], SocketAddress | None]) -> SocketAddress:
    try:
        return (ask() or ("", 0))[:2]
    except OSError:  # it was reset at once
        return "", 0
