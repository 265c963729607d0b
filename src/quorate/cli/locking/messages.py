"""What the wrapper, the watchdog and the bystander tell each other: a kind and three numbers."""

import os
import socket
import struct
from contextlib import suppress

DEADLINE = b"d"
"""To the watchdog: when to send SIGKILL. End of file means: stop the command now."""
SIGNAL = b"s"
"""Through the watchdog to the bystander: the wrapper got a signal; its number, sender and time."""
SHARED, ALONE = b"w", b"u"
"""From the bystander: whether it got that signal too; its number and sender."""
EXITED, STOPPED = b"e", b"x"
"""To the wrapper: the command ended by itself, or the watchdog stopped it; its return code, and
the number of processes that it left behind and that were stopped."""

_MESSAGE = struct.Struct("cqqq")
_SOCKETS_MAX = 253  # Linux passes no more in one message


def send(channel: int, kind: bytes, first: int, second: int = 0, third: int = 0) -> bool:
    """Return False if the other side has ended or its queue is full."""
    with suppress(BlockingIOError, ConnectionError):
        return bool(os.write(channel, _MESSAGE.pack(kind, first, second, third)))
    return False


def send_deadline(channel: socket.socket, due_ms: int, sockets: list[int]) -> None:
    """Send ``DEADLINE`` with copies of these descriptors, unless that is impossible now."""
    with suppress(OSError):  # the last deadline stays in force
        socket.send_fds(channel, [_MESSAGE.pack(DEADLINE, due_ms, 0, 0)], sockets[:_SOCKETS_MAX])


def receive_with_sockets(
    channel: socket.socket,
) -> tuple[tuple[bytes, int, int, int] | None, list[int]]:
    """Like ``receive``; the caller must close the descriptors."""
    try:
        data, sockets, _, _ = socket.recv_fds(channel, _MESSAGE.size, _SOCKETS_MAX)
    except ConnectionResetError:
        return None, []
    return _MESSAGE.unpack(data) if data else None, sockets


def receive(channel: int) -> tuple[bytes, int, int, int] | None:
    """The next message; None at the end."""
    try:
        data = os.read(channel, _MESSAGE.size)
    except ConnectionResetError:  # the other side left messages unread; its own follow the error
        data = os.read(channel, _MESSAGE.size)
    return _MESSAGE.unpack(data) if data else None
