"""A primary and a backup with failover by timeout: replication without consensus.

The primary acknowledges a write once the backup has it. A node that hears nothing for a timeout
takes the other for dead and carries on alone, as it must if the pair is to survive a failure. When
two primaries meet, the one that took over last wins, and the other copies its state.
"""

import json
from dataclasses import dataclass, field

from quorate.lab.lessons.run_state import Request
from quorate.lab.lessons.scripted_run import TIMEOUT_MS
from quorate.lab.simulation.model.network import VirtualNetwork
from quorate.lab.simulation.world import World

_HEARTBEAT_US = 50_000


@dataclass(slots=True)
class Copy:
    """One node; ``takeovers`` counts those that it knows of."""

    is_primary: bool
    is_up: bool = True
    takeovers: int = 0
    heard_ms: int = 0
    values: dict[str, str] = field(default_factory=dict)
    waiting: list[tuple[str, str, Request]] = field(default_factory=list)


class Pair:
    """Nodes 1 and 2 on the simulator's network; node 1 begins as the primary."""

    def __init__(self) -> None:
        self.world = World(1)
        self.network = VirtualNetwork(self.world, self._receive)
        self.nodes = {1: Copy(is_primary=True), 2: Copy(is_primary=False)}
        self._tick()

    def write(self, node: int, key: str, value: str) -> Request:
        """Ask a node to write; a backup passes the write on."""
        request = Request(f"client at node {node}", f"write {key} {value}")
        primary = self.nodes[node if self.nodes[node].is_primary else 3 - node]
        primary.values[key] = value
        primary.waiting.append((key, value, request))
        return request

    def _tick(self) -> None:
        for number, node in self.nodes.items():
            if not node.is_up:
                continue
            if self.world.now_ms - node.heard_ms > TIMEOUT_MS:
                node.takeovers += not node.is_primary
                node.is_primary = True
                _acknowledge(node, node.values)
            state = json.dumps([node.is_primary, node.takeovers, node.values])
            self.network.send(number, 3 - number, 0, state.encode())
        self.world.after(_HEARTBEAT_US, self._tick)

    def _receive(self, _sender: int, receiver: int, _channel: int, payload: bytes) -> None:
        node = self.nodes[receiver]
        is_primary, takeovers, values = json.loads(payload)
        node.heard_ms = self.world.now_ms
        if is_primary and takeovers >= node.takeovers:
            node.is_primary, node.takeovers, node.values = False, takeovers, values
        elif not is_primary:
            _acknowledge(node, values)


def _acknowledge(node: Copy, stored: dict[str, str]) -> None:
    for key, value, request in node.waiting:
        if stored.get(key) == value:
            request.is_waiting, request.answer = False, "ok"
