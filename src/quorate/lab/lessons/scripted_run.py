"""A simulated run that a script drives: it injects a fault, then waits for a condition.

Nodes, disks, network and checkers are those of ``quorate simulate``. The script also chooses the
election timeouts that the engines draw, so no outcome depends on the seed. As in the papers, nodes
notice failures only by timeouts: they are told nothing about connections and do not retry early.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Engine
from quorate.consensus.entry import Recovered
from quorate.errors import InvariantBroken
from quorate.lab.campaigns.pages import Recorder
from quorate.lab.lessons.run_state import Node, Request, RunState
from quorate.lab.lessons.words import Standing, standing
from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import CLIENTS_MAX, RunSettings, Scenario, Step
from quorate.lab.simulation.workloads.cells import CellsWorkload
from quorate.lab.simulation.world import Rng
from quorate.replication.replica import Replica
from quorate.runpage.writer import GROUP_STRIDE
from quorate.storage.store import Store

TIMEOUT_MS = 300
FIRST_MS, SECOND_MS, THIRD_MS = 340, 460, 580
"""Election timeouts that are further apart than an election takes."""
LAST_MS = 3_000
"""The timeout of a node for which the script names none."""

LATENCY_US = 12_000
_POLL_US = 100
_TICK_US = 10_000
_WAIT_MAX_US = 3_000_000


def scenario_for(nodes: int, spares: int = 0, engine: str = "raft", **settings: int) -> Scenario:
    """A cluster for a scripted run, without faults or requests."""
    timing = RunSettings(
        election_timeout_ms=TIMEOUT_MS,
        heartbeat_ms=100,
        election_retries=0,
        hints=0,
        snapshot_bytes_min=1 << 20,  # the reader sees whole logs
    )
    return Scenario(
        1,
        "cells",
        nodes,
        spares,
        clients=CLIENTS_MAX,
        engine=engine,
        settings=replace(timing, **settings),
    )


def drawing(make_engine: MakeEngine, draw: Callable[[int], int]) -> MakeEngine:
    """Make engines that take their election timeouts from ``draw``."""

    def make(name: str, **arguments: Any) -> Engine:
        settings = replace(arguments["settings"], election_timeout_spread_ms=LAST_MS)
        return make_engine(name, **{**arguments, "draw": draw, "settings": settings})

    return make


class _Workload(CellsWorkload):
    """Registers on engines that take their random numbers from ``draw(node, n)``."""

    def __init__(self, draw: Callable[[int, int], int]) -> None:
        super().__init__()
        self._draw = draw

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> Replica:
        make = drawing(make_engine, partial(self._draw, host.node_id))
        # The entry that raises the feature level would only distract, and shift later indexes.
        self._replica_settings = replace(self._replica_settings, level_max=0)
        return super().build(host, store, recovered, make)

    def connect(self, client: int, node: int) -> None:
        self._clients[client].node = node


class ScriptedRun(RunState):
    """The run, its state, and what a script can do to it.

    Attributes:
        timeouts_ms: the election timeout that each node will draw from now on.
        simulation: the run itself.
    """

    def __init__(self, scenario: Scenario, latency_us: int = LATENCY_US) -> None:
        self.timeouts_ms: dict[int, int] = {}
        self._rng: Rng | None = None
        self._workload = self._make_workload()
        self.simulation = Run(scenario, workload=self._workload)
        self.world, self._cluster = self.simulation.world, self.simulation.cluster
        self.recorder = Recorder(self.simulation, has_transactions=False)
        for cluster in self.simulation.clusters:
            cluster.link_quality(LinkQuality((latency_us, latency_us), ordered=True))
        self._busy_clients: set[int] = set()
        super().__init__(self.recorder.writer, self._node_ids())

    def _make_workload(self) -> Any:
        return _Workload(self._draw)

    def _node_ids(self) -> list[int]:
        return list(self._cluster.hosts)

    def holdings(self) -> dict[int, str]:
        """What each group stores, for the reader; nothing for a single cluster."""
        return {}

    def _draw(self, node: int, n: int) -> int:
        if self._rng is not None:
            return self._rng.draw(TIMEOUT_MS if n == LAST_MS else n)
        return n * (self.timeouts_ms.get(node, LAST_MS) - TIMEOUT_MS) // LAST_MS

    def hand_over(self, seed: int) -> None:
        """End the script: from now on, election timeouts are random, of one to two TIMEOUT_MS."""
        self._rng = Rng(seed, "timeout")
        for host in map(self.host, self.nodes):
            state = host.replica.engine.state if host.alive else None
            if state and state.timer.deadline_ms > state.now_ms + 2 * TIMEOUT_MS:
                state.reset_election_timer()

    def cluster(self, node: int) -> VirtualCluster:
        """The cluster of a node."""
        return self.simulation.clusters[max(0, node // GROUP_STRIDE - 1)]

    def host(self, node: int) -> Host:
        """The machine of a node."""
        return self.cluster(node).hosts[node % GROUP_STRIDE]

    def standings(self) -> dict[int, Standing]:
        """The state of each node in the words of its engine."""
        name = self.simulation.scenario.engine
        engines = {n: self.host(n).replica.engine for n in self.nodes if self.host(n).alive}
        return {n: standing(name, node, engines.get(n)) for n, node in self.nodes.items()}

    def start(self, timeouts_ms: dict[int, int], first: int = 0) -> list[Node]:
        """Start the voters, node ``first`` ahead of the others; return all nodes."""
        self.timeouts_ms = timeouts_ms
        if first:
            self._cluster.hosts[first].start()
            self.wait(100)
        for node in range(1, self.simulation.scenario.nodes + 1):
            if node != first:
                self._cluster.hosts[node].start()
        return list(self.nodes.values())

    # ---- time ----------------------------------------------------------------------------------

    def wait(self, duration_ms: int) -> None:
        """Let time pass."""
        self.world.run(duration_ms * 1_000)
        self.update()

    def until(self, condition: Callable[[], bool], text: str = "the script's condition") -> None:
        """Run until the condition holds.

        Raises:
            InvariantBroken: it does not within ten election timeouts.
        """
        end_us = self.world.now_us + _WAIT_MAX_US
        self.update()
        while not condition():
            lines = len(self.writer.events)
            while len(self.writer.events) == lines:
                if self.world.now_us >= end_us:
                    raise InvariantBroken(f"the run never reached {text}")
                self.world.run(_POLL_US)
            self.update()

    def check_liveness(self) -> None:
        """Require a leader and equal replicas, as soon as the run continues."""
        self.world.after(0, self._workload.replicas_come_to_agree)

    # ---- clients -------------------------------------------------------------------------------

    def free_client(self, node: int) -> int:
        """A client of this node that waits for nothing, or 0."""
        # The page shows the client's number: 3, 13, 23 ... for node 3.
        return next((n for n in range(node, CLIENTS_MAX, 10) if n not in self._busy_clients), 0)

    def ask(self, node: int, text: str) -> Request:
        """Send a request of the ``cells`` workload to a node, as soon as the run continues."""
        client = self.free_client(node)
        assert client, "all clients of this node wait"
        step = Step(self.world.now_us, client, tuple(text.split()))
        done = partial(self._busy_clients.discard, client)
        self._busy_clients.add(client)
        self._workload.connect(client, node)
        self.requests.append(Request(f"client at node {node}", text))
        self.world.after(0, partial(self.simulation.request, step, done))
        return self.requests[-1]

    def write(self, node: int, text: str) -> None:
        """Write "KEY VALUE" once the node knows a leader, and wait for the acknowledgement."""
        self.until(lambda: self.nodes[node].leader > 0, f"a leader for node {node}")
        request = self.ask(node, f"write {text}")
        self.until(lambda: request.answer == "ok", f"the answer to write {text}")

    # ---- faults and operators ------------------------------------------------------------------

    def act(self, name: str, *arguments: Any) -> None:
        """Carry out an action of scenario files (``actions.py``)."""
        self.wait(2)  # the previous step is shown without it, and disks finish their writes
        if name == "restart":
            self.restart(*arguments)
        else:
            self.simulation.inject(Action(0, name, arguments))
        self.update()

    def restart(self, node: int) -> None:
        """Start a node, without the news of open connections, which starts an election."""
        self.writer.fault(f"restart {node % GROUP_STRIDE}", node // GROUP_STRIDE)
        self.host(node).start()

    def resume(self, node: int) -> None:
        """Let a paused node handle what has queued up, a whole tick before its timers run."""
        self.world.after(
            _TICK_US - self.world.now_us % _TICK_US + 1,
            partial(self.simulation.inject, Action(0, "resume", (node,))),
        )

    def partition(self, left: Sequence[int], right: Sequence[int]) -> None:
        """Cut all links between two groups."""
        self.act("partition", tuple(left), tuple(right))

    def hold(self, *links: tuple[int, int]) -> None:
        """Delay the messages on these one-way links until ``release``."""
        for link in links:
            self._cluster.clog(*link)

    def release(self, *links: tuple[int, int]) -> None:
        """Deliver the messages held on these links, or on all."""
        for link in links or self._cluster.network.clogged():
            self._cluster.unclog(*link)

    def members(self, node: int) -> Configuration:
        """The configuration in force on a running node."""
        return self._cluster.hosts[node].configuration()
