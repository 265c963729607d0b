"""A virtual ensemble of coordination servers, driven by hand.

The same cluster, judges and connections as a drawn run, but what happens and when is up to the
caller: connect, send bytes, crash a node, let time pass.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.consensus.entry import Recovered
from quorate.consensus.membership import Configuration
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.simulation.checks.checkers import Checkers
from quorate.simulation.model.cluster import VirtualCluster
from quorate.simulation.model.host import Host, MakeEngine
from quorate.simulation.model.sockets import BufferedConnection, Route, Sockets
from quorate.simulation.workloads.servers import build_server
from quorate.simulation.world import World
from quorate.storage.store import Store

CLUSTER_ID = b"simulated-ensemb"


class SimulatedEnsemble:
    """Coordination servers 1 .. ``nodes`` in one World."""

    def __init__(
        self, seed: int, *, nodes: int = 3, settings: ServerSettings | None = None
    ) -> None:
        self.world = World(seed)
        self.checkers = Checkers()
        self.settings = settings or ServerSettings()
        self._configuration = Configuration.of(range(1, nodes + 1))
        self.cluster = VirtualCluster(
            self.world, self.checkers, nodes=nodes, build=self._build, cluster_id=CLUSTER_ID
        )
        self.sockets = Sockets(self.world, self.cluster.hosts)
        self._route = Route("127.0.0.1", self.world.rng("clients"), sees_power_loss=True)
        self.cluster.on_down = self.sockets.on_down
        self.network = self.cluster.network
        self.hosts = self.cluster.hosts
        for host in self.hosts.values():
            host.on_turn = self.sockets.on_turn

    def _build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> CoordinationServer:
        return build_server(
            host,
            store,
            recovered,
            make_engine,
            configuration=self._configuration,
            settings=self.settings,
            checkers=self.checkers,
        )

    def start(self) -> None:
        """Start all nodes and tell them of each other."""
        self.cluster.start()

    def crash(self, node_id: int) -> None:
        """Take a node's power: its clients and peers see their connections close."""
        self.cluster.crash(node_id)

    def restart(self, node_id: int) -> None:
        """Start a crashed node again on its disk."""
        self.cluster.restart(node_id)

    def leader(self) -> int:
        """Id of the established leader; 0 when there is none."""
        for host in self.cluster.living():
            if host.core.replica.leadership.established:
                return host.node_id
        return 0

    def run_until(self, condition: Callable[[], bool], limit_us: int = 20_000_000) -> None:
        """Let virtual time pass until the condition holds.

        Raises:
            AssertionError: it did not within the limit.
        """
        end = self.world.now_us + limit_us
        while not condition():
            assert self.world.now_us < end, "the condition did not come true in time"
            self.world.run(1_000)

    def connect(self, node_id: int) -> BufferedConnection:
        """Open a client's connection, which the caller polls."""
        return BufferedConnection(self.sockets, node_id, self._route, lambda: None)
