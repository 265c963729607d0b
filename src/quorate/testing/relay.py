"""A TCP relay on loopback that can partition connections. It runs in a thread of its own.

A partition behaves as in a network: neither side is told. Bytes and the end of the stream are held
back, and arrive when the partition heals. A connection that is both opened and closed during a
partition never reaches its target.

Invariant: the relay buffers at most one chunk for each direction of a connection.
"""

import asyncio
import socket
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final

from quorate.transports.closing import was_closed_in_order

HOST: Final = "127.0.0.1"
_CHUNK_BYTES: Final = 64 << 10


class Link:
    """One relayed connection. Subclasses inspect the bytes to learn who is connected.

    Attributes:
        outer: the socket to the side that dialled.
        inner: the socket to the target.
        is_dropped: the relay has closed ``outer``, or the side that dialled has reset it.
    """

    outer: socket.socket
    inner: socket.socket
    is_dropped = False

    def sent(self, chunk: bytes) -> bytes:
        """Inspect bytes from the side that dialled; return what to pass on now."""
        return chunk

    def answered(self, chunk: bytes) -> bytes:
        """Inspect bytes from the target; return what to pass on now."""
        return chunk


Selector = Callable[[Link], bool]


class Relay:
    """Forwards ports. Every method has taken effect when it returns."""

    def __init__(self) -> None:
        self._loop = asyncio.SelectorEventLoop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._listeners: list[socket.socket] = []
        self._links: set[Link] = set()
        self._partitions: list[Selector] = []
        self._healed = asyncio.Event()
        self._thread = threading.Thread(
            target=self._loop.run_forever, name="quorate-relay", daemon=True
        )
        self._thread.start()

    def forward(self, target_port: int, make_link: Callable[[], Link]) -> int:
        """Open a free port that leads to ``target_port``, and return it."""
        listener = socket.create_server((HOST, 0), backlog=1024)
        listener.setblocking(False)
        self._listeners.append(listener)
        self._call(self._loop.add_reader, listener, self._accept, listener, target_port, make_link)
        return int(listener.getsockname()[1])

    def partition(self, selector: Selector) -> None:
        """Hold back the traffic of the selected links, including future ones."""
        self._call(self._partitions.append, selector)

    def heal(self, selector: Selector) -> None:
        """End the partition that was started with this selector."""

        def heal() -> None:
            self._partitions.remove(selector)
            self._healed.set()
            self._healed.clear()

        self._call(heal)

    def disconnect(self, selector: Selector) -> None:
        """Close the selected links for the side that dialled. The target is not told."""

        def disconnect() -> None:
            for link in filter(selector, self._links):
                link.is_dropped = True
                _shut_down(link.outer)

        self._call(disconnect)

    def close(self) -> None:
        """Close all ports and links, and end the thread."""

        async def close() -> None:
            for listener in self._listeners:
                self._loop.remove_reader(listener)
                listener.close()
            await asyncio.sleep(0)  # a task that has not started would not close its socket
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

        self._run(close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _call(self, function: Callable[..., object], *arguments: object) -> None:
        async def call() -> None:
            function(*arguments)

        self._run(call())

    # ---- in the relay's thread -----------------------------------------------------------------

    def _accept(self, listener: socket.socket, port: int, make_link: Callable[[], Link]) -> None:
        with suppress(BlockingIOError, ConnectionError):
            task = self._loop.create_task(self._serve(make_link(), listener.accept()[0], port))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _serve(self, link: Link, outer: socket.socket, port: int) -> None:
        with outer as link.outer, socket.socket() as link.inner, suppress(OSError):
            self._links.add(link)
            try:
                await self._relay(link, port)
            finally:
                self._links.remove(link)
                _shut_down(link.outer, link.inner)

    async def _relay(self, link: Link, port: int) -> None:
        for sock in (link.outer, link.inner):
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        first = b""
        while not first:
            if not (chunk := await self._receive(link.outer)):
                return
            first = link.sent(chunk)
        if await self._wait_until_healed(link):
            with suppress(BlockingIOError):
                if not link.outer.recv(1, socket.MSG_PEEK):
                    return
        await self._loop.sock_connect(link.inner, (HOST, port))
        await self._loop.sock_sendall(link.inner, first)
        async with asyncio.TaskGroup() as group:
            sending = group.create_task(self._pump(link, link.outer, link.inner, link.sent))
            await self._pump(link, link.inner, link.outer, link.answered)
            sending.cancel()

    async def _pump(
        self,
        link: Link,
        source: socket.socket,
        sink: socket.socket,
        inspect: Callable[[bytes], bytes],
    ) -> None:
        with suppress(OSError):
            while chunk := await self._receive(source):
                chunk = inspect(chunk)
                await self._wait_until_healed(link)
                with suppress(OSError):  # the other direction reports the end of the sink
                    await self._loop.sock_sendall(sink, chunk)
        if source is link.outer and not was_closed_in_order(source):
            link.is_dropped = True  # an orderly close in its place would start a hang-up timer
        await self._wait_until_healed(link)
        if not link.is_dropped:
            with suppress(OSError):
                sink.shutdown(socket.SHUT_WR)

    async def _receive(self, source: socket.socket) -> bytes:
        try:
            return await self._loop.sock_recv(source, _CHUNK_BYTES)
        except OSError:
            return b""

    async def _wait_until_healed(self, link: Link) -> bool:
        """Return whether the link was partitioned."""
        has_waited = False
        while any(selector(link) for selector in self._partitions):
            has_waited = True
            await self._healed.wait()
        return has_waited


def _shut_down(*sockets: socket.socket) -> None:
    """Unlike ``close``, this ends connections that a forked child has inherited."""
    for sock in sockets:
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)
