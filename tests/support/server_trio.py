"""Three whole coordination servers in one thread, without sockets, disks or time.

What one sends reaches the others at once, and what is to be stored is durable at once. Everything
that a request costs between the bytes that arrive and the bytes that leave happens here, the same
every time; real nodes add system calls, wake-ups and fsyncs.
"""

import struct
from collections.abc import Callable

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.protocol.zookeeper_client import Part
from quorate.replication.turn import Turn
from quorate.service.server import CoordinationServer, ServerSettings

WALL_MS = 1_700_000_000_000
HANDSHAKE = struct.pack(">iiqiqi", 44, 0, 0, 30_000, 0, 16) + bytes(16)


class Trio:
    """Three servers whose messages and persistence are delivered at once, in order.

    ``watch`` is shown every turn that had something in it.
    """

    def __init__(
        self,
        watch: Callable[[Turn], None] = lambda _: None,
        incarnation: int = 1,
        settings: ServerSettings | None = None,
    ) -> None:
        configuration = Configuration.of((1, 2, 3))
        self.servers = {
            node: CoordinationServer(
                node_id=node,
                incarnation=incarnation,
                configuration=configuration,
                recovered=Recovered(),
                restore=lambda _: (),
                settings=settings or ServerSettings(),
                draw=lambda n: n // 2 if n > 1 else 0,
                random_bytes=lambda n: b"p" * n,
                now_ms=0,
                wall_ms=WALL_MS,
            )
            for node in (1, 2, 3)
        }
        self.watch = watch
        self.connections = self.now_ms = 0
        now_ms = 0
        while not all(it.replica.log_state.level for it in self.servers.values()):
            now_ms += 10 if now_ms % 3 else 7
            for node, server in self.servers.items():
                if node == 1 or now_ms > 2_000:
                    server.tick(now_ms, WALL_MS + now_ms)
            self.now_ms = now_ms
            self.settle()

    def leader(self) -> int:
        """The established leader, or 0."""
        for node, server in self.servers.items():
            if server.replica.leadership.established:
                return node
        return 0

    def settle(self) -> None:
        """Take turns until nobody has anything left to do."""
        busy = dict.fromkeys(self.servers)  # a set that remembers its order
        waits: list[tuple[int, int]] = []
        while busy or waits:
            if not busy:  # a moment passes
                node, wait = waits.pop()
                self.servers[node].end_commit_delay(wait)
                busy[node] = None
            node, _ = busy.popitem()
            server = self.servers[node]
            if server.is_quiet():  # a driver asks, too, before it takes a turn
                continue
            turn = server.take()
            for peer, channel, payload in turn.sends:
                self.servers[peer].peer_received(node, channel, payload)
                busy[peer] = None
            for step in turn.persists:
                server.persisted(step.sequence)
                busy[node] = None
            if turn.propose_soon:
                waits.append((node, turn.propose_soon))
            self.watch(turn)

    def connect(
        self, count: int, handshake: bytes = HANDSHAKE
    ) -> list[tuple[CoordinationServer, int]]:
        """Open sessions, a single one at the leader, more at all nodes in turn."""
        servers = list(self.servers.values())
        if count == 1:
            servers = [self.servers[self.leader()]]
        clients = []
        for number in range(count):
            server = servers[number % len(servers)]
            self.connections += 1
            server.client_opened(self.connections, "127.0.0.1")
            server.client_received(self.connections, handshake, self.now_ms)
            clients.append((server, self.connections))
        self.settle()
        return clients

    def ask(self, client: tuple[CoordinationServer, int], part: Part) -> None:
        """Send one request and let it be done."""
        server, connection = client
        server.client_received(connection, part.frame(1), self.now_ms)
        self.settle()
