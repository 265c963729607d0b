"""Base class of workloads: the nodes' state machine, the clients' requests and their checks.

The run (``run.py``) knows time, faults and the checkers of consensus; a workload knows everything
about commands and answers. The same run drives replicas of a small state machine, whole
coordination servers with clients that speak ZooKeeper's protocol, or a user's own state machine.

Invariant: whatever a workload does is decided by its scenario and the run's rng.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.consensus.entry import Recovered
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.world import Rng, World
from quorate.storage.store import Store


class Stage(NamedTuple):
    """What a workload acts on. ``cluster`` and ``checkers`` are those of the first group."""

    scenario: Scenario
    world: World
    cluster: VirtualCluster
    checkers: Checkers
    clusters: tuple[VirtualCluster, ...] = ()


class Workload(ABC):
    """What runs, what clients do, and how their answers are checked.

    Attributes:
        has_groups: whether it runs on several clusters.
        replaces_disks: its steps give whole groups other disks, so their members must be fixed.
        usual_duration_us: of a run whose duration nobody has chosen.
    """

    has_groups = replaces_disks = False
    usual_duration_us = 60_000_000

    @abstractmethod
    def plan(self, rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw what the clients of a scenario do."""

    @abstractmethod
    def parse_step(self, words: tuple[str, ...]) -> object:
        """Parse a step; if it is invalid, raise a ValueError that tells what is allowed."""

    def enter(self, stage: Stage) -> None:
        """Set up the workload before the nodes start."""
        self._scenario, self._world, self._cluster, self._checkers, self._clusters = stage

    @abstractmethod
    def build(self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine) -> Any:
        """Make a node's core."""

    @abstractmethod
    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a client's step; ``done`` is called when it may start the next one."""

    @abstractmethod
    def on_turn(self, host: Host, turn: Any) -> None:
        """A node took a turn."""

    @abstractmethod
    def on_down(self, host: Host) -> None:
        """A node is down."""

    @abstractmethod
    def is_settled(self) -> bool:
        """Whether the liveness condition holds: all pending work has finished."""

    @abstractmethod
    def check(self) -> None:
        """Check the whole run; raises Violation."""

    @abstractmethod
    def describe(self) -> str:
        """The state in a few lines, for failure messages."""

    @abstractmethod
    def counters(self) -> dict[str, int]:
        """Counters by name, for reports and for tests that a run was not idle."""

    @abstractmethod
    def digest(self) -> int:
        """Digest of the final state."""

    def _cores(self) -> list[Any]:
        return [host.core for host in self._cluster.members()]

    def _describe_nodes(self, describe_core: Callable[[Any], object]) -> list[str]:
        return [
            f"node {host.node_id}: {describe_core(host.core)}"
            if host.alive
            else f"node {host.node_id} is down: {host.retired or host.stopped}"
            for host in self._cluster.hosts.values()
        ]

    def _describe_overdue(self) -> str:
        return f"not within the bound after the faults stopped\n{self.describe()}"
