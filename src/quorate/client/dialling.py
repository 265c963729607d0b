"""What the connections of both clients share: addresses, messages, and what a fork leaves."""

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
"""From 128 KiB on, the C library maps and unmaps memory for the buffer of every read."""


class SrvName(Endpoint):
    """A name whose SRV records give the nodes and their ports. ``look_up`` blocks."""

    url: str
    look_up: Callable[[str], list[Any]]

    def __str__(self) -> str:
        return self.url


def literal_address(host: str, port: int) -> list[tuple[str, int]]:
    """The host as a list of one address and port; empty if it is a name."""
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
    """Let go of a parent's socket. Closing it through its owner would change the parent's epoll."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as unconnected:
        os.dup2(unconnected.fileno(), descriptor, inheritable=False)
