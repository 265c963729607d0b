"""Thousands of sessions in one thread that costs little: one epoll loop, frames made beforehand.

For measurements of nodes with many clients (``scale.py``). A member of the crowd pings when a third
of its timeout has passed, as real clients do, may watch a znode, and otherwise sends nothing. When
its node closes the connection it goes to the next one with its session; a session that is refused
ends the measurement.
"""

import errno
import select
import socket
import struct
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.protocol.zookeeper import OpCode, Xid, encode_request
from quorate.protocol.zookeeper_client import Part, get

PING: Final = encode_request(Xid.PING, OpCode.PING)
HEAD: Final = struct.Struct(">ii")  # length, xid
HANDSHAKE: Final = struct.Struct(">iiqiqi16s")
CONNECTED: Final = struct.Struct(">iiiqi16s")
_AT_ONCE = 200  # handshakes under way


class Member:
    """One session: where it is, who it is, and what was received of an unfinished frame."""

    __slots__ = ("buffer", "identity", "is_open", "password", "server", "socket")

    def __init__(self, server: int) -> None:
        self.server = server
        self.identity, self.password = 0, bytes(16)
        self.socket: socket.socket
        self.buffer = b""
        self.is_open = False


class Crowd:
    """All sessions, spread evenly over the servers.

    Args:
        servers: ``HOST:PORT`` of each node.
        size: how many sessions.
        timeout_ms: session timeout; each session pings every third of it.
    """

    def __init__(self, servers: list[str], size: int, timeout_ms: int) -> None:
        self.pings = self.events = self.replies = self.moves = 0
        self.last_event_at = 0.0
        self.open = 0
        self._epoll = select.epoll()
        self._members: dict[int, Member] = {}
        self._timeout_ms = timeout_ms
        self._ping_every = timeout_ms / 3000
        self._turns: deque[tuple[float, Member]] = deque()  # who pings next, and when
        self._addresses = [
            (h, int(p)) for h, _, p in (server.rpartition(":") for server in servers)
        ]
        for number in range(size):
            member = Member(number % len(servers))
            self._dial(member)
            self._turns.append((time.monotonic() + self._ping_every, member))
            while number - self.open > _AT_ONCE:
                self.run(0.001)
        self.wait_open(size)

    def run(self, seconds: float) -> None:
        """Take what comes and ping whose turn it is, for so long."""
        end = time.monotonic() + seconds
        turns = self._turns
        while (now := time.monotonic()) < end:
            while turns and turns[0][0] <= now:
                _, member = turns.popleft()
                if member.is_open:
                    self._send(member, PING)
                turns.append((now + self._ping_every, member))
            until = min(end, turns[0][0]) if turns else end
            for descriptor, what in self._epoll.poll(max(0.0, until - time.monotonic())):
                member = self._members[descriptor]
                if what & select.EPOLLOUT:
                    self._send_handshake(member)
                else:
                    self._receive(member)

    def wait_open(self, count: int, seconds: float = 60.0) -> None:
        """Until so many sessions are connected."""
        self._run_until(lambda: self.open >= count, seconds, "sessions")

    def wait_moves(self, count: int, seconds: float = 60.0) -> None:
        """Until so many sessions have lost their connections."""
        self._run_until(lambda: self.moves >= count, seconds, "moves")

    def ask_all(self, part: Part, xid: int, seconds: float = 60.0) -> None:
        """Everybody sends this request; returns when all answers have come."""
        frame = part.frame(xid)
        wanted = self.replies + len(self._members)
        for member in list(self._members.values()):
            self._send(member, frame)
        self._run_until(lambda: self.replies >= wanted, seconds, "answers")

    def watch_all(self, path: bytes, xid: int) -> None:
        """Everybody reads this znode and sets a one-shot watch on it."""
        self.ask_all(get(OpCode.GET_DATA, path, watch=True), xid)

    def wait_events(self, count: int, seconds: float = 60.0) -> None:
        """Until so many events have come in all."""
        self._run_until(lambda: self.events >= count, seconds, "events")

    def close(self) -> None:
        """Drop all connections; the sessions end with their timeouts."""
        for member in self._members.values():
            member.socket.close()
        self._epoll.close()

    def _run_until(self, is_done: Callable[[], bool], seconds: float, what: str) -> None:
        deadline = time.monotonic() + seconds
        while not is_done():
            self.run(0.002)
            if time.monotonic() > deadline:
                raise SystemExit(f"not all {what} came within {seconds:g} s")

    # ---- one member ----------------------------------------------------------------------------

    def _dial(self, member: Member) -> None:
        """Begin to connect; a node that refuses is passed over."""
        while True:
            sock = socket.socket()
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if sock.connect_ex(self._addresses[member.server]) in (0, errno.EINPROGRESS):
                break
            sock.close()
            self._pass_over(member)
        member.socket, member.buffer = sock, b""
        self._members[sock.fileno()] = member
        self._epoll.register(sock.fileno(), select.EPOLLOUT)

    def _send_handshake(self, member: Member) -> None:
        hello = (44, 0, 0, self._timeout_ms, member.identity, 16, member.password)
        if self._send(member, HANDSHAKE.pack(*hello)):
            self._epoll.modify(member.socket.fileno(), select.EPOLLIN)

    def _send(self, member: Member, data: bytes) -> bool:
        try:
            member.socket.send(data)
        except OSError:
            self._move(member)
            return False
        return True

    def _move(self, member: Member) -> None:
        """Its node is gone: go elsewhere, session and all."""
        del self._members[member.socket.fileno()]
        member.socket.close()  # which takes it out of the epoll set, too
        if member.is_open:
            member.is_open = False
            self.open -= 1
            self.moves += 1
        self._pass_over(member)
        self._dial(member)

    def _pass_over(self, member: Member) -> None:
        member.server = (member.server + 1) % len(self._addresses)

    def _receive(self, member: Member) -> None:
        try:
            chunk = member.socket.recv(65536)
        except OSError:
            chunk = b""
        if not chunk:
            self._move(member)
            return
        data, at = member.buffer + chunk, 0
        while len(data) - at >= HEAD.size:
            length, xid = HEAD.unpack_from(data, at)
            if len(data) - at < length + 4:
                break
            if not member.is_open:
                self._opened(member, data)
            elif xid == Xid.PING:
                self.pings += 1
            elif xid == Xid.EVENT:
                self.events += 1
                self.last_event_at = time.monotonic()
            else:
                self.replies += 1
            at += length + 4
        member.buffer = data[at:]

    def _opened(self, member: Member, answer: bytes) -> None:
        _, _, timeout_ms, identity, _, password = CONNECTED.unpack_from(answer)
        if not timeout_ms:
            raise SystemExit(f"session {member.identity:#x} was over when it came back")
        member.identity, member.password, member.is_open = identity, password, True
        self.open += 1
