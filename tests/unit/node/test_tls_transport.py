"""TLS under a protocol: bytes pass whole, misconfigurations are explained, nobody waits."""

import asyncio
import contextlib
import errno
import logging
import socket
import ssl
from pathlib import Path
from unittest.mock import ANY, Mock

import pytest

from quorate.cli.certs.dev_authority import DevAuthority, Pair
from quorate.node.admin.server import AdminPages
from quorate.node.listeners.clients import ClientBounds, ClientListener
from quorate.node.security.certificates import load_server_material
from quorate.node.security.security import ListenerSecurity
from quorate.transports import tls as tls_transport
from quorate.transports.failures import why
from quorate.transports.tls import Pacer, TlsOptions, TlsProtocol
from support.certificates import SERVER, client_context, expired, files, stranger

from .fakes import PATIENCE_SECONDS, FakeServer, dialled, eventually, listening, run, settle

BOUNDS = ClientBounds(connections_max=100, connections_per_address_max=0, buffer_bytes_max=1 << 26)


@pytest.fixture
def authority(tmp_path: Path) -> DevAuthority:
    return DevAuthority(tmp_path / "certs")


@pytest.fixture(autouse=True)
def log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.DEBUG, "quorate")
    return caplog


class Listener:
    """A client listener behind TLS, and what its server heard."""

    def __init__(self, authority: DevAuthority, *, mutual: bool = True) -> None:
        self.server = FakeServer()
        self.clients = ClientListener(self.server, self.wake, BOUNDS)
        material = load_server_material(files(authority, authority.node(1)), mutual=mutual)
        self.security = ListenerSecurity("--client-tls-listen", material)
        self.connect = self.security.secure(self.clients.connect)

    def wake(self) -> None:
        asyncio.get_running_loop().call_soon(self.clients.end_turn)


async def attempt(port: int, context: ssl.SSLContext) -> None:
    """Dial, speak, and hear nothing good."""
    with contextlib.suppress(OSError):
        async with dialled(port, context) as (reader, writer):
            writer.write(b"hello")
            assert await reader.read() == b""
    await settle()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_bytes_pass_both_ways_whole_and_in_order(
    authority: DevAuthority, version: ssl.TLSVersion
) -> None:
    """Small and large chunks, more than a socket takes at once, arrive as they were sent."""
    context = client_context(authority, authority.client())
    context.maximum_version = version

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port, dialled(port, context) as (reader, writer):
            big = bytes(range(256)) * 12_000
            writer.write(b"hello")
            await eventually(lambda: listener.server.named("client_received"))
            writer.write(big)
            received = listener.server.named("client_received")
            heard = lambda: b"".join(e[2] for e in listener.server.named("client_received"))
            assert received[0] == ("client_received", 1, b"hello", ANY)
            await eventually(lambda: len(heard()) == 5 + len(big))
            assert heard() == b"hello" + big
            listener.clients.write(1, b"first ")
            listener.clients.write(1, big)
            listener.clients.write(1, b" last")
            assert await reader.readexactly(len(big) + 11) == b"first " + big + b" last"
            writer.close()
            await eventually(lambda: listener.server.named("client_closed"))

    run(story)


def test_whom_the_certificate_names_is_known_before_the_first_bytes(
    authority: DevAuthority,
) -> None:
    """The server hears the subject once; without a certificate it hears nothing about one."""

    async def story() -> None:
        for pair, shown in (
            (authority.client(), [("ClientCertified", 1, "CN=quorate client")]),
            (None, []),
        ):
            listener = Listener(authority, mutual=pair is not None)
            context = client_context(authority, pair)
            async with listening(listener.connect) as port, dialled(port, context) as (_, writer):
                writer.write(b"hello")
                await eventually(lambda d=listener: d.server.named("client_received"))
                writer.write(b"again")
                await eventually(lambda d=listener: len(d.server.named("client_received")) == 2)
            names = [event[0] for event in listener.server.events]
            assert listener.server.named("ClientCertified") == shown
            assert names[: 2 + len(shown)][-1] == "client_received"

    run(story)


def test_a_chunk_stays_one_chunk(authority: DevAuthority) -> None:
    """What arrived together goes on together, however many TLS records it was."""

    async def story() -> None:
        listener = Listener(authority, mutual=False)
        context = client_context(authority, None)
        async with listening(listener.connect) as port, dialled(port, context) as (_, writer):
            writer.write(bytes(100_000))
            await eventually(
                lambda: sum(len(e[2]) for e in listener.server.named("client_received")) == 100_000
            )
            assert len(listener.server.named("client_received")) < 5  # seven records at least

    run(story)


def test_close_sends_what_was_written_and_a_close_notify(authority: DevAuthority) -> None:
    """The last answer arrives before a clean end, not a broken connection."""

    async def story() -> None:
        listener = Listener(authority)
        context = client_context(authority, authority.client())
        async with listening(listener.connect) as port, dialled(port, context) as (reader, writer):
            writer.write(b"x")
            await eventually(lambda: listener.server.named("client_received"))
            listener.clients.write(1, b"last words")
            listener.clients.close(1)
            assert await reader.read() == b"last words"

    run(story)


def test_what_follows_a_close_notify_is_not_kept(authority: DevAuthority) -> None:
    """The connection stays open while an answer is due, and OpenSSL reads no further."""

    async def story() -> None:
        material = load_server_material(files(authority, authority.node(1)), mutual=False)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = client_context(authority, None).wrap_bio(incoming, outgoing, False, "127.0.0.1")
        raw = Mock(is_closing=lambda: False, write=incoming.write)
        raw.get_extra_info = {"socket": Mock(fileno=lambda: -1)}.get
        protocol = TlsProtocol(inner := Mock(), TlsOptions(material.server, True, 10, Mock()))
        protocol.connection_made(raw)
        for step in (client.do_handshake, client.do_handshake, client.unwrap):
            with contextlib.suppress(ssl.SSLWantReadError):
                step()
            protocol.data_received(outgoing.read())
        inner.eof_received.assert_called_once()
        protocol.data_received(bytes(100_000))
        assert not protocol._incoming.pending
        protocol.write(b"the answer")
        assert client.read() == b"the answer"

    run(story)


def test_a_client_that_does_not_read_is_noticed(authority: DevAuthority) -> None:
    """Unread output counts behind TLS as it does without: the server hears of the congestion."""

    async def story() -> None:
        listener = Listener(authority)
        context = client_context(authority, authority.client())
        async with listening(listener.connect) as port, dialled(port, context) as (reader, writer):
            writer.write(b"x")
            await eventually(lambda: listener.server.named("client_received"))
            writer.transport.pause_reading()
            (connection,) = listener.clients._connections.values()
            for _ in range(400):
                listener.clients.write(1, bytes(100_000))
                if listener.server.named("ClientCongested"):
                    break
            assert listener.server.named("ClientCongested") == [("ClientCongested", 1, True)]
            assert connection.transport.get_write_buffer_size() > 0
            writer.transport.resume_reading()
            while len(listener.server.named("ClientCongested")) < 2:
                await reader.read(1 << 20)

    run(story)


def bad_client(kind: str, authority: DevAuthority, tmp_path: Path) -> ssl.SSLContext:
    """A client with something wrong about it."""
    pairs: dict[str, Pair | None] = {"none": None, "expired": expired(authority)}
    if kind == "stranger":
        pairs[kind] = stranger(tmp_path).client()
    elif kind == "server only":
        pairs[kind] = authority.issue("server-only", [], [], [SERVER], 1)
    context = client_context(authority, pairs.get(kind))
    if kind == "old":
        context = client_context(authority, authority.client())
        with pytest.warns(DeprecationWarning):
            context.minimum_version = ssl.TLSVersion.TLSv1
            context.maximum_version = ssl.TLSVersion.TLSv1_1
        context.set_ciphers("ALL:@SECLEVEL=0")
    return context


@pytest.mark.parametrize(
    ("kind", "expected"),
    [
        ("none", "it showed no certificate, and this address requires one"),
        ("expired", "its certificate has expired"),
        ("stranger", "the authority that signed its certificate is not one of ours"),
        ("server only", "its extended key usage must allow client authentication"),
        ("old", "it speaks only versions of TLS that are too old"),
    ],
)
def test_a_bad_client_is_refused_with_a_reason_and_others_are_served(
    kind: str,
    expected: str,
    authority: DevAuthority,
    tmp_path: Path,
    log: pytest.LogCaptureFixture,
) -> None:
    """Faults, row TLS: each misconfiguration has its sentence; a good client notices nothing."""
    good = client_context(authority, authority.client())
    bad = bad_client(kind, authority, tmp_path)

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port, dialled(port, good) as (_, writer):
            writer.write(b"a")
            await eventually(lambda: listener.server.named("client_received"))
            await attempt(port, bad)
            await eventually(lambda: "refused 127.0.0.1 on --client-tls-listen" in log.text)
            assert expected in log.text
            assert len(listener.server.named("client_received")) == 1
            writer.write(b"b")
            await eventually(lambda: len(listener.server.named("client_received")) == 2)
            assert listener.security.refusals.refused == 1
            log.clear()

    run(story)


def test_a_refused_client_is_logged_why(authority: DevAuthority) -> None:
    """Though it talks on: closed with bytes unread, it would see a reset and not the alert."""
    bad = client_context(authority, None)

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port:
            for _ in range(5):
                reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=bad)
                with pytest.raises(ssl.SSLError, match="ALERT_CERTIFICATE_REQUIRED"):
                    for _ in range(50):
                        writer.write(bytes(10_000))
                        await asyncio.sleep(0)
                    await reader.read()
                writer.transport.abort()
                with contextlib.suppress(OSError):
                    await writer.wait_closed()

    run(story)


@pytest.mark.parametrize("sent", [b"\x00\x00\x00\x2d" + bytes(45), b"ruok", b"GET / HTTP/1.1\r\n"])
def test_plaintext_on_a_tls_port_is_refused_with_a_reason(
    sent: bytes, authority: DevAuthority, log: pytest.LogCaptureFixture
) -> None:
    """A client without TLS is told nothing, the log everything; the server hears no byte of it."""

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(sent)
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
            writer.close()
            await eventually(lambda: "it speaks plaintext" in log.text)
            await eventually(lambda: listener.server.named("client_closed"))
            assert not listener.server.named("client_received")
            log.clear()

    run(story)


def test_tls_on_a_plaintext_port_is_named_in_the_log(
    authority: DevAuthority, log: pytest.LogCaptureFixture
) -> None:
    """A client with TLS on the plain client port, or on the plain admin port, is named."""
    context = client_context(authority, None)

    async def story() -> None:
        clients = ClientListener(FakeServer(), lambda: None, BOUNDS)
        pages = AdminPages(dict, str, str)
        async with listening(clients.connect) as port, listening(pages.connect) as admin_port:
            for listener, target in (("--listen", port), ("--admin-listen", admin_port)):
                knock = asyncio.ensure_future(attempt(target, context))
                await eventually(lambda d=listener: f"on {d}: it speaks TLS" in log.text)
                clients.abort_all()
                await knock
            log.clear()

    run(story)


def test_a_slow_handshake_ends_and_blocks_nobody(
    authority: DevAuthority, log: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Half a handshake, then silence: others are served meanwhile, and the slow one is let go."""
    limit = "quorate.node.security.security._LISTENER_HANDSHAKE_SECONDS"
    context = client_context(authority, authority.client())

    async def begin_handshake(port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\x16\x03\x01\x02\x00\x01")
        return reader, writer

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port, asyncio.timeout(PATIENCE_SECONDS):
            monkeypatch.setattr(limit, 2 * PATIENCE_SECONDS)
            slow = [await begin_handshake(port) for _ in range(20)]
            async with dialled(port, context) as (_, writer):
                writer.write(b"served")
                await eventually(lambda: listener.server.named("client_received"))
            assert not any(reader.at_eof() for reader, _ in slow)
            monkeypatch.setattr(limit, 0.05)
            # If the limit passes before the bytes are read, the client counts as silent: try again.
            while "its TLS handshake took more than 0.05 s" not in log.text:
                slow.append(await begin_handshake(port))
                with contextlib.suppress(ConnectionError):
                    assert await slow[-1][0].read() == b""
            for _, writer in slow:
                writer.close()
        log.clear()

    run(story)


def test_a_silent_or_leaving_stranger_is_not_logged(
    authority: DevAuthority, log: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Probes that only connect are ended and not complained about: they come every second."""
    monkeypatch.setattr("quorate.node.security.security._LISTENER_HANDSHAKE_SECONDS", 0.05)

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port:
            _, leaving = await asyncio.open_connection("127.0.0.1", port)
            leaving.close()
            reader, silent = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.suppress(ConnectionError):
                assert await reader.read() == b""
            silent.close()
            await eventually(lambda: not len(listener.clients))
            assert log.text == ""

    run(story)


def test_garbage_that_begins_like_tls_is_bounded_and_refused(
    authority: DevAuthority, log: pytest.LogCaptureFixture
) -> None:
    """Nonsense behind a first byte of TLS ends the connection, however long it is."""

    async def story() -> None:
        listener = Listener(authority)
        async with listening(listener.connect) as port:
            for garbage in (b"\x16" * 1000, b"\x16\x03\x01\x40\x00" + bytes(1 << 18)):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(garbage)
                with contextlib.suppress(ConnectionError):
                    assert len(await reader.read()) < 100  # an alert
                writer.close()
            await eventually(lambda: not len(listener.clients))
            assert log.text.count("refused 127.0.0.1") >= 1
            assert not listener.server.named("client_received")
            log.clear()

    run(story)


def test_the_pacer_runs_one_step_a_round_in_order() -> None:
    """Between two handshakes everything else that is ready gets its turn."""

    async def story() -> None:
        pacer, ran = Pacer(), []
        for number in range(3):
            pacer.run(lambda n=number: ran.append(n))
        seen = []
        while len(ran) < 3:
            await asyncio.sleep(0)
            seen.append(len(ran))
        assert ran == [0, 1, 2]
        assert sorted(set(seen)) in ([1, 2, 3], [0, 1, 2, 3])  # never two in one round

    run(story)


def test_a_handshake_that_has_begun_ends_before_a_burst_of_new_ones(
    authority: DevAuthority,
) -> None:
    """Then its records pass however they are cut: several in a chunk, and one in two."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = client_context(authority, authority.client())

    async def story() -> None:
        client = context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1")
        listener, others = Listener(authority), []
        near, far = socket.socketpair()
        with near, far:
            transport, protocol = Gone(near), listener.connect()
            transport.get_write_buffer_size = int
            protocol.connection_made(transport)
            with pytest.raises(ssl.SSLWantReadError):
                client.do_handshake()
            protocol.data_received(outgoing.read())
            for _ in range(10):
                listener.security._pacer.run(lambda: others.append(1))
            await asyncio.sleep(0)
            incoming.write(far.recv(1 << 16))
            for part in (b"a", b"b", b"c"):
                client.write(part)
            sent = outgoing.read()
            protocol.data_received(sent[:-1])
            await asyncio.sleep(0)
            protocol.data_received(sent[-1:])
            assert [each[2] for each in listener.server.named("client_received")] == [b"ab", b"c"]
            assert not others
            protocol.connection_lost(None)

    run(story)


def test_every_reason_has_a_message() -> None:
    """Reasons that we know have sentences, others are passed on, and none is empty."""
    error = ssl.SSLError(1, "[SSL: SOMETHING_NEW] something new")
    error.reason = "SOMETHING_NEW"
    assert why(error, serving=True) == "TLS failed: something new"
    error.reason = "TLSV13_ALERT_CERTIFICATE_REQUIRED"
    assert why(error, serving=False) == "it wants a certificate, and we have shown none"
    refused = ssl.SSLCertVerificationError("x")
    refused.verify_code, refused.verify_message = 99, "odd"
    assert why(refused, serving=True) == "its certificate is refused: odd"
    assert why(ConnectionError("gone"), serving=True) == "TLS failed: gone"
    assert tls_transport._HANDSHAKE_BYTES_MAX < 1 << 20


class Gone(asyncio.Transport):
    """A connection whose other side has reset it, which nobody has noticed yet."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__({"socket": sock})
        self.is_aborted = False

    def is_closing(self) -> bool:
        return self.is_aborted

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Nothing is written."""

    def write_eof(self) -> None:
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")

    def abort(self) -> None:
        self.is_aborted = True


def test_whoever_is_gone_before_it_is_refused_is_dropped(authority: DevAuthority) -> None:
    """asyncio raises where uvloop does not; in the middle of a turn that would cost its rest."""

    async def story() -> None:
        listener = Listener(authority)
        with socket.socket() as sock:
            transport, protocol = Gone(sock), listener.connect()
            protocol.connection_made(transport)
            protocol.data_received(b"plaintext")
            assert transport.is_aborted
            protocol.connection_lost(None)

    run(story)


def test_a_dial_that_is_cancelled_as_it_connects_raises_nothing_later() -> None:
    """uvloop closes it without a word to the protocol; an error in a timer would stop the node."""
    uvloop = pytest.importorskip("uvloop")
    errors, refusals = [], []

    async def story() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context))

        class Cancelling(asyncio.Protocol):
            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                dial.cancel()

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        options = tls_transport.TlsOptions(context, False, 0.05, lambda *it: refusals.append(it))
        protocol = tls_transport.TlsProtocol(Cancelling(), options)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            dial = loop.create_task(loop.create_connection(lambda: protocol, *silent.getsockname()))
            await eventually(lambda: refusals)

    uvloop.run(story())
    assert errors == []
