"""A server that speaks just enough of ZooKeeper's protocol to check a load generator.

It answers each write when the script says so, rightly unless told otherwise, and keeps account of
how long it can have taken. It runs in a thread of its own.
"""

import heapq
import selectors
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Self

CREATE, SET, CLOSE = 1, 5, -11
REQUEST = struct.Struct(">iii")  # length, xid, opcode
REPLY = struct.Struct(">iiqi")  # length, xid, zxid, error
STAT = struct.Struct(">qqqqiiiqiiq")

Delay = Callable[[int, float], float]
"""Seconds to wait with the answer to a write, from its number and the time since the first."""


class Client:
    """One connection."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.buffer = b""
        self.is_greeted = False
        self.answered_at = 0.0
        self.asked_after = 0.0  # the open write was sent after this; 0: none is open


class ScriptedServer:
    """Context manager; ``address`` is where it listens.

    Args:
        delay: when writes are answered.
        spoil: may change (xid, zxid, error, version) of the answer to a write with this number.
    """

    def __init__(
        self,
        delay: Delay = lambda number, seconds: 0.0,
        spoil: Callable[[int, list[int]], None] = lambda number, answer: None,
    ) -> None:
        self._delay, self._spoil = delay, spoil
        self._selector = selectors.DefaultSelector()
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1000)
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._due: list[tuple[float, int, Client, bytes]] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="scripted-server")
        self._versions: Counter[bytes] = Counter()
        self._first = 0.0
        self._zxid = self._writes = self._order = 0
        # For a client with one request at a time: from the answer before a write to the request
        # after it. The client's own reading lies within, however busy the machine is.
        self.at_most_ms: list[float] = []
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(10)
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()  # type: ignore[union-attr]
        self._selector.close()

    def _run(self) -> None:
        while not self._stop.is_set():
            now = time.monotonic()
            while self._due and self._due[0][0] <= now:
                _, _, client, answer = heapq.heappop(self._due)
                self._send(client, answer)
            wait = min(0.05, self._due[0][0] - now) if self._due else 0.05
            for key, _ in self._selector.select(wait):
                if key.data is None:
                    sock, _ = self._listener.accept()
                    self._selector.register(sock, selectors.EVENT_READ, Client(sock))
                else:
                    self._receive(key.data)

    def _send(self, client: Client, answer: bytes) -> None:
        client.answered_at = time.monotonic()
        try:
            client.socket.sendall(answer)
        except OSError:
            self._stop.wait(0)  # it has left with a request on its way

    def _receive(self, client: Client) -> None:
        if client.asked_after:
            self.at_most_ms.append((time.monotonic() - client.asked_after) * 1000)
            client.asked_after = 0.0
        try:
            chunk = client.socket.recv(1 << 18)
        except OSError:
            chunk = b""
        if not chunk:
            self._selector.unregister(client.socket)
            client.socket.close()
            return
        data, at, answers = client.buffer + chunk, 0, []
        while len(data) - at >= 4 and len(data) - at >= 4 + int.from_bytes(data[at : at + 4]):
            length = int.from_bytes(data[at : at + 4])
            answers.append(self._answer(client, data[at : at + 4 + length]))
            at += 4 + length
        client.buffer = data[at:]
        if any(answers):
            self._send(client, b"".join(answers))

    def _answer(self, client: Client, frame: bytes) -> bytes:
        """What to say at once; nothing if that comes later."""
        if not client.is_greeted:
            client.is_greeted = True
            return struct.pack(">iiiqi16sb", 37, 0, 30_000, 1, 16, bytes(16), 0)
        _, xid, opcode = REQUEST.unpack_from(frame)
        self._zxid += 1
        length = int.from_bytes(frame[12:16])
        path = frame[16 : 16 + length]
        if opcode != SET:
            body = frame[12 : 16 + length] if opcode == CREATE else b""
            return REPLY.pack(16 + len(body), xid, self._zxid, 0) + body
        client.asked_after = client.answered_at
        self._versions[path] += 1
        answer = [xid, self._zxid, 0, self._versions[path]]
        self._spoil(self._writes, answer)
        xid, zxid, error, version = answer
        size = int.from_bytes(frame[16 + length : 20 + length])
        stat = STAT.pack(1, zxid, 0, 0, version, 0, 0, 0, size, 0, 1)
        now = time.monotonic()
        self._first = self._first or now
        delay = self._delay(self._writes, now - self._first)
        self._writes += 1
        reply = REPLY.pack(16 + len(stat), xid, zxid, error) + stat
        if not delay:
            return reply
        self._order += 1
        heapq.heappush(self._due, (now + delay, self._order, client, reply))
        return b""
