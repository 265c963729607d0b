"""A link whose dial runs out of time at the moment in which it connects, as on a busy machine."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from quorate.cluster.addresses import AddressBook, Source
from quorate.node.peers import link
from quorate.protocol.peer import Hello

from .fakes import eventually, run


def test_it_dials_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """asyncio reports the loss of that connection, and uvloop does not."""

    async def story() -> None:
        loop, made, errors = asyncio.get_running_loop(), [], []
        loop.set_exception_handler(lambda _, context: errors.append(context))

        def connected(transport: asyncio.Transport) -> None:
            made.append(transport)
            if len(made) == 1:
                limit._on_timeout()  # no timer can be aimed at this moment

        limit, context, book = asyncio.timeout(None), Mock(), AddressBook()
        limits = iter([limit])
        timed = Mock(wraps=asyncio, timeout=lambda seconds: next(limits, asyncio.timeout(seconds)))
        monkeypatch.setattr(link, "asyncio", timed)
        monkeypatch.setattr(link, "enable_keepalive", connected)
        context.checks.own = Hello("", 1, "", 1, 1, "127.0.0.1:1")
        context.security.dialled = lambda connection, *_: connection
        with socket.create_server(("127.0.0.1", 0)) as silent:
            book.know(Source.LOG, [f"127.0.0.1:{silent.getsockname()[1]}"])
            peer = link.PeerLink(context, 2, book)
            peer.start()
            await eventually(lambda: len(made) == 2)
            peer.close()
        assert errors == []

    run(story)
