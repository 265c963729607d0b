"""A TCP relay on loopback, with which a test takes one client's connection away."""

from __future__ import annotations

import contextlib
import select
import socket
import threading
from collections.abc import Iterator

from support.ports import HOST, free_ports


class Relay:
    """Listens until it is closed, but a connection gets through only inside ``to``."""

    def __init__(self) -> None:
        self._listener = socket.create_server((HOST, *free_ports(1)))
        self.address = f"{HOST}:{self._listener.getsockname()[1]}"

    def close(self) -> None:
        self._listener.close()

    @contextlib.contextmanager
    def to(self, port: int) -> Iterator[None]:
        """Forward connections to a port, and close them at the end."""
        stop = threading.Event()
        thread = threading.Thread(target=self._serve, args=(port, stop))
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def _serve(self, port: int, stop: threading.Event) -> None:
        while _readable([self._listener], stop):
            with (
                contextlib.suppress(ConnectionError),
                self._listener.accept()[0] as client,
                socket.create_connection((HOST, port), 60) as server,
            ):
                while (source := _readable([client, server], stop)) and (
                    data := source.recv(65536)
                ):
                    (server if source is client else client).sendall(data)


def _readable(sockets: list[socket.socket], stop: threading.Event) -> socket.socket | None:
    while not stop.is_set():
        if ready := select.select(sockets, [], [], 0.02)[0]:
            return ready[0]
    return None
