"""Helpers for the connections of both clients: addresses, errors and forks."""

import concurrent.futures.thread  # noqa: F401 - see below
import encodings.idna  # noqa: F401 - a lookup would import both, unknown to a fork (late_imports.py)
import ipaddress
import os
import random
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.client.core.host_selector import Endpoint
from quorate.transports.failures import CLOSED_IN_HANDSHAKE, why

NO_ADDRESS: Final = "its name has no address"
CLOSED_BY_NODE: Final = "it closed the connection"


class SrvName(Endpoint):
    """A name whose SRV records give the nodes and their ports. ``look_up`` blocks."""

    url: str
    look_up: Callable[[str], list[Any]]

    def __str__(self) -> str:
        return self.url


def literal_address(host: str, port: int) -> list[tuple[str, int]]:
    """Return ``[(host, port)]`` if ``host`` is an IP address, or ``[]`` if it must be resolved."""
    try:
        return [(str(ipaddress.ip_address(host)), port)]
    except ValueError:
        return []


def shuffled_addresses(found: Sequence[Any]) -> list[tuple[str, int]]:
    """The addresses and ports in a result of ``getaddrinfo``, in random order."""
    addresses = list(dict.fromkeys((str(info[4][0]), int(info[4][1])) for info in found))
    random.shuffle(addresses)
    return addresses


def error_text(error: Exception) -> str:
    """The operating system's message for an error, which asyncio replaces with its own."""
    if isinstance(error, ConnectionError) and error.errno:
        return os.strerror(error.errno)
    if isinstance(error, ssl.SSLError) and getattr(error, "reason", "") == "WRONG_VERSION_NUMBER":
        return why(error, serving=False)
    if error.args == (CLOSED_IN_HANDSHAKE,):
        return f"{CLOSED_IN_HANDSHAKE}; check that this port speaks TLS"
    return (error.strerror if isinstance(error, OSError) else "") or str(error)


def replace_descriptor(descriptor: int) -> None:
    """In a forked child, drop an inherited socket by putting a dummy socket at its descriptor.

    Closing it through asyncio would unregister it from the epoll set, which the parent shares.
    """
    with suppress(OSError), socket.socket(socket.AF_UNIX) as unconnected:
        os.dup2(unconnected.fileno(), descriptor, inheritable=False)
