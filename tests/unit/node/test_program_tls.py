"""The TLS of clients and workers: a protocol hears only of a connection that is secured."""

import asyncio
import contextlib
import re
import socket
import ssl

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.config.tls import server_context
from quorate.client.dialling import error_text
from quorate.transports.dialling import dial
from quorate.transports.tls import ProgramTls
from support.certificates import client_context
from support.ports import HOST

from .fakes import PATIENCE_SECONDS, eventually, run, settle


class Side(asyncio.Protocol):
    """Records its calls; ``greeting`` is sent as soon as it is connected."""

    def __init__(self, greeting=b""):
        self.greeting, self.transport, self.received = greeting, None, b""
        self.ends, self.is_paused = [], False

    def connection_made(self, transport):
        self.transport = transport
        transport.write(self.greeting)

    def data_received(self, data):
        assert self.transport is not None
        self.received += data

    def pause_writing(self):
        self.is_paused = True

    def resume_writing(self):
        self.is_paused = False

    def connection_lost(self, exc):
        self.ends.append(exc)


@pytest.fixture
def contexts(tmp_path):
    """The client's and the server's."""
    authority = DevAuthority(tmp_path / "certs")
    pair = authority.node(1)
    return client_context(authority, None), server_context(pair.cert, pair.key, "", "")


@contextlib.asynccontextmanager
async def serving(side, context, seconds=PATIENCE_SECONDS):
    """Yields the address. No callback may fail meanwhile, and all connections must end."""
    loop, errors, made = asyncio.get_running_loop(), [], []
    loop.set_exception_handler(lambda _, context: errors.append(context))

    def connect():
        made.append(ProgramTls(side, context, None, seconds))
        return made[-1]

    with contextlib.closing(await loop.create_server(connect, HOST, 0)) as server:
        yield server.sockets[0].getsockname()
        await settle()
        await eventually(lambda: all(each.is_closing() for each in made))
        await settle()
    assert not errors


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_bytes_pass_whole_and_a_slow_reader_pauses_the_writer(contexts, version):
    """Both sides may speak first. A close is no error."""
    shown = contexts[1]
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    trusting.maximum_version, large = version, bytes(range(256)) * 60_000

    async def story():
        client, server = Side(b"hello"), Side(b"welcome")
        async with serving(server, shown) as address:
            assert await dial(client, address, trusting, HOST) is client.transport
            await eventually(lambda: (client.received, server.received) == (b"welcome", b"hello"))
            server.transport.pause_reading()
            client.transport.write(large)
            await eventually(lambda: client.is_paused)
            server.transport.resume_reading()
            client.transport.close()
            await eventually(lambda: client.ends and server.ends)
        assert server.received == b"hello" + large
        assert (client.ends, server.ends) == ([None], [None])

    run(story)


def test_a_server_of_another_name_gets_nothing(contexts):
    """Neither protocol hears of the attempt."""

    async def story():
        client, server = Side(b"a password"), Side()
        async with serving(server, contexts[1]) as address:
            with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
                await dial(client, address, contexts[0], "another.example")
        assert [(side.transport, side.ends) for side in (client, server)] == [(None, [])] * 2

    run(story)


def test_a_damaged_record_is_an_error_and_no_close(contexts):
    """A lease survives the node's close. And the node must not hear of the end first."""

    async def story():
        client, server = Side(), Side()
        async with serving(server, contexts[1]) as address:
            transport = await dial(client, address, contexts[0], HOST)
            await eventually(lambda: server.transport)
            server.transport.pause_reading()
            theirs = server.transport.get_extra_info("socket").dup()
            with theirs, transport.get_extra_info("socket").dup():  # as a client keeps one
                theirs.send(b"\x17\x03\x03\x00\x20" + bytes(32))
                await eventually(lambda: client.ends)
                assert theirs.recv(1000)  # the alert
                with pytest.raises(BlockingIOError):
                    theirs.recv(1000)
            server.transport.abort()
        assert isinstance(*client.ends, ssl.SSLError)

    run(story)


@pytest.mark.parametrize("sent", [b"", b"\x16\x03", b"GET / HTTP/1.1\r\n\r\n"])
def test_a_caller_without_a_handshake_is_dropped(contexts, sent):
    """Also one that says nothing."""

    async def story():
        async with serving(server := Side(), contexts[1], seconds=0.02) as address:
            with socket.create_connection(address, PATIENCE_SECONDS) as sock:
                sock.sendall(sent)
                assert await asyncio.to_thread(sock.recv, 100) == b""
        assert (server.transport, server.ends) == (None, [])

    run(story)


def test_a_dial_may_be_cancelled_in_any_iteration(contexts):
    """The connection ends, and a protocol that was connected hears of that once."""

    async def story():
        for iterations in range(1000):
            async with serving(Side(), contexts[1]) as address:
                task = asyncio.create_task(dial(client := Side(), address, contexts[0], HOST))
                for _ in range(iterations):
                    await asyncio.sleep(0)
                if is_done := not task.cancel():
                    task.result().abort()
                await asyncio.wait([task])
            assert len(client.ends) == (client.transport is not None)
            if is_done:
                return
        raise AssertionError("no dial has finished")

    run(story)


def test_what_is_written_during_a_write_follows_it(contexts):
    """``pause_writing`` starts a turn of the client, which may have more to send."""

    class Nesting(Side):
        def pause_writing(self):
            self.transport.write(b"nested")

    async def story():
        client, server, large = Nesting(), Side(), bytes(12 << 20)
        async with serving(server, contexts[1]) as address:
            transport = await dial(client, address, contexts[0], HOST)
            transport.write(large)
            await eventually(lambda: len(server.received) > len(large))
            transport.abort()
        assert server.received.find(b"nested") == len(large)

    run(story)


@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n"])
def test_a_port_without_tls_is_named_as_the_cause(contexts, answer):
    """Such a server closes, or answers in its own protocol."""

    class Plain(Side):
        def data_received(self, _data):
            self.transport.write(answer)
            self.transport.close()

    async def story():
        loop = asyncio.get_running_loop()
        with contextlib.closing(await loop.create_server(Plain, HOST, 0)) as server:
            with pytest.raises(OSError, match=r"closed|SSL") as raised:
                await dial(Side(), server.sockets[0].getsockname(), contexts[0], HOST)
            await settle()
        assert re.search(r"check (that this|the) port", error_text(raised.value))

    run(story)
