"""Machines in virtual time: the production agent and rounds, over real simulated clusters.

A fault of a machine hits all its replicas and its own client.
"""

from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import Any, Final, cast

from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups.procedure import Procedure
from quorate.client.core.groups.router import Router
from quorate.client.core.host_selector import Endpoint
from quorate.cluster.addresses import cluster_text
from quorate.consensus.member_change import MemberRole
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.checks.machines import MachineChecker
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.dialled_links import DialledLinks
from quorate.lab.simulation.model.host import SMALL_STORAGE, Host
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.model.sockets import CLIENT_PORT, Route, Socket, SocketOwner, Sockets
from quorate.lab.simulation.scenario import RunSettings
from quorate.lab.simulation.workloads.groups.namespace import SECRET
from quorate.lab.simulation.workloads.groups.processes import NodeSupervisor
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import build_server
from quorate.lab.simulation.world import GroupWorld, World
from quorate.machines.agent import TICK_MS, Agent, Key, Launch, Memory
from quorate.machines.leads import Sight, sight_in
from quorate.machines.placement import first_plan
from quorate.machines.records import Lead, Machine, Plan, Stage, encode
from quorate.machines.room import Capacity
from quorate.machines.rounds import PATIENCE_MS, Rounds, credentials
from quorate.replication.reporter import INTERVAL_MS_MIN
from quorate.service.controls import SetLimits
from quorate.storage.identity import Identity, save_identity

NODES_MAX: Final = 30
_LOOK_MS: Final = 500
_PLENTY_BYTES: Final = 1 << 40
_SETTINGS: Final = RunSettings(snapshot_bytes_min=50_000)


class VirtualMachine:
    """One computer, and the ``Installation`` of its agent.

    Attributes:
        budget_bytes: the memory for the data of its replicas.
        is_barren: replicas that begin here reach no peer, as behind a firewall.
    """

    def __init__(self, fleet: Fleet, name: str, zone: str) -> None:
        self._fleet, self._world = fleet, fleet.world
        self.machine = Machine(f"{name}-0", name, zone, name, CLIENT_PORT)
        self.agent: Agent | None = None
        self.rounds: Rounds | None = None
        self.hosts: dict[Key, Host] = {}
        self.isolated_until_us = self.hung_until_us = 0
        self.budget_bytes = _PLENTY_BYTES
        self.is_disk_full = self.is_barren = False
        self._sights: dict[Key, tuple[int, Sight | None]] = {}
        self._memory: bytes | None = None
        self._process: ClientProcess | None = None
        self._dialled_ms = 0
        self._asking: set[tuple[Key, int]] = set()

    def boot(self, plan: Plan | None = None) -> None:
        """Switch it on; a founder has the first plan."""
        if self.agent is None:
            self.agent = Agent(self.machine, self, self._memory)
            if plan is not None:
                self.agent.adopt(plan)
            self._tick(self.agent)

    def crash(self) -> None:
        """It loses power."""
        if self._process is not None:
            self._process.die(hangs_up=False)
        self.agent = self.rounds = self._process = None
        self.hung_until_us = 0
        for host in self.hosts.values():
            if host.alive or host.is_starting:
                host.crash()

    def wipe(self) -> None:
        """It loses power and its disk."""
        self.crash()
        for key in list(self.hosts):
            self._erase(key)
        name, self._memory = self.machine.name, None
        self.machine = Machine(
            f"{name}-{self._world.now_us}", name, self.machine.zone, name, CLIENT_PORT
        )

    def hang(self, duration_us: int) -> None:
        """Its own process stands still, and its nodes go on."""
        if self._process is not None:
            self.hung_until_us = self._world.now_us + duration_us
            self._process.strike("pause", self.hung_until_us)

    def fill_disk(self, *, is_full: bool = True) -> None:
        """Leave its replicas less than their reserve, or free the space again."""
        self.is_disk_full = is_full
        for host in self.hosts.values():
            self._limit_disk(host)

    def _limit_disk(self, host: Host) -> None:
        if self.is_disk_full:
            host.disk.fill(SMALL_STORAGE.reserve_bytes - 1)
        else:
            host.disk.free()

    @property
    def is_fit(self) -> bool:
        """Whether it runs, and a new replica would work on it."""
        is_hung = self.hung_until_us > self._world.now_us
        return self.agent is not None and not (is_hung or self.is_disk_full or self.is_barren)

    def _tick(self, agent: Agent) -> None:
        if agent is not self.agent:
            return
        if self.hung_until_us > self._world.now_us:
            self._world.at(self.hung_until_us, partial(self._tick, agent))
            return
        agent.tick(self._world.now_ms)
        is_late = self.rounds is None and self._world.now_ms - self._dialled_ms > PATIENCE_MS
        if self._process is None or is_late:
            if self._process is not None:
                self._process.die(hangs_up=True)
            self._process = self._fleet.client(
                self.machine.name, partial(self._serve, agent), is_machine=True
            )
            self._dialled_ms = self._world.now_ms
        self._world.after(TICK_MS * 1_000, partial(self._tick, agent))

    def _serve(self, agent: Agent, router: Router) -> Procedure[None]:
        self.rounds = Rounds(
            router, agent, SECRET, self._fleet.rebuild_after_ms, self._fleet.said.append
        )
        yield from self.rounds.run()
        self.rounds = None

    # ---- for the agent -------------------------------------------------------------------------

    def save(self, memory: bytes) -> None:
        """See ``Installation``, as for the following."""
        self._memory = memory

    def directories(self) -> Collection[Key]:
        """Those of its replicas."""
        return list(self.hosts)

    def has_data(self, key: Key) -> bool:
        """Whether a directory is not empty."""
        return key in self.hosts and bool(self.hosts[key].disk.names())

    def found(self, key: Key, founders: dict[int, str], cluster_id: bytes) -> None:
        """Make a founder's directory."""
        host = self.hosts[key] = self._fleet.cluster(key.group).hosts[key.node]
        own = Identity(cluster_id, key.node, self._world.bytes(16), founding=cluster_text(founders))
        save_identity(host.disk, own)

    def delete(self, key: Key) -> None:
        """Delete a directory."""
        lead = self._fleet.leader(key.group)
        voters = (
            () if lead is None else (*lead.configuration().voters, *lead.configuration().outgoing)
        )
        is_kept = key.group in self._fleet.plan.groups
        self._fleet.checker.only_removed_replicas_are_deleted(
            key, is_voter=is_kept and key.node in voters
        )
        self._erase(key)

    def set_aside(self, key: Key) -> None:
        """Nothing here reads such a directory again."""
        self.delete(key)

    def offers(self) -> dict[int, int]:
        """No operator restores a group here."""
        return {}

    def take_offer(self, key: Key) -> None:
        """There is none."""
        raise AssertionError(key)

    def refuse_offer(self, group: int, reason: str) -> None:
        """There is none."""
        raise AssertionError(group, reason)

    def _erase(self, key: Key) -> None:
        host = self.hosts.pop(key)
        host.disk.wipe()
        host.address = f"nowhere:{key.node}"

    def start(self, launch: Launch) -> None:
        """Start a replica."""
        key = launch.key
        for other in [each for each in self.hosts if each.group == key.group]:
            self.hosts[other].address = f"nowhere:{other.node}"
        host = self.hosts[key] = self._fleet.cluster(key.group).hosts[key.node]
        self._fleet.placed[host] = (self, launch)
        host.address, host.retired = self.machine.peer_address(key.group), None
        host.listed = launch.founders or dict(enumerate(launch.join, 1_000))
        host.joins, host.joins_as = not launch.founders, MemberRole.LEARNER
        self._limit_disk(host)
        is_shut_out = self.is_barren and not self.has_data(key)
        if is_shut_out or self.isolated_until_us > self._world.now_us:
            self._fleet.cluster(key.group).network.isolate(key.node)
        if host.start():
            host.on_up(host)

    def stop(self, key: Key, *, may_drain: bool) -> None:  # noqa: ARG002
        """Kill a replica, even if it may drain."""
        if self.ending(key) is None:
            self.hosts[key].kill()

    def ending(self, key: Key) -> str | None:
        """Why a replica does not run."""
        host = self.hosts[key]
        return None if host.alive or host.is_starting else host.retired or "killed"

    def lead(self, key: Key) -> Lead | None:
        """A leader's status."""
        sight = _sight_of(self.hosts[key])
        return sight.lead if sight else None

    def sight(self, key: Key) -> Sight | None:
        """The status of a replica's leader, as old as a real machine's."""
        host, now_ms = self.hosts[key], self._world.now_ms
        if now_ms >= self._sights.get(key, (0, None))[0]:
            leader = host.replica.leadership.leader if host.alive else 0
            asked = self._fleet.cluster(key.group).hosts.get(leader)
            self._sights[key] = (now_ms + _LOOK_MS, _sight_of(asked) if asked else None)
        return self._sights[key][1]

    def capacity(self) -> Capacity:
        """Its memory and disk."""
        return Capacity(self.budget_bytes, 0 if self.is_disk_full else _PLENTY_BYTES)

    def limit(self, key: Key, cap_bytes: int | None) -> None:
        """Set a replica's cap."""
        host, cap_bytes = self.hosts[key], self._fleet.caps.get(key.group, cap_bytes or 0)
        if host.alive and (keeper := host.replica.timekeeper).caps.own_bytes != cap_bytes:
            limits = SetLimits(keeper.level_offered, cap_bytes)
            host.call(lambda core: core.control(limits))

    def ask(self, key: Key, request: dict[str, Any]) -> None:
        """Pass on a membership request."""
        host = self.hosts[key]
        if host.members is not None and (life := (key, host.life)) not in self._asking:
            self._asking.add(life)
            host.runner.start(
                host.members.requests.answer(request), lambda _: self._asking.remove(life)
            )


def _sight_of(host: Host) -> Sight | None:
    is_leader = host.alive and host.replica.leadership.established
    return sight_in(host.core.health()) if is_leader else None


class _Sockets(Sockets):
    """Finds the replica that has a port now."""

    fleet: Fleet

    def key_of(self, endpoint: tuple[str, int]) -> int:
        machine, group = self.fleet.machines[endpoint[0]], endpoint[1] - CLIENT_PORT + 1
        is_reached = machine.agent is not None and machine.isolated_until_us <= self.world.now_us
        alive = [host for key, host in machine.hosts.items() if key.group == group and host.alive]
        self.hosts[0] = (
            alive[0] if alive and is_reached else self.fleet.nobody(has_power=is_reached)
        )
        return 0

    def dial(self, node: int, route: Route, owner: SocketOwner) -> Socket:
        if machine := self.fleet.machines.get(route.address):
            route.no_dial_until_us = machine.isolated_until_us
        return super().dial(node, route, owner)


class Fleet:
    """Machines ``m1``, ``m2`` ... in these zones; the first ``founders`` of them are started.

    The founder named ``dead`` loses power after the founders have met, before it starts anything.

    Attributes:
        said: what the machines have logged.
        caps: the ``data_max`` of some groups, in place of their shares.
    """

    def __init__(
        self,
        seed: int,
        zones: str,
        groups: int,
        *,
        founders: int = 0,
        dead: str = "",
        rebuild_after_ms: int = 2_000,
    ) -> None:
        self.world, self.checker = World(seed), MachineChecker()
        self.world.events_max *= 10
        self.rebuild_after_ms = rebuild_after_ms
        self.sockets = _Sockets(self.world, {})
        self.sockets.fleet = self
        self.said: list[str] = []
        self.caps: dict[int, int] = {}
        self.counts: Counter[str] = Counter()
        self.slice_bytes = 10_000  # of a move; the supervisors ask for it
        self.clusters: dict[int, VirtualCluster] = {}
        self.placed: dict[Host, tuple[VirtualMachine, Launch]] = {}
        self.machines = {
            f"m{at}": VirtualMachine(self, f"m{at}", zone) for at, zone in enumerate(zones, 1)
        }
        self._supervisors: dict[Host, NodeSupervisor] = {}
        first = list(self.machines.values())[: founders or None]
        self._plan = first_plan([each.machine for each in first], range(1, groups + 1), 3)
        for each in first:
            if each.machine.name == dead:
                each.save(encode(Memory(self._plan)))
            else:
                each.boot(self._plan)
        self._sample()

    @property
    def plan(self) -> Plan:
        """The newest that any machine has seen."""
        plans = [each.agent.plan for each in self.machines.values() if each.agent]
        self._plan = max([self._plan, *filter(None, plans)], key=lambda plan: plan.version)
        return self._plan

    @property
    def coordinator(self) -> VirtualMachine | None:
        """A machine that takes itself for the coordinator."""
        found = [each for each in self.machines.values() if each.rounds and each.rounds.coordinator]
        return found[0] if found else None

    def leader(self, group: int) -> Host | None:
        """The newest established leader of a group."""
        cluster = self.cluster(group)
        host = cluster.hosts.get(cluster.checkers.engine.latest_leader)
        return host if host and host.alive and host.replica.leadership.established else None

    def tree(self, group: int) -> Any:
        """That of a group's leader."""
        leader = self.leader(group)
        assert leader is not None
        return leader.core.service.tree

    def run_until(self, condition: Callable[[], object], seconds: float) -> bool:
        """Let time pass until a condition holds; False if it does not in time."""
        end_us = self.world.now_us + seconds * 1e6
        while not condition() and self.world.now_us < end_us:
            self.world.run(50_000)
        return bool(condition())

    def flaws(self) -> list[str]:
        """What keeps a group from being as planned, on running machines and over their zones."""
        plan = self.plan
        found = [f"{plan.to_add} groups are to be added"] if plan.to_add else []
        up = [it for name, it in self.machines.items() if it.agent and name not in plan.drained]
        usable = {it.machine.id: it.machine.zone for it in up if it.is_fit or it.is_barren}
        zones = min(3, len({it.machine.zone for it in up if it.is_fit}))
        for number, group in plan.groups.items():
            host = self.leader(number)
            lead = host and self.placed[host][0].lead(Key(number, host.node_id))
            if (
                not lead
                or lead.why_not_serving
                or group.leaving
                or group.stage is not Stage.SERVING
                or not lead.voters == lead.caught_up == sorted(group.wanted)
            ):
                found.append(f"group {number} has {lead}, and is to be {group}")
            elif not set(group.wanted.values()) <= set(usable):
                found.append(f"group {number} is on {group.wanted}")
            elif len({usable[at] for at in group.wanted.values()}) < zones:
                found.append(f"group {number} is not spread over the zones")
        return found

    def holders(self, group: int) -> list[VirtualMachine]:
        """The machines that are to run a group."""
        plan = self.plan
        return [self.machines[plan.machines[at].name] for at in plan.groups[group].wanted.values()]

    def isolate(self, machine: VirtualMachine, duration_us: int) -> None:
        """Cut a machine off from all others, and from clients."""
        until_us = machine.isolated_until_us = self.world.now_us + duration_us
        for key in machine.hosts:
            self.cluster(key.group).network.isolate(key.node)
        for socket in self.sockets.accepted.values():
            if machine.machine.name == socket.ends[0][0] or self.placed[socket.host][0] is machine:
                socket.stall(until_us, only_replies=False)

        def rejoin() -> None:
            for host, (where, _) in self.placed.items():
                if where is machine and machine.isolated_until_us == until_us:
                    self.cluster(host.group).network.rejoin(host.node_id)
                    self.cluster(host.group).links.healed()

        self.world.at(until_us, rejoin)

    # ---- clients -------------------------------------------------------------------------------

    @property
    def endpoints(self) -> dict[int, tuple[Endpoint, ...]]:
        """The port of each group on every machine."""
        return {
            group: tuple(Endpoint(name, CLIENT_PORT + group - 1) for name in self.machines)
            for group in (1, *self.clusters)
        }

    def connect(self, name: str, *, is_machine: bool = False) -> ClientProcess:
        """Start a client's process. With ``is_machine`` it has the machines' credentials."""
        settings = SessionSettings(self.endpoints[1], timeout_ms=3_000, request_timeout_ms=3_000)
        if is_machine:
            settings = settings._replace(credentials=credentials(SECRET), is_supervisor=True)
        route = Route(name, self.world.rng(f"{name} at {self.world.now_us}"), sees_power_loss=True)
        return ClientProcess(name, settings, self.sockets, route)

    def client(
        self, name: str, program: Callable[[Router], Procedure[None]], *, is_machine: bool = False
    ) -> ClientProcess:
        """Start a client, and run a procedure on its router, as a machine runs its rounds."""
        process = self.connect(name, is_machine=is_machine)

        def begin() -> None:
            if process.router is None:
                process.after(20_000, begin)
            else:
                process.router.now_ms = self.world.now_ms
                process.router.spawn(program(process.router))

        process.after(0, begin)
        return process

    def report(self, _who: str, _what: str) -> None:
        """Nobody observes the supervisors."""

    def _sample(self) -> None:
        for host in self.placed:
            if host.alive and host not in self._supervisors and host.core.has_supervisor_work():
                self._supervisors[host] = NodeSupervisor(host, cast("Any", self), lambda *_: None)
        for host, supervisor in list(self._supervisors.items()):
            supervisor.sample()
            if supervisor.is_over:
                self._supervisors.pop(host).process.die(hangs_up=True)
        self.world.after(50_000, self._sample)

    # ---- replicas ------------------------------------------------------------------------------

    def nobody(self, *, has_power: bool) -> Host:
        """Stands for a port at which no process listens."""
        host = self.cluster(1).hosts[NODES_MAX - has_power]
        host.has_power = has_power
        return host

    def cluster(self, group: int) -> VirtualCluster:
        """The nodes of a group, of which machines start some."""
        if group not in self.clusters:
            cluster = self.clusters[group] = VirtualCluster(
                GroupWorld(self.world, group),
                Checkers(),
                nodes=3,
                spares=NODES_MAX - 3,
                build=self._build,
                cluster_id=bytes(16),
                is_founded=True,
                group=group,
            )
            assert isinstance(cluster.links, DialledLinks)
            cluster.links.supervision = cluster.links.supervision._replace(restart=lambda _: None)
            cluster.on_down, cluster.network.quality = self._on_down, LinkQuality(ordered=True)
            for host in cluster.hosts.values():
                host.on_turn, host.is_leaving = self.sockets.on_turn, True
        return self.clusters[group]

    def _build(self, host: Host, *arguments: Any) -> Any:
        servers, first = self.placed[host][1].servers, self._plan.first_groups
        settings = server_settings(
            _SETTINGS,
            send_bytes_per_second=1 << 30,
            group=host.group,
            group_servers=tuple(servers.get(each, "") for each in first),
            groups_secret=SECRET,
        )
        settings = replace(settings, replica=replace(settings.replica, report_ms=INTERVAL_MS_MIN))
        members = self.cluster(host.group).first_configuration(host)
        return build_server(
            host, *arguments, configuration=members, settings=settings, checkers=host.checkers
        )

    def _on_down(self, host: Host) -> None:
        self.sockets.on_down(host)
        if supervisor := self._supervisors.pop(host, None):
            supervisor.process.die(hangs_up=host.has_power)
