"""Three nodes and any number of contender processes, on a network that can be partitioned."""

import math
import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from faults.workloads.hold_checks import Event
from quorate.protocol.peer import HELLO_CHANNEL, Hello, encode_frame
from quorate.testing import Fault
from quorate.testing.client_link import ClientLink
from quorate.testing.relay import Link, Relay
from support.harness import Cluster, environment
from support.ports import HOST

BUGS = ("long-deadline", "no-check", "no-fence")
"""Planted bugs: holders that stay sure too long, unguarded transactions, an unfenced store."""


class ContenderLink(ClientLink):
    def __init__(self, route: object) -> None:
        super().__init__({})
        self.ends = [route]


class PeerLink(Link):
    """Learns both nodes from the hellos, and removes addresses that lead around the relay."""

    def __init__(self, node_id: int) -> None:
        self.ends = [node_id]
        self._hellos = {"sent": b"", "answered": b""}
        self.sent, self.answered = partial(self._pass, "sent"), partial(self._pass, "answered")

    def _pass(self, direction: str, chunk: bytes) -> bytes:
        if direction not in self._hellos:
            return chunk
        data = self._hellos[direction] = self._hellos[direction] + chunk
        size = 8 + int.from_bytes(data[:4])
        if len(data) < size:
            return b""
        del self._hellos[direction]
        hello = Hello.decode(data[9:size])._replace(more_addresses=())
        self.ends.append(hello.node_id)
        return b"".join(encode_frame(HELLO_CHANNEL, hello.encode())) + data[size:]


@dataclass(eq=False)
class Route:
    """Addresses of all nodes that can be cut off together."""

    hosts: str = ""


class Testbed(ExitStack):
    """Starts processes and collects their reports. It is also the store that checks fences.

    Attributes:
        events: everything reported, in the order of arrival.
        latest: the last "sure" event of each path.
        first_sure: when each process was first sure of a hold.
    """

    __test__ = False

    def __init__(
        self,
        directory: Path,
        session_timeout_ms: int,
        bugs: Sequence[str] = (),
        hangup_timeout_ms: int | None = None,
    ) -> None:
        super().__init__()
        self.cluster = Cluster(directory)
        self.session_timeout_ms, self._bugs = session_timeout_ms, ",".join(bugs)
        self._hangup_timeout_ms = "" if hangup_timeout_ms is None else hangup_timeout_ms
        self.log = directory / "contenders.log"
        self.events: list[Event] = []
        self.latest: dict[str, Event] = {}
        self.first_sure: dict[int, float] = {}
        self.processes: dict[int, subprocess.Popen] = {}

    def start(self, *, relay_peers: bool) -> None:
        self._relay = Relay()
        self.callback(self._relay.close)
        self.enter_context(self.cluster)
        if relay_peers:
            members = []
            for number, node in self.cluster.nodes.items():
                address = f"{HOST}:{self._relay.forward(node.peer_port, partial(PeerLink, number))}"
                node.options += ["--peer-address", address]
                members.append(f"{number}={address}")
            for node in self.cluster.nodes.values():
                node.cluster = ",".join(members)
        self.cluster.start()
        reading, self._reports = os.pipe()
        reader = threading.Thread(target=self._collect, args=(reading,), daemon=True)
        reader.start()
        self.callback(reader.join)
        self.callback(os.close, self._reports)
        self.callback(lambda: [self.kill(pid) for pid in list(self.processes)])

    def route(self) -> Route:
        route = Route()
        route.hosts = ",".join(
            f"{HOST}:{self._relay.forward(node.client_port, partial(ContenderLink, route))}"
            for node in self.cluster.nodes.values()
        )
        return route

    def contend(self, hosts: str, *paths: str, hold_seconds: float = math.inf) -> int:
        """Start a contender; return its process id."""
        program = Path(__file__).with_name("contender.py")
        timeouts = self.session_timeout_ms, self._hangup_timeout_ms
        arguments = program, hosts, *timeouts, hold_seconds, self._bugs, *paths
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, *map(str, arguments)],
                env=environment(),
                stdin=subprocess.PIPE,
                stdout=self._reports,
                stderr=log,
                process_group=0,
            )
        self.processes[process.pid] = process
        return process.pid

    def kill(self, pid: int) -> None:
        self.events.append(Event(time.monotonic(), "killed", pid))
        with self.processes.pop(pid) as process:
            process.kill()

    def cut(self, end: Route | int) -> Fault:
        """Cut a route off from all nodes, or a node from its peers but not from its clients."""
        selector = lambda link: end in link.ends
        self._relay.partition(selector)
        return Fault(partial(self._relay.heal, selector))

    def _collect(self, reading: int) -> None:
        highest: dict[str, int] = {}
        with os.fdopen(reading) as lines:
            for line in lines:
                now, kind, pid, path, fence, value = line.split()
                event = Event(float(now), kind, int(pid), path, int(fence), float(value))
                if kind == "write":
                    highest[path] = max(highest.get(path, 0), event.fence)
                    is_accepted = event.fence == highest[path] or "no-fence" in self._bugs
                    event = event._replace(kind="accepted" if is_accepted else "refused")
                elif kind == "sure":
                    self.latest[path] = event
                    self.first_sure.setdefault(event.pid, event.time)
                self.events.append(event)
