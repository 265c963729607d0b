"""Minimal blocking clients for each system, connected to a single node."""

import base64
import http.client
import json
import socket
import struct
from collections.abc import Callable

from quorate.protocol import zookeeper_client as wire
from support.ports import HOST

ETCD_PATIENCE_SECONDS = 0.1
"""A put to an etcd node that knows no leader is never answered, so its client must give up."""
PATH = b"/first"
NODE_EXISTS = -110
HELLO = struct.pack(">iiqiqi16s", 44, 0, 0, 30_000, 0, 16, bytes(16))
"""Asks for a new session with a timeout of 30 seconds."""

Connected = tuple[Callable[[], None], Callable[[], None]]
"""A function that writes once, and one that closes the connection."""


class Client:
    """A blocking session of ZooKeeper's protocol."""

    def __init__(self, port: int, *, timeout_seconds: float = 60.0) -> None:
        self.socket = socket.create_connection((HOST, port), timeout_seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self.socket.makefile("rb")
        self.socket.sendall(HELLO)
        self._read()
        self._xid = 0

    def _read(self) -> bytes:
        head = self._stream.read(4)
        if len(head) < 4:
            raise ConnectionError("the server closed the connection")
        return head + self._stream.read(int.from_bytes(head))

    def ask(self, part: wire.Part) -> wire.Reply:
        """Send one request and wait for its answer."""
        self.send([part])
        return self.reply()

    def send(self, parts: list[wire.Part]) -> None:
        """Send requests without waiting."""
        first = self._xid + 1
        self._xid += len(parts)
        frames = [part.frame(first + place) for place, part in enumerate(parts)]
        self.socket.sendall(b"".join(frames))

    def reply(self) -> wire.Reply:
        """The next answer."""
        return wire.decode_reply(self._read())

    def pipeline(self, parts: list[wire.Part]) -> None:
        """Send all, wait for all; none may fail."""
        self.send(parts)
        for _ in parts:
            reply = self.reply()
            if reply.error:
                raise RuntimeError(f"a request failed: error {reply.error}")

    def close(self) -> None:
        self._stream.close()
        self.socket.close()


def zookeeper_writer(port: int) -> Connected:
    """Connect to one node of ZooKeeper or quorate."""
    client = Client(port, timeout_seconds=30)

    def write() -> None:
        if client.ask(wire.set_data(PATH, b"x")).error:
            raise OSError

    if client.ask(wire.create(PATH)).error not in (0, NODE_EXISTS):
        raise OSError
    return write, client.close


def etcd_writer(port: int) -> Connected:
    """The same for etcd, through its JSON gateway."""
    connection = http.client.HTTPConnection(HOST, port, timeout=ETCD_PATIENCE_SECONDS)
    text = base64.b64encode(PATH).decode()
    body = json.dumps({"key": text, "value": text})

    def write() -> None:
        connection.request("POST", "/v3/kv/put", body)
        answer = connection.getresponse()
        answer.read()
        if answer.status != 200:
            raise OSError

    return write, connection.close


def redis_writer(port: int) -> Connected:
    """The same for Redis' primary."""
    client = socket.create_connection((HOST, port), timeout=5)

    def write() -> None:
        client.sendall(b"SET first 1\r\n")
        if not client.recv(1024).startswith(b"+OK"):
            raise OSError

    return write, client.close


CONNECT = {"zookeeper": zookeeper_writer, "etcd": etcd_writer, "redis": redis_writer}
"""By protocol. They raise OSError or HTTPException where that, or a write later, fails."""
