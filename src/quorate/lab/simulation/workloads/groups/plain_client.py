"""An unmodified ZooKeeper client in the ``groups`` workload: one group, no routing and no retry."""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final

from quorate.client.core.frames import Frames
from quorate.lab.simulation.checks.group_history import ABSENT, Call, presence
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.sockets import BufferedConnection
from quorate.lab.simulation.workloads.groups.namespace import Namespace
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.handshake import NO_PASSWORD, encode_connect
from quorate.protocol.zookeeper import ErrorCode, OpCode

TIMEOUT_MS: Final = 60_000
"""So long that it needs no pings."""


class PlainClient:
    """One connection with a session of its own. The faults of its process spare it."""

    def __init__(self, process: ClientProcess, space: Namespace, group: int) -> None:
        self._space, self._group = space, group
        node = int(process.route.rng.pick(space.endpoints[group]).host)
        self._connection = BufferedConnection(space.sockets, node, process.route, self._on_input)
        self._connection.send(encode_connect(0, TIMEOUT_MS, 0, NO_PASSWORD))
        self._name = f"ZooKeeper client {self._connection.number}"
        self._frames, self._xids = Frames(), count(1)
        self._has_session = False
        self._asked: deque[tuple[int, str, Call | None]] = deque()
        self._writes: list[Call] = []
        self._on_idle: Callable[[], None] = lambda: None

    @property
    def is_closed(self) -> bool:
        """Whether it can do nothing more."""
        return self._connection.closed

    @property
    def is_idle(self) -> bool:
        """Whether no answer will come."""
        return self.is_closed or not self._asked

    def close(self) -> None:
        """Hang up; open writes have an unknown outcome."""
        self._connection.close()

    def pipeline(self, paths: Sequence[str], on_idle: Callable[[], None]) -> None:
        """Set each path without waiting, and read the first behind them."""
        self._on_idle, self._writes = on_idle, []
        for path in paths:
            call = self._space.ledger.begin(self._name)
            self._writes.append(call)
            self._send(wire.set_data(path.encode(), call.put(path)), path, call)
        self._send(wire.get(OpCode.GET_DATA, paths[0].encode()), paths[0], None)

    def _send(self, part: wire.Part, path: str, call: Call | None) -> None:
        xid = next(self._xids)
        self._asked.append((xid, path, call))
        self._connection.send(part.frame(xid))

    def _on_input(self) -> None:
        received = bytes(self._connection.received)
        self._connection.received.clear()
        for frame in self._frames.receive(received):
            if self._has_session:
                self._on_reply(wire.decode_reply(frame))
            self._has_session = True
        if self.is_idle:
            self._on_idle()

    def _on_reply(self, reply: wire.Reply) -> None:
        space, (xid, path, call) = self._space, self._asked.popleft()
        assert reply.xid == xid, f"{self._name} gets reply {reply.xid} for request {xid}"
        owner = space.lasting_owner_of(path)
        is_foreign = None if owner is None else owner != self._group
        space.checker.plain_clients_see_only_a_delay(path, reply.error, is_foreign)
        space.counts["plain_answers"] += 1
        if call is None:
            space.checker.pipelined_writes_keep_their_order(self._writes)
            return
        space.ledger.end(call, outcome=not reply.error)
        if reply.error == ErrorCode.NO_NODE:
            space.ledger.note_read(call, presence(path), ABSENT)
