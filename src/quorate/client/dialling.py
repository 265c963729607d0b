"""Helpers for the connections of both clients: addresses, error texts, and sockets after a fork."""

from __future__ import annotations

import ipaddress
import os
import random
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.client.core.host_selector import Endpoint

NO_ADDRESS: Final = "its name has no address"
CLOSED_BY_NODE: Final = "it closed the connection"
CLOSED_IN_HANDSHAKE: Final = f"{CLOSED_BY_NODE} during the TLS handshake"

READ_BYTES: Final = 1 << 16
"""The size of one socket read. From 128 KiB on, malloc would map and unmap memory for each."""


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
    if isinstance(error, ConnectionResetError) and not error.args:  # how asyncio says this
        return CLOSED_IN_HANDSHAKE
    return (error.strerror if isinstance(error, OSError) else "") or str(error)


def replace_descriptor(descriptor: int) -> None:
    """In a forked child, drop an inherited socket by putting a dummy socket at its descriptor.

    Closing it through asyncio would unregister it from the epoll set, which the parent shares.
    """
    with suppress(OSError), socket.socket(socket.AF_UNIX) as unconnected:
        os.dup2(unconnected.fileno(), descriptor, inheritable=False)
