"""Points a process and its children at a test server: ``client/stand_ins.py`` and the variables."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from quorate.client import stand_ins, sync
from quorate.client.config.hosts import read_hosts
from quorate.client.config.settings import AUTH_VARIABLE, SERVERS_VARIABLE, TLS_VARIABLES
from quorate.client.errors import AuthFailed
from quorate.errors import UsageError
from quorate.testing.server import QuorateServer

_ADDRESSES: Final[dict[int, str]] = {}  # by ``id``: a user's own fixture may be unhashable
_RESTORED: Final[list[Callable[[], None]]] = []


def address_of(server: QuorateServer) -> str:
    """Where clients without ``hosts`` find a server: with the chroot of ``QUORATE_SERVERS``."""
    return _ADDRESSES.get(id(server), server.hosts)


@contextmanager
def followed(server: QuorateServer) -> Iterator[None]:
    """Send the clients without ``hosts`` to a server, also those of processes that start now."""
    if id(server) in _ADDRESSES:  # a user's fixture passes the plugin's on
        yield
        return
    root, is_named = "", False
    with suppress(UsageError):  # it is not used
        given = read_hosts(stand_ins.unmasked(os.environ.get(SERVERS_VARIABLE)) or "")
        root, is_named = given.root, given.endpoints == read_hosts(server.hosts).endpoints
    _create(server, (stand_ins.chroots() | {root}) - {""})
    address = _ADDRESSES[id(server)] = server.hosts + root
    # A user's fixture that has set the variables for its node also restores them.
    restore = partial(expect, 0) if is_named else _set_variables(address)
    expect(0)
    has_users = "sasl_users" in server._settings  # noqa: SLF001
    try:
        with stand_ins.standing_in(stand_ins.StandIn(server.hosts, has_users)):
            yield
    finally:
        del _ADDRESSES[id(server)]
        restore()
        _RESTORED[:] = [restore]


def _set_variables(address: str) -> Callable[[], None]:
    """Return what restores them."""
    servers, os.environ[SERVERS_VARIABLE] = os.environ.get(SERVERS_VARIABLE), address
    names = (AUTH_VARIABLE, *TLS_VARIABLES)
    saved = {name: os.environ.pop(name) for name in names if name in os.environ}

    def restore() -> None:
        now = os.environ.get(SERVERS_VARIABLE, address)
        _set_servers(servers if now == address else now)  # a fixture may have set it for good
        for name, text in saved.items():
            os.environ.setdefault(name, text)

    return restore


@contextmanager
def restoring() -> Iterator[None]:
    """Enclose a test: an earlier ``monkeypatch`` is undone after the server, to its values."""
    _RESTORED.clear()
    try:
        yield
    finally:
        while _RESTORED:
            _RESTORED.pop()()
        expect(0)


@contextmanager
def expected() -> Iterator[None]:
    """Keep clients without ``hosts`` from their own cluster, also those of new processes."""
    expect(1)
    try:
        yield
    finally:
        expect(-1)


@contextmanager
def unexpected() -> Iterator[None]:
    """Suspend ``expected``."""
    count = len(stand_ins.EXPECTED)
    expect(-count)
    try:
        yield
    finally:
        expect(count)


def expect(change: int) -> None:
    """Change the number of reasons to expect a server."""
    stand_ins.EXPECTED[:] = [None] * (len(stand_ins.EXPECTED) + change)
    _set_servers(os.environ.get(SERVERS_VARIABLE))


def _set_servers(text: str | None) -> None:
    """Set the variable in one step; it is masked if a server is expected and none runs."""
    text = stand_ins.unmasked(text)
    if stand_ins.EXPECTED and not _ADDRESSES and text != "":
        text = stand_ins.masked(text)
    if text is None:
        os.environ.pop(SERVERS_VARIABLE, None)
    else:
        os.environ[SERVERS_VARIABLE] = text


def _create(server: QuorateServer, chroots: set[str]) -> None:
    if chroots:
        with suppress(AuthFailed), sync.connect(server.hosts) as client:  # it may require a login
            for root in sorted(chroots):
                client.ensure(root)
