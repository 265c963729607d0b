"""A virtual ensemble of coordination servers, driven by hand.

The same cluster, checkers and connections as a drawn run, but what happens and when is up to the
caller: connect, send bytes, crash a node, let time pass.
"""

from collections.abc import Callable
from types import SimpleNamespace

from quorate.client.core import requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.values import OPEN_ACL
from quorate.consensus.entry import Recovered
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.model.sockets import BufferedConnection, Route, Sockets
from quorate.lab.simulation.workloads.servers import build_server
from quorate.lab.simulation.world import World
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.storage.store import Store

CLUSTER_ID = b"simulated-ensemb"


class SimulatedEnsemble:
    """Coordination servers 1 .. ``nodes`` in one World."""

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        settings: ServerSettings | None = None,
        is_founded: bool = False,
    ) -> None:
        self.world = World(seed)
        self.checkers = Checkers()
        self.settings = settings or ServerSettings()
        self._configuration = None  # the first members, unless they are the nodes
        self.cluster = VirtualCluster(
            self.world,
            self.checkers,
            nodes=nodes,
            build=self._build,
            cluster_id=CLUSTER_ID,
            is_founded=is_founded,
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
            configuration=self._configuration or self.cluster.first_configuration(host),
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


class SimulatedClient(ClientProcess):
    """quorate's own client on an ensemble. The test is its program.

    Attributes:
        outcomes: the value and the error of each request that is finished.
    """

    def __init__(self, ensemble: SimulatedEnsemble, name: str = "client", **settings) -> None:
        self.ensemble, self.outcomes = ensemble, {}
        endpoints = tuple(Endpoint(str(node), 2181) for node in ensemble.hosts)
        route = Route("127.0.0.1", ensemble.world.rng(name), sees_power_loss=True)
        session = SessionSettings(endpoints, **{"timeout_ms": 10_000, **settings})
        super().__init__(name, session, ensemble.sockets, route)
        self.enter = self.engine.detach

    def act(self, method, *arguments) -> None:
        """Call a method of the core, with the time as its last argument, and carry out effects."""
        method(*arguments, self.ensemble.world.now_ms)
        self.engine.turn()

    def send(self, request):
        """Send a request and return it."""

        def finish(value=None, error=None):
            assert request not in self.outcomes, "a request is finished once"
            self.outcomes[request] = value, error

        request.future = SimpleNamespace(
            done=lambda: False, set_result=finish, set_exception=lambda error: finish(error=error)
        )
        self.engine.submit(request)
        self.engine.turn()
        return request

    def wait(self, request):
        """Let time pass until a request is finished; return its value or raise its error."""
        self.ensemble.run_until(lambda: request in self.outcomes, 60_000_000)
        value, error = self.outcomes[request]
        if error is not None:
            raise error
        return value

    def ask(self, request):
        return self.wait(self.send(request))

    def create(self, path, data=b"", **options):
        part = requests.create_part(path.encode(), data, OPEN_ACL, **options)
        return self.send(requests.create(part, path.encode(), path))

    def get(self, path):
        return self.ask(requests.get(path.encode(), path))
