"""Base class for workloads on complete coordination servers, whose clients connect by TCP."""

from abc import abstractmethod
from collections import Counter
from collections.abc import Callable
from typing import Any

from quorate.client.core.host_selector import Endpoint
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Recovered
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.model.sockets import CLIENT_PORT, Sockets
from quorate.lab.simulation.workloads.workload import Stage, Workload
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.storage.store import Store


def build_server(
    host: Host,
    store: Store,
    recovered: Recovered,
    make_engine: MakeEngine,
    *,
    configuration: Configuration,
    settings: ServerSettings,
    checkers: Checkers,
    make: Callable[..., Any] = CoordinationServer,
) -> CoordinationServer:
    """Build a node's coordination server, observed by the application checker.

    ``make`` can substitute an instrumented server.
    """
    server: CoordinationServer = make(
        node_id=host.node_id,
        incarnation=store.identity.incarnation,
        configuration=configuration,
        recovered=recovered,
        restore=store.open_snapshot,
        settings=settings,
        draw=host.rng.draw,
        random_bytes=host.rng.bytes,
        now_ms=host.clock.now_ms(),
        wall_ms=host.clock.wall_ms(),
        make_engine=make_engine,
    )
    server.replica.state_machine = checkers.application.observe(
        host.node_id, server.replica.state_machine
    )
    return server


class ServerWorkload(Workload):
    """Builds the servers and connects them to the clients' sockets."""

    _make_server: Callable[..., Any] = CoordinationServer

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._sockets = Sockets(stage.world, self._hosts_by_address())
        self._counts: Counter[str] = Counter()

    def _hosts_by_address(self) -> dict[int, Host]:
        return self._cluster.hosts

    @abstractmethod
    def _settings(self, host: Host) -> ServerSettings:
        """The settings with which a node starts."""

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        """Attach checkers to a new server."""

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> CoordinationServer:
        cluster = self._clusters[host.group - 1]
        server = build_server(
            host,
            store,
            recovered,
            make_engine,
            configuration=cluster.first_configuration(host),
            settings=self._settings(host),
            checkers=host.checkers,
            make=self._make_server,
        )
        self._watch(host, server)
        return server

    def on_turn(self, host: Host, turn: Any) -> None:
        self._sockets.on_turn(host, turn)

    def on_down(self, host: Host) -> None:
        self._sockets.on_down(host)

    def describe(self) -> str:
        return "\n".join(
            self._describe_nodes(lambda it: f"zxid {it.service.tree.zxid}, {it.replica.leadership}")
        )

    def digest(self) -> int:
        return next((server.service.tree.digest() for server in self._cores()), 0)

    def _endpoints(self) -> tuple[Endpoint, ...]:
        return tuple(Endpoint(str(node), CLIENT_PORT) for node in self._cluster.hosts)

    def _report_event(self, who: str, what: str) -> None:
        for observer in self._world.observers:
            observer.on_event(who, what)
