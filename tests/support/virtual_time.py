"""Runs an ``async def`` test in virtual time, with public clients on a simulated cluster::

    @in_virtual_time(nodes=3)
    async def test_a_lock_outlasts_the_leader(cluster, ann, bob):
        '''One sentence.'''
        async with ann.lock("/l"):
            with cluster.stop():
                assert await bob.lock("/l").try_acquire() is None

The test and all its clients share one event loop. Time passes only while every task waits, and
each run of a test is the same. There are no threads, so ``asyncio.to_thread`` raises.
"""

import asyncio
import inspect
from collections import Counter, deque
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial, wraps

import quorate
from quorate.client.client import Client
from quorate.consensus.settings import EngineSettings
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.client_process import ClientProcess, VirtualEngine
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.event_loop import VirtualLoop
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.model.sockets import (
    CLIENT_PORT,
    BufferedConnection,
    Route,
    Socket,
    Sockets,
)
from quorate.lab.simulation.workloads.groups.namespace import SECRET, Namespace, address_of
from quorate.lab.simulation.workloads.groups.processes import SAMPLE_US, NodeSupervisor
from quorate.lab.simulation.workloads.servers import build_server
from quorate.lab.simulation.world import GroupWorld, World
from quorate.protocol.cache_marks import LEASE_MS_MAX
from quorate.protocol.handshake import encode_connect
from quorate.protocol.zookeeper import OpCode, encode_request
from quorate.replication.turn import ReplicaSettings
from quorate.service.server import ServerSettings
from quorate.service.settings import ServiceSettings
from quorate.testing.server import Fault

CLIENTS = ("client", "other", "ann", "bob")
LIMIT_SECONDS = 120


def in_virtual_time(*, limit_seconds=LIMIT_SECONDS, **options):
    """Make a test of a coroutine function; ``options`` are those of ``SimulatedCluster``.

    Its argument ``cluster`` gets a new cluster, and each argument named in ``CLIENTS`` an open
    client. Further arguments are fixtures and parameters; a parameter ``seed`` seeds the cluster.
    """

    def decorate(body):
        names = inspect.signature(body).parameters

        @wraps(body)
        def test(**arguments):
            cluster = SimulatedCluster(**{"seed": arguments.get("seed", 0)} | options)
            cluster.run(partial(call_with_clients, body, cluster, arguments), limit_seconds)

        fixtures = [each for name, each in names.items() if name not in ("cluster", *CLIENTS)]
        test.__signature__ = inspect.Signature(fixtures)
        return test

    return decorate


async def call_with_clients(body, cluster, arguments):
    """Await a test's body with these arguments, and with the cluster and clients that it names."""
    async with AsyncExitStack() as stack:
        for name in inspect.signature(body).parameters:
            if name in CLIENTS:
                arguments[name] = await stack.enter_async_context(cluster.connect())
            elif name == "cluster":
                arguments[name] = cluster
        await body(**arguments)


async def until(condition):
    """Poll a plain or ``async`` function until its result is true, and return that result."""
    while True:
        found = condition()
        if found := await found if inspect.isawaitable(found) else found:
            return found
        await asyncio.sleep(0.01)


class SimulatedCluster:
    """One or several groups of nodes, and the event loop of the test that uses them.

    A fault that lasts is a context manager, and also has ``end()``. A fault of a node hits the
    leader of group 1, unless it is given one of ``nodes()``.

    Args:
        nodes: in each group.
        spares: further machines in each group, for nodes that a test adds.
        apart_ms: the round trip between any two groups. A client is beside the one that it enters.
        replica: fields of ``ReplicaSettings``.
        copies_wait_ms: as in ``ServerSettings``.
        **service: fields of ``ServiceSettings``.

    Attributes:
        groups: each group's ``VirtualCluster`` by its number, for faults of disks and peer links.
        checks_groups: supervisors compare the groups all the time, as real ones do; that is slow.
    """

    checks_groups = False

    def __init__(
        self,
        *,
        nodes=1,
        spares=0,
        groups=1,
        seed=0,
        apart_ms=0,
        replica=None,
        copies_wait_ms=LEASE_MS_MAX,
        **service,
    ):
        self.world = World(seed)
        self.loop = _LoggingLoop(self.world, self.world.rng("loop"))
        self.sockets = _Sockets(self.world, {})
        self.sockets.apart_ms = apart_ms
        self._replica, self._service = ReplicaSettings(**replica or {}), service
        self._copies_wait_ms = copies_wait_ms
        self._clients = self._blocked_until_us = 0
        self.groups = {
            number: self._make_group(number, nodes, spares) for number in range(1, groups + 1)
        }
        self._supervisors = {}
        if groups > 1:
            self._supervise(Namespace(list(self.groups.values()), self.sockets, Counter()))
        for group in self.groups.values():
            group.start()

    def _make_group(self, number, nodes, spares):
        group = VirtualCluster(
            GroupWorld(self.world, number),
            Checkers(),
            nodes=nodes,
            spares=spares,
            build=self._build,
            cluster_id=b"simulated-group%d" % number,
            group=number,
        )
        group.link_quality(LinkQuality(ordered=True))  # as TCP is
        group.on_down = self._on_down
        for node in group.hosts.values():
            node.on_turn = self.sockets.on_turn
            self.sockets.hosts[address_of(number, node.number)] = node
        return group

    def _build(self, node, *storage):
        service = {"fresh_reads": True} | self._service
        if len(self.groups) > 1:
            servers = tuple(map(self.hosts, self.groups))
            service |= {"group": node.group, "group_servers": servers, "groups_secret": SECRET}
        settings = ServerSettings(
            engine=EngineSettings(lease_reads=service["fresh_reads"]),
            replica=self._replica,
            service=ServiceSettings(**service),
            copies_wait_ms=self._copies_wait_ms,
        )
        members = self.groups[node.group].first_configuration(node)
        return build_server(
            node, *storage, configuration=members, settings=settings, checkers=node.checkers
        )

    def _supervise(self, space):
        for node in self.sockets.hosts.values():
            is_free, watches = node.alive and node not in self._supervisors, self.checks_groups
            if is_free and (
                node.core.has_supervisor_work() or (watches and node.core.group_report())
            ):
                self._supervisors[node] = NodeSupervisor(
                    node, space, lambda *_: None, watches=watches
                )
        for node, supervisor in list(self._supervisors.items()):
            supervisor.sample()
            if supervisor.is_over:
                self._supervisors.pop(node).process.die(hangs_up=True)
        self.world.after(SAMPLE_US, partial(self._supervise, space))

    def _on_down(self, node):
        self.sockets.on_down(node)
        if supervisor := self._supervisors.pop(node, None):
            supervisor.process.die(hangs_up=node.has_power)

    def run(self, program, limit_seconds=LIMIT_SECONDS):
        """Run a coroutine function once every group has a leader, and return its result."""

        async def main():
            await self.serving()
            return await program()

        task = self.loop.create_task(main())
        try:
            while not task.done():
                if self.loop.time() > limit_seconds:
                    places = "\n".join(_awaits_of(task.get_coro()))
                    raise AssertionError(f"still waits after {limit_seconds} virtual s:\n{places}")
                self.world.run(10_000)
                self.world.now_us = max(self.world.now_us, self._blocked_until_us)
            return task.result()
        finally:
            self.world.close()

    # ---- clients -------------------------------------------------------------------------------

    def hosts(self, group=1):
        """A group's connection string."""
        return ",".join(map(self.address, self.nodes(group)))

    def address(self, node):
        """The connection string of one node."""
        return f"{address_of(node.group, node.number)}:{CLIENT_PORT}"

    def connect(self, hosts=None, **options):
        """Like ``quorate.connect``. By default the client enters through group 1."""
        real = quorate.connect(hosts or self.hosts(), **options)
        self._clients += 1
        engine = _Engine(_ClientHost(self, self._clients), real._engine.settings)
        engine._waits = real._engine._waits
        return Client(engine, real._root)

    def cut(self, client):
        """Hold back all packets from and to a client. Neither side is told."""
        host = client._engine._process
        return self._hold(host.outbound, host.inbound)

    def deafen(self, client):
        """Hold back the packets to a client; its requests still arrive."""
        return self._hold(client._engine._process.inbound)

    def _hold(self, *directions):
        def count(change):
            for direction in directions:
                direction.faults += change
                self.world.after(0, direction.deliver)

        count(1)
        return Fault(partial(count, -1))

    def disconnect(self, client):
        """Reset a client's connections. It may reconnect at once."""
        for socket in client._engine._process.open_sockets():
            socket.reset()

    async def expire(self, client):
        """End a client's session in the group that it entered; it finds out when it reconnects."""
        core, route = client._entry, Route("10.3.0.1", self.world.rng("expiry"))
        with self.cut(client):  # or it would take its session back between the two requests
            node = self.sockets.key_of(core.endpoint)
            thief = BufferedConnection(self.sockets, node, route, lambda: None)
            thief.send(encode_connect(0, 30_000, core.session.id, core.password))
            await until(lambda: thief.received)
            thief.send(encode_request(1, OpCode.CLOSE_SESSION))
            await until(lambda: thief.closed)

    def set_clock(self, client, *, ahead_ms):
        """Make a client's wall clock wrong."""
        client._engine._process.ahead_ms = ahead_ms

    def block(self, seconds):
        """Like ``time.sleep``: the nodes go on, while the test's loop and clients stand still."""
        self.world.run(round(seconds * 1e6))
        self._blocked_until_us = self.world.now_us

    def limit_bandwidth(self, bytes_per_second):
        """Limit what each connection carries to a group that is ``apart_ms`` away."""
        self.sockets.bytes_per_second = bytes_per_second

    # ---- nodes ---------------------------------------------------------------------------------

    def nodes(self, group=1):
        """A group's nodes, as the simulator's ``Host``; a node's ``core`` is its server."""
        return list(self.groups[group].hosts.values())

    def leader(self, group=1):
        """The node that leads a group, or None."""
        nodes = self.groups[group].living()
        return next((node for node in nodes if node.replica.leadership.established), None)

    def tree(self, group=1):
        """The replicated state on a group's leader."""
        return self.leader(group).core.service.tree

    async def serving(self):
        """Wait until every group has a leader."""
        await until(lambda: all(map(self.leader, self.groups)))

    def pause(self, node=None):
        """Freeze a node. Connections stay open, and nothing is answered."""
        node = node or self.leader()
        node.pause()
        return Fault(node.resume)

    def stop(self, node=None):
        """Kill a node. When the fault ends, the node starts again with its data."""
        node = node or self.leader()
        node.kill()
        return Fault(partial(self.groups[node.group].restart, node.number))

    async def restart(self, node=None):
        """Kill a node, start it again, and wait until every group has a leader."""
        self.stop(node).end()
        await self.serving()


def _awaits_of(coroutine):
    while frame := getattr(coroutine, "cr_frame", None):
        yield f"{frame.f_code.co_filename}:{frame.f_lineno}: in {frame.f_code.co_name}"
        coroutine = coroutine.cr_await


class _LoggingLoop(VirtualLoop):
    """The simulator drops the log records of clients on a ``VirtualLoop``, not on a subclass."""

    def _fail_if_unnoticed(self, task):
        """A test may await a failed task much later."""


class _Engine(VirtualEngine):
    def warn_if_open(self):
        """Stay silent: the collector would blame a later test for the clients of one that hung."""


class _ClientHost(ClientProcess):
    """One client's address, clock and connections. The test has the loop, and opens the client."""

    def __init__(self, cluster, number):
        self.name, self.world, self.loop = f"client:{number}", cluster.world, cluster.loop
        self.route = Route(f"10.1.0.{number}", self.world.rng(self.name))
        self._sockets, self.links, self.write = cluster.sockets, {}, Socket.send
        self.on_enter, self.ahead_ms, self.died_us = lambda _participant: None, 0, None
        self.outbound, self.inbound = _Direction(), _Direction()


class _Direction:
    """The packets from or to one client. They wait, in order, while any fault holds them back."""

    def __init__(self):
        self.faults, self._arrivals = 0, deque()

    def deliver(self, *arrivals):
        self._arrivals.extend(arrivals)
        while self._arrivals and not self.faults:
            self._arrivals.popleft()()


class _HeldSocket(Socket):
    """A socket for faults that a test ends; ``Socket.stall`` must know the end in advance."""

    def _to_node(self, arrive):
        super()._to_node(partial(self._owner.outbound.deliver, arrive))

    def _to_client(self, arrive):
        super()._to_client(partial(self._owner.inbound.deliver, arrive))


class _Sockets(Sockets):
    apart_ms = bytes_per_second = 0

    def dial(self, node, route, owner):
        host, kind = self.hosts[node], _HeldSocket if isinstance(owner, _ClientHost) else Socket
        is_far = self.apart_ms and vars(owner).setdefault("region", host.group) != host.group
        if is_far:
            route = replace(route, lag_us=500 * self.apart_ms, lag_until_us=1 << 60)
        self._count += 1
        socket = kind(self, self._count, host, route, owner)
        if is_far:
            socket._to_node = partial(self._send_far, socket, socket._to_node)
        return socket

    def _send_far(self, socket, to_node, arrive):
        if self.bytes_per_second and isinstance(arrive, partial) and arrive.args:
            free_us = max(socket._to_node_us, self.world.now_us + 500 * self.apart_ms)
            socket._to_node_us = free_us + len(arrive.args[0]) * 10**6 // self.bytes_per_second
        to_node(arrive)
