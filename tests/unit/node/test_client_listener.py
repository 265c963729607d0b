"""Clients' connections: chunks in, one write out, and every bound."""

import asyncio
import socket
import struct
import sys
from unittest.mock import ANY

import pytest

from quorate.node.listeners.clients import ClientBounds, ClientListener
from quorate.protocol.zookeeper import encode_request

from .fakes import FakeServer, dialled, eventually, listening, run, settle

BOUNDS = ClientBounds(connections_max=100, connections_per_address_max=0, buffer_bytes_max=1 << 20)


def wake(wakes: list[int], clients: ClientListener) -> None:
    """Count, and end the turn that a driver would take."""
    wakes.append(1)
    asyncio.get_running_loop().call_soon(clients.end_turn)


def test_events_and_answers() -> None:
    """Open, chunk and close reach the server once each; answers reach the client."""

    async def story() -> None:
        server, wakes = FakeServer(), []
        clients = ClientListener(server, lambda: wake(wakes, clients), BOUNDS)
        async with listening(clients.connect) as port, dialled(port) as (reader, writer):
            writer.write(b"hello")
            await eventually(lambda: server.named("client_received"))
            clients.write(1, b"answer")
            assert await reader.readexactly(6) == b"answer"
            writer.transport.abort()
            await eventually(lambda: server.named("client_closed"))
            client_port = writer.get_extra_info("sockname")[1]
        assert server.events == [
            ("client_opened", 1, "127.0.0.1", client_port, ("127.0.0.1", port)),
            ("client_received", 1, b"hello", ANY),
            ("client_closed", 1, True),
        ]
        assert len(wakes) == 4  # the end of the client's output woke, too
        assert len(clients) == 0
        clients.write(1, b"too late")  # harmless

    run(story)


def test_the_answer_to_a_lone_ping_waits_for_the_next_tick() -> None:
    """Thousands of idle clients would make a turn for each ping; with anything else, one is due."""

    async def story() -> None:
        server, wakes = FakeServer(), []
        clients = ClientListener(server, lambda: wakes.append(1), BOUNDS)
        ping = encode_request(-2, 11)
        async with listening(clients.connect) as port, dialled(port) as (_, writer):
            await eventually(lambda: len(clients))
            before = len(wakes)
            writer.write(ping)
            await eventually(lambda: clients.pinged)
            assert len(wakes) == before
            writer.write(ping + ping)
            await eventually(lambda: len(server.named("client_received")) == 2)
            assert len(wakes) == before + 1
            writer.write(ping)
            await eventually(lambda: len(clients.pinged) == 2)
            clients.deliver_pings()
            assert [event[2] for event in server.named("client_received")] == [ping, ping * 2, ping]

    run(story)


def test_close_sends_what_was_written_first() -> None:
    """A connection told to close delivers its last answer, then ends."""

    async def story() -> None:
        clients = ClientListener(FakeServer(), lambda: None, BOUNDS)
        async with listening(clients.connect) as port, dialled(port) as (reader, _):
            await eventually(lambda: len(clients))
            clients.write(1, b"last words")
            clients.close(1)
            assert await reader.read() == b"last words"
            await eventually(lambda: not len(clients))

    run(story)


def test_a_client_that_stops_sending_still_gets_its_answer() -> None:
    """``echo ruok | nc``: end-of-file arrives before the answer, and the answer is still sent."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: None, BOUNDS)
        async with listening(clients.connect) as port, dialled(port) as (reader, writer):
            writer.write(b"ruok")
            writer.write_eof()
            await eventually(lambda: clients._ending)
            clients.write(1, b"imok")
            clients.end_turn()
            assert await reader.read() == b"imok"

    run(story)


def test_pause_and_resume() -> None:
    """A paused client is not read from until it is resumed."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: None, BOUNDS)
        async with listening(clients.connect) as port, dialled(port) as (_, writer):
            await eventually(lambda: len(clients))
            clients.pause(1)
            writer.write(b"data")
            for _ in range(20):
                await asyncio.sleep(0)
            assert not server.named("client_received")
            clients.resume(1)
            await eventually(lambda: server.named("client_received"))

    run(story)


def test_a_node_that_stops_reads_no_more_requests_whatever_its_server_says() -> None:
    """The server resumes a client that it had paused; its next requests would get no answer."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: None, BOUNDS)
        async with listening(clients.connect) as port, dialled(port) as (_, writer):
            await eventually(lambda: len(clients))
            clients.pause(1)
            clients.pause_all()
            clients.resume(1)
            writer.write(b"too late")
            (connection,) = clients._connections.values()
            assert not connection.transport.is_reading()

    run(story)


def test_congestion_is_logged_and_too_much_unread_output_ends_the_connection() -> None:
    """Above high water the server hears of it; above the cap the connection is aborted."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: None, BOUNDS)
        async with listening(clients.connect) as port:
            sock = socket.socket()
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.setblocking(False)
            await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
            await eventually(lambda: len(clients))
            for _ in range(200):
                clients.write(1, bytes(1 << 17))
                await asyncio.sleep(0)
                if not len(clients):
                    break
            await eventually(lambda: server.named("client_closed"))
            assert ("ClientCongested", 1, True) in server.events
            sock.close()

    run(story)


def test_a_client_that_reads_again_is_uncongested() -> None:
    """Reading clears the congestion."""

    async def story() -> None:
        server = FakeServer()
        bounds = ClientBounds(10, 0, 64 << 20)
        clients = ClientListener(server, lambda: None, bounds)
        async with listening(clients.connect) as port, dialled(port) as (reader, _):
            await eventually(lambda: len(clients))
            clients.write(1, bytes(16 << 20))
            await eventually(lambda: ("ClientCongested", 1, True) in server.events)
            assert len(await reader.readexactly(16 << 20)) == 16 << 20
            await eventually(lambda: ("ClientCongested", 1, False) in server.events)

    run(story)


def test_too_many_connections_are_closed_and_cost_nothing() -> None:
    """The server only counts a connection too many; a place that is free again is given."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: wake([], clients), ClientBounds(10, 2, 1 << 20))
        async with (
            listening(clients.connect) as port,
            dialled(port) as (_, first),
            dialled(port),
        ):
            await eventually(lambda: len(clients) == 2)
            async with dialled(port) as (reader, _):
                assert await _ended(reader)
            assert clients.refused == 1
            assert server.events[2:] == [("ClientRefused",)]
            first.transport.abort()
            await eventually(lambda: len(clients) == 1)
            async with dialled(port):
                await eventually(lambda: len(clients) == 2)
            clients.abort_all()

    run(story)


async def _ended(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read() == b""
    except ConnectionError:
        return True


@pytest.mark.parametrize(
    ("end", "by_client"),
    [
        ("eof", True),
        ("reset", False),
        ("close", False),
        ("abort", False),
        ("close, then reset", False),
    ],
)
def test_the_server_learns_who_ended_a_connection(end: str, by_client: bool) -> None:
    """Only an orderly close by the client may start a hang-up timeout."""

    async def story() -> None:
        server = FakeServer()
        clients = ClientListener(server, lambda: wake([], clients), ClientBounds(9, 0, 64 << 20))
        async with listening(clients.connect) as port, dialled(port) as (_, writer):
            await eventually(lambda: len(clients))
            if end == "close, then reset":
                clients.write(1, bytes(32 << 20))  # keeps the connection open
            if end.startswith("close"):
                clients.close(1)
            if end.endswith("reset"):
                linger = struct.pack("ii", 1, 0)
                writer.get_extra_info("socket").setsockopt(
                    socket.SOL_SOCKET, socket.SO_LINGER, linger
                )
                writer.transport.abort()
            elif end == "eof":
                writer.write_eof()
            elif end == "abort":
                clients.abort_all()
            await eventually(lambda: server.named("client_closed"))
        assert server.named("client_closed") == [("client_closed", 1, by_client)]

    run(story)


def test_only_a_client_that_is_alone_gets_its_turn_at_once() -> None:
    """Clients that take turns share a turn, and one chunk of another client ends the privilege."""
    asked: list[str] = []
    clients = ClientListener(FakeServer(), lambda: asked.append("s"), BOUNDS)
    clients.wake_now = lambda: asked.append("N")
    for conn in (1, 2, 1, 2, 1, 1, 1, 1, 1, 2, 1):
        clients.heard(conn)
    assert "".join(asked) == "sssssssNNss"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells what it has not sent")
def test_a_stopping_node_waits_for_a_client_to_read_what_the_kernel_holds(monkeypatch) -> None:
    """The client has not seen the EOF yet, so its next request must not draw a reset."""
    monkeypatch.setattr("quorate.node.listeners.clients._HALF_CLOSED_SECONDS", 0)

    async def story() -> None:
        clients = ClientListener(FakeServer(), lambda: None, BOUNDS)
        async with listening(clients.connect) as port:
            with socket.socket() as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                client.connect(("127.0.0.1", port))
                await eventually(lambda: len(clients))
                clients.write(1, bytes(20_000))
                clients.close_all()
                await settle()  # for the timer, and the abort that it would begin
                client.sendall(b"request")
                chunks = await asyncio.to_thread(lambda: [*iter(lambda: client.recv(9000), b"")])
            assert sum(map(len, chunks)) == 20_000

    run(story)
