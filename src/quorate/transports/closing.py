"""Tells an orderly close of a TCP connection from a reset, and chooses between the two.

The hang-up timeout depends on the difference (``service/sessions/hangups.py``). The kernel closes
the sockets of a dead process in order, unless they have unread data.
"""

import errno
import socket
import struct
import sys
from contextlib import suppress
from typing import Final

_NO_LINGER: Final = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)


def reset_at_close(sock: socket.socket | None) -> None:
    """Make the close of this socket a reset. One that is closed or broken stays as it is."""
    if sock is not None:
        with suppress(OSError, ValueError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)


def was_closed_in_order(sock: socket.socket) -> bool:
    """Whether the end of the stream, which has just been read, is the peer's orderly close.

    A reset also reads as the end of the stream once a failed send has taken its error. But only an
    orderly close leaves the socket connected. If a reply to the closed peer has since caused a
    reset, Linux shows that order of events with the pending error ``EPIPE``.
    """
    with suppress(OSError):
        sock.getpeername()
        return True
    with suppress(OSError):
        pending = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return pending == errno.EPIPE and sys.platform == "linux"
    return False
