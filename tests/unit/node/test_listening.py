"""Addresses that are not there yet are waited for; whatever else is wrong with them is an error."""

import asyncio
import errno
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from quorate.node.listeners import binding as listening
from quorate.node.listeners.binding import bind, serve

LATE_NAME = socket.gaierror(socket.EAI_AGAIN, "try again")
LATE_ADDRESS = OSError(errno.EADDRNOTAVAIL, "cannot assign requested address")
NONE_OF_SEVERAL = OSError("could not bind on any address")


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listening, "_PAUSE_SECONDS", 0)


class Loop:
    """Binds in vain as often as there are errors."""

    def __init__(self, errors: list[OSError]) -> None:
        self.errors: Iterator[OSError] = iter(errors)
        self.seconds = 0.0

    def time(self) -> float:
        self.seconds += 25.0  # each look at the clock is an attempt
        return self.seconds

    async def create_server(self, *_: Any, **options: Any) -> str:
        assert options["start_serving"] is False
        for error in self.errors:
            raise error
        return "bound"


def bind_with(monkeypatch: pytest.MonkeyPatch, *errors: OSError, host: str = "a") -> object:
    loop = Loop([*errors])
    with monkeypatch.context() as patched:
        patched.setattr(asyncio, "get_running_loop", lambda: loop)
        waiting = bind(asyncio.Protocol, [host], 1, "--listen a:1")
        try:
            while True:
                waiting.send(None)  # nothing it waits for takes time
        except StopIteration as end:
            return end.value


@pytest.mark.parametrize("error", [LATE_NAME, LATE_ADDRESS, NONE_OF_SEVERAL])
def test_what_is_not_there_yet_is_waited_for(
    error: OSError, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """One line at once, which says what a typing mistake would need, then one a minute."""
    assert bind_with(monkeypatch, *[error] * 5) == "bound"
    assert "waiting for --listen a:1: " in caplog.text
    assert "typo" in caplog.text
    assert len(caplog.records) == 3  # of five attempts, 25 s apart


@pytest.mark.parametrize(
    ("error", "host"),
    [
        (OSError(errno.EADDRINUSE, "address already in use"), "a"),
        (OSError(errno.EACCES, "permission denied"), "a"),
        (LATE_ADDRESS, "0.0.0.0"),  # every interface: none will ever have it
    ],
)
def test_what_waiting_does_not_help_is_reported_at_once(
    error: OSError, host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The flag, the address, the reason, and what to do."""
    with pytest.raises(OSError, match=r"cannot listen on --listen a:1: .*; free this port"):
        bind_with(monkeypatch, error, host=host)


def test_nobody_is_let_in_before_all_is_bound() -> None:
    """A bound address refuses connections until the node serves there."""

    async def story() -> None:
        server = await bind(asyncio.Protocol, ["127.0.0.1"], 0, "--listen")
        address = server.sockets[0].getsockname()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(*address)
        await serve(server, "--listen")
        _, writer = await asyncio.open_connection(*address)
        writer.transport.abort()
        server.close()

    asyncio.run(story())
