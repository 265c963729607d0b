"""Points a process and its children at a test server: ``client/stand_ins.py`` and the variables."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from quorate.client import stand_ins, sync
from quorate.client.address import parse_hosts
from quorate.client.driver import Driver, open_drivers
from quorate.client.errors import AuthFailed
from quorate.client.hosts import read_hosts
from quorate.client.settings import AUTH_VARIABLE, SERVERS_VARIABLE, TLS_VARIABLES
from quorate.errors import UsageError
from quorate.testing.server import QuorateServer

_ADDRESSES: Final[dict[QuorateServer, str]] = {}
_RESTORED: Final[list[Callable[[], None]]] = []


def address_of(server: QuorateServer) -> str:
    """Where clients without ``hosts`` find a server: with the chroot of ``QUORATE_SERVERS``."""
    return _ADDRESSES.get(server, server.hosts)


def drivers_on(hosts: str) -> list[Driver]:
    """The drivers of this process's open clients that were sent to a server, by whatever means."""
    endpoints = set(parse_hosts(hosts)[0])
    return [each for each in open_drivers() if endpoints & set(each.settings.endpoints)]


@contextmanager
def followed(server: QuorateServer) -> Iterator[None]:
    """Send the clients without ``hosts`` to a server, also those of processes that start now."""
    root = ""
    with suppress(UsageError):  # it is not used
        root = read_hosts(os.environ.get(SERVERS_VARIABLE, "")).root
    _create(server, (stand_ins.chroots() | {root}) - {""})
    address = _ADDRESSES[server] = server.hosts + root
    names = (SERVERS_VARIABLE, AUTH_VARIABLE, *TLS_VARIABLES)
    saved = {name: os.environ.pop(name) for name in names if name in os.environ}
    os.environ[SERVERS_VARIABLE] = address

    def restore() -> None:
        if os.environ.get(SERVERS_VARIABLE) == address:  # else a fixture has set it for good
            del os.environ[SERVERS_VARIABLE]
        for name, text in saved.items():
            os.environ.setdefault(name, text)

    has_users = "sasl_users" in server._settings  # noqa: SLF001
    try:
        with stand_ins.standing_in(stand_ins.StandIn(server.hosts, has_users)):
            yield
    finally:
        _ADDRESSES.pop(server, None)
        restore()
        _RESTORED[:] = [restore]


@contextmanager
def expected() -> Iterator[None]:
    """Keep clients without ``hosts`` from their own cluster during a whole test."""
    _RESTORED.clear()
    try:
        with stand_ins.expecting():
            yield
    finally:
        while _RESTORED:  # an earlier ``monkeypatch`` is undone later, to the server's values
            _RESTORED.pop()()


def _create(server: QuorateServer, chroots: set[str]) -> None:
    if chroots:
        with suppress(AuthFailed), sync.connect(server.hosts) as client:  # it may require a login
            for root in sorted(chroots):
                client.ensure(root)
