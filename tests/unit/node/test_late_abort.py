"""asyncio fails if a transport is aborted after it has flushed its output and closed.

That would stop a node, and put a traceback into the log of a program.
"""

import asyncio
import socket
import time
from contextlib import suppress
from unittest.mock import AsyncMock, Mock, patch

import pytest

from quorate.actors.serving import _Connection
from quorate.client.engine import _Link
from quorate.node.listeners import clients
from quorate.node.peers.requests import _AskingSide

from .fakes import FakeServer, eventually, run

OUTPUT = bytes(4 << 20)


def client_of_a_node():
    bounds = clients.ClientBounds(10, 0, 2 * len(OUTPUT))
    connection = clients.ClientListener(FakeServer(), lambda: None, bounds).connect()
    return connection, connection.close


def link_of_a_client():
    with patch.object(_Link, "_dial", AsyncMock()):
        link = _Link(owner := Mock(), asyncio.get_running_loop(), ("", 0))
    owner.on_closed = lambda *_, **__: link.abort()
    return link, None


def caller_of_a_worker():
    connection = _Connection(lambda: Mock(close=lambda _: connection.abort()))
    return connection, None


def request_to_a_peer():
    side = _AskingSide(Mock(**{"_replace.return_value.encode.return_value": b""}), {})
    side.answer.cancel()
    return side, None


@pytest.mark.parametrize(
    "make", [client_of_a_node, link_of_a_client, caller_of_a_worker, request_to_a_peer]
)
def test_a_connection_that_closes_with_buffered_output_is_not_aborted_later(make, monkeypatch):
    """The other side stops sending first, and then reads everything."""

    async def story():
        loop, errors = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        protocol, close = make()
        with socket.create_server(("127.0.0.1", 0)) as server:
            own = socket.create_connection(server.getsockname())
            own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
            other, _ = server.accept()
        with other:
            transport, _ = await loop.create_connection(lambda: protocol, sock=own)
            transport.set_write_buffer_limits(2 * len(OUTPUT))
            transport.write(OUTPUT)
            (close or (lambda: other.shutdown(socket.SHUT_WR)))()
            await eventually(transport.is_closing)
            with suppress(ConnectionResetError):  # a living client never closes in order
                await asyncio.to_thread(lambda: [*iter(lambda: other.recv(1 << 20), b"")])
        await eventually(lambda: own.fileno() < 0)
        monkeypatch.setattr(loop, "time", lambda: time.monotonic() + clients._LINGER_SECONDS)
        loop.call_later(0, (has_run := asyncio.Event()).set)
        await has_run.wait()  # and so has every earlier timer
        assert not errors

    run(story)
