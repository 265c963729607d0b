"""The stage of ``process/actors/stage.py`` on a simulated cluster, in virtual time."""

import inspect
from contextlib import AsyncExitStack
from functools import partial, wraps
from itertools import count

from process.actors.stage import STAGE, Stage
from quorate.client.engine import Engine
from quorate.lab.simulation.model.sockets import CLIENT_PORT
from quorate.lab.simulation.workloads.actors.connections import TcpStack
from support.configurations import Configuration
from support.virtual_time import SimulatedCluster


def staged(test, groups=1, **service):
    """Run a coroutine test, whose first argument is a stage on a new simulated cluster."""

    @wraps(test)
    def run(**fixtures):
        cluster = SimulatedCluster(groups=groups, **service)
        cluster.tcp = TcpStack(cluster.loop, cluster.world, cluster.world.rng("workers"), {})
        cluster.run(partial(_play, test, cluster, fixtures))

    _, *fixtures = inspect.signature(test).parameters.values()
    run.__signature__ = inspect.Signature(fixtures)
    return run


staged_in_two_groups = partial(staged, groups=2)


async def _play(test, cluster, fixtures):
    async with AsyncExitStack() as stack:
        STAGE.set(stage := SimulatedStage(cluster, stack))
        stage.client = await stage.connect()
        await test(stage, **fixtures)


class _Simulated(Configuration):
    def __init__(self, cluster):
        self.server, self.servers = cluster, cluster.hosts()

    def new_root(self):
        return "/test"


class SimulatedStage(Stage):
    def __init__(self, cluster, stack):
        super().__init__(_Simulated(cluster), stack)
        self._ports = count(7_000)

    async def connect(self, **options):
        client = self.server.connect(self.hosts, **{"session_timeout_ms": 20_000} | options)
        to_node, to_worker = client._engine.connect, partial(Engine.connect, client._engine)

        def connect(endpoint, owner):
            return (to_node if endpoint.port == CLIENT_PORT else to_worker)(endpoint, owner)

        client._engine.connect = connect
        return await self._stack.enter_async_context(client)

    async def worker(self, *classes, **settings):
        return await super().worker(*classes, listen=f"127.0.0.1:{next(self._ports)}", **settings)
