"""Binds listen addresses, and waits for those that are not available yet.

During boot, name resolution may fail and an interface may get its address late (DHCP, VPN,
container network). The node retries instead of exiting, and logs the address at once in case it is
a typo. Other errors, such as an address in use or a missing permission, are fatal.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Sequence

from quorate.events import LISTEN_WAITS

BACKLOG = 1024
_PAUSE_SECONDS = 0.5
_LOG_AGAIN_SECONDS = 60.0
_EVERY_INTERFACE = ("", "0.0.0.0", "::")


async def bind(
    connect: Callable[[], asyncio.Protocol], hosts: Sequence[str], port: int, what: str
) -> asyncio.Server:
    """Bind a port on some hosts; connections are refused until the server is told to serve.

    Args:
        connect: makes the protocol of a connection.
        hosts: names or IP addresses.
        port: of all of them.
        what: flag and address, for messages.

    Raises:
        OSError: it cannot be bound, and waiting would not help; the message says what to do.
    """
    loop = asyncio.get_running_loop()
    log_at_seconds = loop.time()
    while True:
        try:
            return await loop.create_server(
                connect, hosts, port, backlog=BACKLOG, start_serving=False
            )
        except OSError as error:
            reason = _why_not_yet(error, hosts)
            if not reason:
                raise cannot_listen(what, error) from None
        if loop.time() >= log_at_seconds:
            log_at_seconds += _LOG_AGAIN_SECONDS
            LISTEN_WAITS.log(what=what, reason=reason)
        await asyncio.sleep(_PAUSE_SECONDS)


async def serve(server: asyncio.Server, what: str) -> None:
    """Start accepting connections.

    Raises:
        OSError: another socket already listens on the address.
    """
    try:
        await server.start_serving()
    except OSError as error:
        raise cannot_listen(what, error) from None


def cannot_listen(what: str, error: OSError) -> OSError:
    """Add the address and a remedy to a bind error."""
    reason = error.strerror or error
    return OSError(f"cannot listen on {what}: {reason}; free this port or choose another")


def _why_not_yet(error: OSError, hosts: Sequence[str]) -> str:
    """Describe an error that may be temporary; empty if it is permanent."""
    if isinstance(error, socket.gaierror):
        return f"the name cannot be looked up ({error.strerror})"
    # No errno: asyncio could bind none of several addresses.
    is_absent = error.errno in (errno.EADDRNOTAVAIL, None)
    if is_absent and not all(host in _EVERY_INTERFACE for host in hosts):
        return "no interface of this machine has the address"
    return ""
