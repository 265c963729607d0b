"""One simulation run: a scenario executed on virtual clusters and checked at every step.

It has two phases (Paxos Made Live §5.1). While faults are injected, safety must hold. Then the
faults end, and within the scenario's bound all replicas must converge and every request be
answered.

Invariants: the same scenario gives the same Outcome, digest included, in any process; the only
way out other than an Outcome is a Violation, which carries the property that was broken.
"""

import traceback
from collections import deque
from collections.abc import Callable
from copy import copy
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any

from quorate.consensus.engine import Engine
from quorate.consensus.registry import check_steps
from quorate.errors import BadInput
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.checks.log_time import LogTimeChecker
from quorate.lab.simulation.exemptions import Exemption, count_in, labels
from quorate.lab.simulation.faults.actions import Action, format_action, method_name
from quorate.lab.simulation.model.cluster import Costs, VirtualCluster
from quorate.lab.simulation.model.dialled_links import DialledLinks
from quorate.lab.simulation.model.host import INITIALISING, Build, Host, WrapEngine
from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.properties import Finding, Violation
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.situations import reached
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.workload import Stage, Workload
from quorate.lab.simulation.world import GroupWorld, World
from quorate.runpage.writer import GROUP_STRIDE

CLUSTER_ID = b"simulated-cluste"
CALM_STEP_US = 200_000
LEADER_US = 5_000_000
START_UP_US = 100_000_000
"""Longer than all timeouts of a backfill."""

FRAMES_SHOWN = 3


@dataclass(slots=True)
class Outcome:
    """Statistics of a successful run.

    Attributes:
        scenario: its summary.
        digest: of everything that happened, and of the final state.
        events: things that happened in virtual time.
        virtual_us: how long the run was in virtual time.
        messages: sent between nodes.
        crashes: of processes and machines.
        stops: nodes that gave up because of their disk.
        partitions: of any kind.
        elections: won.
        changes: completed membership changes.
        delivered: entries, each counted once.
        retired: nodes that could not be started again.
        figures: the workload's counters.
        situations: the rare ones that it reached; see ``situations.py``.
        exemptions: those that applied; see ``exemptions.py``.
    """

    seed: int
    scenario: str
    digest: str = ""
    events: int = 0
    virtual_us: int = 0
    messages: int = 0
    crashes: int = 0
    stops: int = 0
    partitions: int = 0
    elections: int = 0
    changes: int = 0
    delivered: int = 0
    retired: int = 0
    figures: dict[str, int] = field(default_factory=dict)
    workload: str = ""
    engine: str = ""
    situations: list[str] = field(default_factory=list)
    exemptions: list[str] = field(default_factory=list)

    def as_dict(self) -> dict[str, Any]:
        """The outcome as a JSON object."""
        return asdict(self)


class Run:
    """Executes one scenario.

    Args:
        workload: overrides the scenario's workload, for a user's state machine.
        wrap_engine: wraps each engine, for example with a mutation.

    Attributes:
        clusters: one for each group, each with its own checkers.
        cluster: the first of them.
        checkers: the first one's.
    """

    def __init__(
        self,
        scenario: Scenario,
        *,
        workload: Workload | None = None,
        wrap_engine: WrapEngine | None = None,
    ) -> None:
        self.scenario = scenario
        self.world = World(scenario.seed)
        self._exemptions: set[Exemption] = set()
        count_in(self._exemptions)
        self.workload = workload_named(scenario.workload) if workload is None else workload
        for step in scenario.steps:
            try:
                self.workload.parse_step(step.words)
            except ValueError as error:
                message = f"client {step.client}, {' '.join(step.words)}: {error}"
                raise BadInput("scenario", 0, message) from None
        if (scenario.groups > 1) != self.workload.has_groups:
            needed = "`groups 2` or more" if self.workload.has_groups else "a single group"
            raise BadInput("scenario", 0, f"the workload {scenario.workload} needs {needed}")
        groups = range(1, scenario.groups + 1)
        self.clusters = tuple(self._make_cluster(group, wrap_engine) for group in groups)
        self.cluster = self.clusters[0]
        self.checkers = self.cluster.checkers
        self.workload.enter(Stage(scenario, self.world, self.cluster, self.checkers, self.clusters))
        if self.cluster.outsiders is not None:
            self.cluster.outsiders.build_for = self._build_for
        self._step_queues: dict[int, deque[Step]] = {}
        self._acting: set[int] = set()

    def _make_cluster(self, group: int, wrap_engine: WrapEngine | None) -> VirtualCluster:
        scenario, settings = self.scenario, self.scenario.settings
        cluster = VirtualCluster(
            self.world if scenario.groups == 1 else GroupWorld(self.world, group),
            Checkers(),
            nodes=scenario.nodes,
            build=_with_engine(scenario.engine, self.workload.build),
            cluster_id=CLUSTER_ID if group == 1 else b"simulated-group%d" % group,
            hints=bool(settings.hints),
            spares=scenario.spares,
            wrap_engine=_wrapping(wrap_engine) if settings.checked else wrap_engine,
            is_founded=bool(settings.founding),
            costs=Costs(
                settings.link_bytes_per_ms,
                settings.message_us,
                patience_us=settings.election_timeout_ms * 1_000,
            ),
            group=group,
        )
        cluster.checkers.engine.log_time = LogTimeChecker(cluster.world)
        cluster.on_down = self.workload.on_down
        for host in cluster.hosts.values():
            host.on_turn = self.workload.on_turn
            host.is_id_auto = bool(settings.auto_ids)
        return cluster

    def observe(self, observer: Observer) -> None:
        """Add an observer, before the nodes start."""
        self.world.observers.append(observer)
        for cluster in self.clusters:
            if cluster.world is not self.world:
                cluster.world.observers.append(observer.in_group(cluster.group))

    def run(self) -> Outcome:
        """Run to the end.

        Raises:
            Violation: a property does not hold.
        """
        try:
            self._run()
        except Violation as error:
            for cluster in self.clusters if len(self.clusters) > 1 else ():
                if any(each is error.checker for each in vars(cluster.checkers).values()):
                    raise _in_group(error, cluster.group) from error
            raise
        except Exception as error:
            self.checkers.conduct.nothing_unexpected_happens(_where(error))
            raise
        else:
            return self._outcome()
        finally:
            self.world.close()

    def _build_for(self, checkers: Checkers) -> Build:
        """A core builder for outsiders, backed by a separate copy of the workload."""
        twin = copy(self.workload)
        twin.enter(Stage(self.scenario, self.world, self.cluster, checkers, self.clusters))
        return _with_engine(self.scenario.engine, twin.build)

    def _run(self) -> None:
        scenario, world = self.scenario, self.world
        count_in(self._exemptions)  # another run may have been made since
        for action in scenario.actions:
            world.at(action.at_us, partial(self._act, action))
        for step in scenario.steps:
            self._step_queues.setdefault(step.client, deque()).append(step)
        for cluster in self.clusters:
            cluster.start()
        for client in self._step_queues:
            self._next_step(client)
        world.run(scenario.duration_us)
        for queue in self._step_queues.values():
            queue.clear()
        for cluster in self.clusters:
            cluster.end_faults()
        for cluster in self.clusters:
            self._wait_for_starts(cluster)
            self._waive_doubts(cluster)
        end_us = world.now_us + scenario.calm_us
        if isinstance(self.cluster.links, DialledLinks):
            self._wait_for_leaders(self.cluster.links)
        while world.now_us < end_us and not self._is_settled():
            world.run(min(CALM_STEP_US, end_us - world.now_us))
        for host in self._members():  # removed nodes are not repaired
            self.checkers.conduct.damaged_nodes_are_repaired(
                host.node_id, is_repaired=not host.is_being_repaired
            )
        for host in self.cluster.hosts.values():
            if host.is_id_auto and not self.cluster.leaderless():
                self.checkers.identity.starts_come_to_an_end(host.node_id, host.waits_for)
        self.workload.check()

    def _members(self) -> list[Host]:
        return [host for cluster in self.clusters for host in cluster.members()]

    def _wait_for_starts(self, cluster: VirtualCluster) -> None:
        """Check that the steps of start-up that have a timeout end; recovery is timed from then."""
        end_us = self.world.now_us + START_UP_US
        for host in cluster.hosts.values():
            while host.waits_for not in ("", INITIALISING):
                if self.world.now_us > end_us:
                    self.checkers.identity.starts_come_to_an_end(host.node_id, host.waits_for)
                self.world.run(CALM_STEP_US)

    def _waive_doubts(self, cluster: VirtualCluster) -> None:
        """Act as the operator if a torn node waits for a voter that can never be elected."""
        suspects = [host for host in cluster.hosts.values() if host.is_harmed or host.retired]
        end_us = self.world.now_us + LEADER_US
        while suspects and cluster.torn() and self.world.now_us < end_us:
            self.world.run(CALM_STEP_US)
        if any(not host.alive for host in suspects) or cluster.is_best_log_damaged():
            cluster.waive_doubts()

    def _wait_for_leaders(self, links: DialledLinks) -> None:
        """Check that every cluster elects a leader in time."""
        started_us = self.world.now_us
        stalls_us = [host.timing.busy_until_us for host in self.cluster.hosts.values()]
        end_us = max(started_us, links.noticed_us, *stalls_us) + LEADER_US
        while self.cluster.leaderless() and self.world.now_us < end_us:
            self.world.run(CALM_STEP_US)
        waited_us = self.world.now_us - started_us
        self.checkers.identity.clusters_serve_soon(self.cluster.leaderless(), waited_us)

    def _is_settled(self) -> bool:
        if self._acting or any(host.is_being_repaired for host in self._members()):
            return False
        hosts = [host for cluster in self.clusters for host in cluster.hosts.values()]
        starting = [host for host in hosts if host.is_starting]
        if any(host.is_id_auto or not host.is_leaving for host in starting):
            return False
        return self.workload.is_settled()

    def _act(self, action: Action) -> None:
        if self.world.now_us <= self.scenario.duration_us:
            self.inject(action)

    def inject(self, action: Action) -> None:
        """Carry out an action now."""
        for observer in self.world.observers:
            observer.on_fault(format_action(action))
        for cluster in self.clusters:
            if action.group in (0, cluster.group):
                method: Callable[..., None] = getattr(cluster, method_name(action.name))
                method(*action.arguments)

    # ---- clients -------------------------------------------------------------------------------

    def _next_step(self, client: int) -> None:
        queue = self._step_queues[client]
        self._acting.discard(client)
        if queue:
            step = queue.popleft()
            self.world.at(step.at_us, partial(self._begin, step))

    def _begin(self, step: Step) -> None:
        if self.world.now_us >= self.scenario.duration_us:
            return
        self._acting.add(step.client)
        self.request(step, partial(self._next_step, step.client))

    def request(self, step: Step, done: Callable[[], None]) -> None:
        """Begin a client's step now; ``done`` is called when it ends."""
        for observer in self.world.observers:
            observer.on_request(step)
        self.workload.begin(step, partial(self._end, step, done) if self.world.observers else done)

    def _end(self, step: Step, done: Callable[[], None]) -> None:
        for observer in self.world.observers:
            observer.on_done(step)
        done()

    # ---- the end -------------------------------------------------------------------------------

    def situations(self) -> list[str]:
        """The rare situations that it has reached so far."""
        signs = {name for name, count in self.workload.counters().items() if count}
        signs.update(*(each.checkers.engine.all_signs() for each in self.clusters))
        return reached(signs, self.scenario.workload, self.scenario.engine)

    def _outcome(self) -> Outcome:
        world, clusters = self.world, self.clusters
        digest = self.workload.digest() & 0xFFFFFFFFFFFFFFFF
        scenario = self.scenario
        return Outcome(
            seed=scenario.seed,
            scenario=scenario.summary(),
            digest=f"{world.trace:08x}-{digest:016x}",
            events=world.events,
            virtual_us=world.now_us,
            messages=sum(each.network.sent for each in clusters),
            crashes=sum(each.crashes for each in clusters),
            stops=sum(each.stops for each in clusters),
            partitions=sum(each.partitions for each in clusters),
            elections=sum(each.checkers.engine.elections for each in clusters),
            changes=sum(each.checkers.membership.changes for each in clusters),
            delivered=sum(each.checkers.engine.delivered_last for each in clusters),
            retired=sum(len(each.hosts) - len(each.usable()) for each in clusters),
            figures=self.workload.counters(),
            workload=scenario.workload,
            engine=scenario.engine,
            situations=self.situations(),
            exemptions=labels(self._exemptions),
        )


def _in_group(error: Violation, group: int) -> Violation:
    """Name the group, since every group has the same node ids and indexes."""
    nodes = [group * GROUP_STRIDE + node for node in error.nodes]
    found = Finding(f"in group {group}: {error.detail}", nodes, error.entries)
    return Violation(error.property, found)


def _with_engine(name: str, build: Build) -> Build:
    """Make a workload's nodes run this engine instead of the default."""
    return lambda host, store, recovered, make_engine: build(
        host, store, recovered, lambda _default, **arguments: make_engine(name, **arguments)
    )


def _wrapping(wrap_engine: WrapEngine | None) -> WrapEngine:
    """Add the engine's own invariant checks outside any other wrapper."""

    def wrap(engine: Engine) -> Engine:
        return check_steps(engine if wrap_engine is None else wrap_engine(engine))

    return wrap


def _where(error: Exception) -> str:
    """What was raised, and where: the last frames say more than the message alone."""
    frames = traceback.extract_tb(error.__traceback__)[-FRAMES_SHOWN:]
    path = " > ".join(f"{frame.filename.rpartition('/')[2]}:{frame.lineno}" for frame in frames)
    return f"{type(error).__name__}: {error} ({path})"
