"""A service that answers a client's session core as a test tells it to, in virtual time."""

import random
from typing import NamedTuple

from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.session import SessionCore
from quorate.protocol.handshake import encode_connected, parse_connect
from quorate.protocol.zookeeper import REQUEST_HEADER, STAT, OpCode, Xid, encode_reply

ENDPOINTS = tuple(Endpoint(f"node-{number}", 2181) for number in (1, 2, 3))
PASSWORD = b"0123456789abcdef"


class Asked(NamedTuple):
    """A request as the service sees it."""

    xid: int
    opcode: int
    body: bytes


def stat(zxid=1, version=0, pzxid=0):
    """The wire form of a Stat."""
    return STAT.pack(zxid, zxid, 0, 0, version, 0, 0, 0, 0, 0, pzxid or zxid)


class Story:
    """A client and the one connection it has, or wants.

    Attributes:
        dialled: the nodes that it wanted to reach, in order.
        asked: requests on the present connection, not taken by the test yet.
        handshake: the first frame that it sent there.
        states, finished: what its callers heard.
    """

    def __init__(self, **settings):
        self.now_ms = 1_000
        options = {"timeout_ms": 9_000, "exactly_once": False, "reads_locally": True, **settings}
        self.core = SessionCore(
            SessionSettings(ENDPOINTS, **options), random.Random(4), self.now_ms
        )
        self.dialled, self.asked, self.states, self.finished = [], [], [], []
        self.handshake = None
        self.hung_up = 0
        self.zxid = 0
        self.pass_time(0)

    def turn(self):
        """Carry out what the client wants; gives what it sent."""
        effects = self.core.take()
        self.hung_up += effects.hang_up
        if effects.dial is not None:
            self.dialled.append(effects.dial)
        self.states += effects.states
        self.finished += effects.finished
        out, sent = effects.out, []
        while out:
            size, xid, opcode = REQUEST_HEADER.unpack_from(out)
            if self.handshake is None:
                self.handshake = parse_connect(out[4 : 4 + size])
            else:
                sent.append(Asked(xid, opcode, out[12 : 4 + size]))
            out = out[4 + size :]
        self.asked += sent
        return sent

    def pass_time(self, duration_ms):
        """Let time pass, waking the client exactly when it wants to be woken."""
        end_ms = self.now_ms + duration_ms
        while self.core.deadline_ms is not None and self.core.deadline_ms <= end_ms:
            self.now_ms = max(self.core.deadline_ms, self.now_ms)
            self.core.tick(self.now_ms)
            self.turn()
        self.now_ms = end_ms

    def accept(self, session_id=7, timeout_ms=9_000, password=PASSWORD):
        """Let the connection succeed, and answer the handshake; session 0 refuses it."""
        self.asked.clear()
        self.handshake = None
        self.core.opened(self.now_ms)
        self.turn()
        self.reply_with(encode_connected(timeout_ms, session_id, password, has_read_only=True))

    def break_off(self):
        """The connection ends."""
        self.core.closed("it closed the connection", self.now_ms)
        self.pass_time(100)

    def reply_with(self, data):
        """Bytes from the service."""
        self.core.received(data, self.now_ms)
        self.turn()

    def answer(self, body=b"", error=0, zxid=None):
        """Answer the oldest request; gives it."""
        asked = self.asked.pop(0)
        self.zxid = max(self.zxid, zxid or 0)
        self.reply_with(encode_reply(asked.xid, self.zxid, error, body))
        return asked

    def pong(self):
        """Answer all pings."""
        pings = [asked for asked in self.asked if asked.opcode == OpCode.PING]
        self.asked = [asked for asked in self.asked if asked.opcode != OpCode.PING]
        for _ in pings:
            self.reply_with(encode_reply(Xid.PING, self.zxid))

    def submit(self, request):
        """Ask something."""
        self.core.submit(request, self.now_ms)
        self.turn()
        return request

    def outcome(self, request):
        """What became of it: its value, its error, or None."""
        found = [error or value for asked, value, error in self.finished if asked is request]
        assert len(found) <= 1
        return found[0] if found else None
