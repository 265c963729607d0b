"""A session on plain sockets that reconnects when its connection ends, and checks every answer.

What client libraries hide is visible here: which answers came before the connection broke, and in
which order events and answers arrived. Nothing is sent again: ``ask`` raises ``Lost`` and the
caller knows that the rest may have happened.

Checked for every answer, whatever is asked: the xid is that of the oldest unanswered request, the
zxid never goes back, over changes of node too, and no session ends that was heard within its
timeout.

Blocking, for one thread; only ``cut`` may be called from another.
"""

import contextlib
import math
import random
import select
import socket
import struct
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.zookeeper import AddWatchMode, OpCode, Xid, encode_request
from quorate.protocol.zookeeper_client import CLOSE_SESSION, Part, Reply, decode_reply, get

HANDSHAKE: Final = struct.Struct(">iqiqi16s?")
CONNECTED: Final = struct.Struct(">iiqi16s")
RETRY_SECONDS: Final = 0.05
PARTS_MAX: Final = 500
"""How many requests are sent at once; a node stops reading from a client that does not read."""
UNSERVED_SECONDS: Final = 60.0
"""How long all nodes may refuse a client before that is a failure of its own."""


class Lost(Exception):
    """The connection ended. ``answers`` came before; what is left may have happened or not."""

    def __init__(self, answers: list[Reply]) -> None:
        super().__init__("the connection was lost")
        self.answers = answers


class SessionOver(Exception):
    """The session has ended. What was unanswered happened before its end or never will."""


class Event(NamedTuple):
    """A watch event."""

    kind: int
    path: bytes


class WireSession:
    """A session with these servers.

    Args:
        servers: ``HOST:PORT`` of each node.
        rng: chooses among them.
        report: is called with each violation.
        timeout_ms: session timeout.
    """

    def __init__(
        self,
        servers: list[str],
        rng: random.Random,
        report: Callable[[str], None],
        timeout_ms: int = 10_000,
    ) -> None:
        self.servers, self._rng, self._report = servers, rng, report
        self.timeout_seconds = timeout_ms / 1000
        self.identity, self.password, self.zxid = 0, bytes(16), 0
        self.is_fresh = False  # reads are linearizable as they are
        self.connections = 0
        self.events: list[Event] = []
        self._data_watches: set[bytes] = set()  # one-shot
        self._persistent: dict[bytes, AddWatchMode] = {}
        self._socket: socket.socket | None = None
        self._buffer = b""
        self._xid = 0
        self._heard_from = 0.0  # when the newest answered request was sent
        self._sent_at = 0.0
        self.connect()

    # ---- connecting ----------------------------------------------------------------------------

    def connect(self) -> None:
        """Find a node that takes the session, and set its watches there.

        Raises:
            SessionOver: it has ended; the next ``connect`` opens another one.
            TimeoutError: nobody served it for a minute.
        """
        self.leave()
        deadline = time.monotonic() + UNSERVED_SECONDS
        while not self._try_server(self._rng.choice(self.servers)):
            if time.monotonic() > deadline:
                raise TimeoutError(f"no node served a client for {UNSERVED_SECONDS:g} s")
            time.sleep(RETRY_SECONDS)
        self.connections += 1

    def _try_server(self, server: str) -> bool:
        host, _, port = server.rpartition(":")
        started = time.monotonic()
        try:
            self._socket = socket.create_connection((host, int(port)), 2)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._buffer = b""
            timeout_ms = int(self.timeout_seconds * 1000)
            hello = (0, self.zxid, timeout_ms, self.identity, 16, self.password, False)
            self._socket.sendall(encode_buffer(HANDSHAKE.pack(*hello)))
            answer = self._frame()
        except OSError, EOFError:
            self.leave()
            return False
        _, timeout_ms, identity, _, password = CONNECTED.unpack_from(answer, 4)
        if not timeout_ms:
            self._ended(started)
        self.identity, self.password = identity, password
        self.timeout_seconds = timeout_ms / 1000
        self._heard_from = self._sent_at = started
        return self._arm_again()

    def _ended(self, now: float) -> None:
        """Handle a refused session, which is a violation unless it was silent for its timeout."""
        silent = now - self._heard_from
        if silent < self.timeout_seconds:
            self._report(
                f"session {self.identity:#x} had ended {silent:.2f} s after it was heard; its "
                f"timeout is {self.timeout_seconds:g} s"
            )
        self.leave()
        self.identity, self.password = 0, bytes(16)
        self._data_watches.clear()
        self._persistent.clear()
        raise SessionOver

    def _arm_again(self) -> bool:
        if not (self._data_watches or self._persistent):
            return True
        persistent = [
            [path for path, its_mode in self._persistent.items() if its_mode is mode]
            for mode in AddWatchMode
        ]
        body = struct.pack(">q", self.zxid)
        for paths in (self._data_watches, (), (), *persistent):
            body += struct.pack(">i", len(paths)) + b"".join(map(encode_buffer, paths))
        assert self._socket is not None
        try:
            self._socket.sendall(encode_request(Xid.SET_WATCHES, OpCode.SET_WATCHES2, body))
            self._take_answer()  # behind the events that were missed
        except OSError, EOFError:
            self.leave()
            return False
        return True

    def leave(self) -> None:
        """Drop the connection; the session lives on until its timeout."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def cut(self) -> None:
        """Break the connection, from any thread."""
        found = self._socket
        if found is not None:
            with contextlib.suppress(OSError):
                found.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the session: its ephemerals go at once."""
        self._heard_from = -math.inf  # an answer that is lost leaves a session that is over
        with contextlib.suppress(Lost, SessionOver):
            self.ask(CLOSE_SESSION)
        self.leave()

    # ---- asking --------------------------------------------------------------------------------

    def ask(self, *parts: Part) -> list[Reply]:
        """Send these requests together and wait for all answers.

        Raises:
            Lost: the connection broke; a new one is open already.
            SessionOver: the same, and the session has ended.
        """
        if self._socket is None:
            self.connect()
        assert self._socket is not None
        first = self._xid + 1
        self._xid += len(parts)
        frames = b"".join([part.frame(first + k) for k, part in enumerate(parts)])
        answers: list[Reply] = []
        sent_at = self._sent_at = time.monotonic()
        try:
            self._socket.sendall(frames)
            for k, part in enumerate(parts):
                reply = self._take_answer()
                if reply.xid != first + k:
                    self._report(f"answer {reply.xid} came where {first + k} was due")
                self._note_zxid(reply, part.opcode)
                answers.append(reply)
        except OSError, EOFError:
            self.connect()
            raise Lost(answers) from None
        self._heard_from = sent_at
        return answers

    def _note_zxid(self, reply: Reply, opcode: int) -> None:
        if reply.zxid < self.zxid and opcode != OpCode.ONCE:  # a repeated one has its first zxid
            self._report(f"zxid {reply.zxid} after {self.zxid} in session {self.identity:#x}")
        self.zxid = max(self.zxid, reply.zxid)

    def read(self, part: Part) -> Reply:
        """Read, and retry after a lost connection."""
        return self.read_all(part)[0]

    def read_all(self, *parts: Part) -> list[Reply]:
        """Like ``read``, for several requests to one node, after a ``sync``."""
        syncs = () if self.is_fresh else (Part(OpCode.SYNC, encode_buffer(b"/")),)
        while True:
            with contextlib.suppress(Lost):
                return self.ask(*syncs, *parts)[len(syncs) :]

    def read_children(self, path: bytes, opcode: OpCode) -> dict[bytes, Reply]:
        """Read every child of a znode; return the answers by name."""
        names, answers = self.read(get(OpCode.GET_CHILDREN, path)).names(), []
        for first in range(0, len(names), PARTS_MAX):
            some = names[first : first + PARTS_MAX]
            answers += self.read_all(*(get(opcode, path + b"/" + name) for name in some))
        return dict(zip(names, answers, strict=True))

    def listen(self, seconds: float) -> None:
        """Take events for so long, and keep the session alive.

        Raises:
            SessionOver: the connection broke, and the session has ended.
        """
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            if self._socket is None:
                self.connect()
            assert self._socket is not None
            try:
                if time.monotonic() - self._sent_at > self.timeout_seconds / 3:
                    self._ping()
                if self._buffer or select.select([self._socket], [], [], min(left, 1.0))[0]:
                    self._take()
            except OSError, EOFError, ValueError:
                self.connect()

    def _ping(self) -> None:
        assert self._socket is not None
        self._sent_at = sent_at = time.monotonic()
        self._socket.sendall(encode_request(Xid.PING, OpCode.PING))
        self._note_zxid(self._take_answer(), OpCode.PING)
        self._heard_from = sent_at

    # ---- watches -------------------------------------------------------------------------------

    def watch_data(self, path: bytes) -> None:
        """Remember a one-shot watch that a read has set, for the next connection."""
        self._data_watches.add(path)

    def add_watch(self, path: bytes, mode: AddWatchMode) -> None:
        """Set a persistent watch; it is set again on every connection."""
        part = Part(OpCode.ADD_WATCH, encode_buffer(path) + struct.pack(">i", mode))
        while True:
            with contextlib.suppress(Lost):
                self.ask(part)
                self._persistent[path] = mode
                return

    # ---- bytes ---------------------------------------------------------------------------------

    def _take_answer(self) -> Reply:
        while (reply := self._take()).xid == Xid.EVENT:
            pass  # events may come first
        return reply

    def _take(self) -> Reply:
        """The next frame; an event is put aside and returned all the same."""
        reply = decode_reply(self._frame())
        if reply.xid == Xid.EVENT:
            reader = Reader(reply.body)
            kind, _state = reader.int32(), reader.int32()
            event = Event(kind, reader.string())
            self.events.append(event)
            self._data_watches.discard(event.path)
        return reply

    def _frame(self) -> bytes:
        while len(self._buffer) < 4 or len(self._buffer) < 4 + self._length():
            assert self._socket is not None
            # A ping is sent after one third; the last third is left to find another node.
            self._socket.settimeout(self.timeout_seconds / 3)
            chunk = self._socket.recv(262_144)
            if not chunk:
                raise EOFError
            self._buffer += chunk
        end = 4 + self._length()
        frame, self._buffer = self._buffer[:end], self._buffer[end:]
        return frame

    def _length(self) -> int:
        return int.from_bytes(self._buffer[:4], "big")
