"""systemd notifications: readiness, shutdown, status and watchdog (sd_notify(3)).

Sends datagrams to ``NOTIFY_SOCKET``, if set. With ``WatchdogSec``, systemd restarts a process that
stops reporting, so call ``alive`` only from the event loop and only after progress.

Invariant: a notification never stops or delays the node; a full or missing socket is ignored.
"""

import asyncio
import socket
from collections.abc import Coroutine, Mapping
from typing import Any

_STATUS_CHARACTERS_MAX = 500
_PATIENCE_SECONDS = 5.0


class ServiceManager:
    """The service manager that started this process, if one did.

    Args:
        environ: the process's environment.
        pid: the process's id: a watchdog is meant for one process.
    """

    def __init__(self, environ: Mapping[str, str], pid: int) -> None:
        self._socket: socket.socket | None = None
        self._address = environ.get("NOTIFY_SOCKET", "")
        if self._address.startswith("@"):
            self._address = "\0" + self._address[1:]
        if self._address:
            flags = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
            self._socket = socket.socket(socket.AF_UNIX, flags)
        self.watchdog_seconds = _watchdog_seconds(environ, pid) if self._socket else 0.0
        self._status = ""

    def ready(self) -> None:
        """The node listens; what depends on it may start."""
        self._send("READY=1")

    def stopping(self) -> None:
        """A clean stop has started."""
        self._send("STOPPING=1")

    def alive(self) -> None:
        """Progress was made since the last time."""
        if self.watchdog_seconds:
            self._send("WATCHDOG=1")

    def status(self, text: str) -> None:
        """What ``systemctl status`` shows; sent when it changed."""
        text = text[:_STATUS_CHARACTERS_MAX].replace("\n", " ")
        if text != self._status:
            self._status = text
            self._send(f"STATUS={text}")

    def close(self) -> None:
        """Close the socket."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _send(self, message: str) -> None:
        if self._socket is None:
            return
        try:
            self._socket.sendto(message.encode(), self._address)
        except OSError:
            return  # the manager is busy or gone; it will miss the next report too, and act


async def report_while_waiting[T](
    work: Coroutine[Any, Any, T],
    manager: ServiceManager,
    patience_seconds: float = _PATIENCE_SECONDS,
) -> T:
    """Run a start-up step that needs peers; report ready if it takes long.

    The founders of a cluster wait for each other. If their units did too, an operator who starts
    them one after another would wait forever for the first.
    """
    task = asyncio.ensure_future(work)
    try:
        if not (await asyncio.wait({task}, timeout=patience_seconds))[0]:
            manager.ready()
            manager.status("waits for other nodes of its cluster")
        while not task.done():
            manager.alive()
            await asyncio.wait({task}, timeout=manager.watchdog_seconds / 3 or None)
        return task.result()
    finally:
        task.cancel()
        manager.close()


def _watchdog_seconds(environ: Mapping[str, str], pid: int) -> float:
    """The watchdog interval; 0 if it is disabled."""
    meant_for, microseconds = environ.get("WATCHDOG_PID", ""), environ.get("WATCHDOG_USEC", "")
    if not microseconds.isdecimal() or (meant_for and meant_for != str(pid)):
        return 0.0
    return int(microseconds) / 1_000_000
