"""Helpers for the connections of both clients: addresses, errors, resets and forks."""

import concurrent.futures.thread  # noqa: F401 - see below
import encodings.idna  # noqa: F401 - a lookup would import both, unknown to a fork (late_imports.py)
import errno
import ipaddress
import os
import random
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.client.core.host_selector import Endpoint
from quorate.platforms import IS_POSIX
from quorate.transports.failures import CLOSED_IN_HANDSHAKE, why

NO_ADDRESS: Final = "its name has no address"
CLOSED_BY_NODE: Final = "it closed the connection"

_BROKEN: Final = (
    *(errno.ENOTCONN, errno.EINVAL, errno.ECONNRESET, errno.ECONNABORTED, errno.ENETRESET),
    *(errno.EPIPE, errno.ESHUTDOWN, errno.ENOBUFS, errno.EBADF, errno.ENOTSOCK),
)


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


def is_sound(sock: socket.socket) -> bool:
    """Whether a connected socket is open and has not been reset. Any thread may ask.

    Unlike a read, this sees past unread bytes, and leaves the error for the event loop. Unlike
    ``poll``, it exists everywhere, and on macOS it does not take the node's close for a reset.
    """
    try:
        sock.getpeername()
        if not IS_POSIX:  # Windows remembers the peer, but reports a reset to every sender
            with suppress(BlockingIOError):
                sock.send(b"")
    except OSError as error:
        if error.errno not in _BROKEN and not getattr(error, "winerror", None):
            raise  # from a signal handler
        return False
    return sock.fileno() >= 0  # else another thread closed it, and another socket may have answered


def replace_descriptor(descriptor: int) -> None:
    """In a forked child, drop an inherited socket by putting a dummy socket at its descriptor.

    Closing it through asyncio would unregister it from the epoll set, which the parent shares.
    """
    with suppress(OSError), socket.socket(socket.AF_UNIX) as unconnected:
        os.dup2(unconnected.fileno(), descriptor, inheritable=False)
