"""Three whole servers with a cap on data, and a raw client at each."""

import struct

from quorate.objects.classes import register
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.log_state import LEVEL_MAX
from quorate.service.controls import SetLimits
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from support.server_trio import WALL_MS, Trio

CAP = 1 << 20
FULL = ErrorCode.QUOTA_EXCEEDED


class Capped(Trio):
    """Three servers with these caps, and a client at each."""

    def __init__(self, caps=(CAP, CAP, CAP), classes=()):
        self.output = b""
        self.closed = []
        service = ServiceSettings(objects=tuple(map(register, classes)))
        super().__init__(self._collect, settings=ServerSettings(service=service))
        for server, cap in zip(self.servers.values(), caps, strict=True):
            server.control(SetLimits(LEVEL_MAX, cap))
        self.now_ms = 1_000
        self.pass_ms(200)
        self.clients = dict(zip(self.servers, self.connect(3), strict=True))
        self.pass_ms(40)

    def _collect(self, turn):
        self.output += b"".join(data for _, data in turn.writes)
        self.closed += [each.reason for each in turn.closed_connections]

    def pass_ms(self, duration_ms):
        for _ in range(duration_ms // 20):
            self.now_ms += 20
            for server in self.servers.values():
                server.tick(self.now_ms, WALL_MS + self.now_ms)
            self.settle()

    def send(self, *parts, node=2, is_one_chunk=True):
        """Pipeline requests; return the error codes of those answered, in order."""
        server, connection = self.clients[node]
        frames = [part.frame(xid) for xid, part in enumerate(parts, 1)]
        self.output, self.closed, replies = b"", [], []
        for chunk in [b"".join(frames)] if is_one_chunk else frames:
            server.client_received(connection, chunk, self.now_ms)
        while len(replies) < len(parts) and not self.closed:
            self.pass_ms(20)
            while self.output:
                size = 4 + int.from_bytes(self.output[:4])
                replies.append(wire.decode_reply(self.output[:size]))
                self.output = self.output[size:]
        assert [reply.xid for reply in replies] == list(range(1, len(replies) + 1))
        return [reply.error for reply in replies]

    def resume(self, *parts, node, old_node=2):
        """Move a client's session, with requests right behind the handshake; return their codes."""
        server, connection = self.clients[old_node]
        sessions = server.service.tree.sessions.values()
        session = next(each for each in sessions if each.owner.connection == connection)
        hello = struct.pack(">iiqiqi", 44, 0, 0, 30_000, session.session_id, 16) + session.password
        self.connections += 1
        server, connection = self.clients[node] = self.servers[node], self.connections
        server.client_opened(connection, "127.0.0.1")
        self.output = b""
        server.client_received(
            connection, hello + b"".join(part.frame(1) for part in parts), self.now_ms
        )
        self.pass_ms(100)
        frames = []
        while self.output:
            size = 4 + int.from_bytes(self.output[:4])
            frames.append(self.output[:size])
            self.output = self.output[size:]
        return [wire.decode_reply(frame).error for frame in frames[1:]]

    def fill(self):
        assert self.send(wire.create(b"/big", bytes(CAP // 2)), wire.create(b"/locks")) == [0, 0]
        assert self.send(*[wire.create(b"/%d" % n) for n in range(1_100)])[-1] == FULL
        return self

    def health(self, key):
        return [server.health()[key] for server in self.servers.values()]

    @property
    def size(self):
        return max(self.health("data_used_bytes"))
