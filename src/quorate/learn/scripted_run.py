"""A simulated run that a script drives: it injects a fault, then waits for a condition.

Nodes, disks, network and checkers are those of ``quorate simulate``. The script also chooses the
election timeouts that the engines draw, so no outcome depends on the seed. As in the papers, nodes
notice failures only by timeouts: they are told nothing about connections and do not retry early.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import Engine
from quorate.consensus.entry import Recovered
from quorate.errors import InvariantBroken
from quorate.fuzzing.pages import Recorder
from quorate.learn.run_state import Node, Request, RunState
from quorate.replication.replica import Replica
from quorate.simulation.faults.actions import Action
from quorate.simulation.model.host import Host, MakeEngine
from quorate.simulation.model.links import LinkQuality
from quorate.simulation.run import Run
from quorate.simulation.scenario import CLIENTS_MAX, RunSettings, Scenario, Step
from quorate.simulation.workloads.cells import CellsWorkload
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
        election_timeout_ms=TIMEOUT_MS, heartbeat_ms=100, election_retries=0, hints=0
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
    """

    def __init__(self, scenario: Scenario, latency_us: int = LATENCY_US) -> None:
        self.timeouts_ms: dict[int, int] = {}
        self._workload = self._make_workload()
        self._run = Run(scenario, workload=self._workload)
        self.world, self._cluster = self._run.world, self._run.cluster
        self.recorder = Recorder(self._run, has_transactions=False)
        for cluster in self._run.clusters:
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
        return n * (self.timeouts_ms.get(node, LAST_MS) - TIMEOUT_MS) // LAST_MS

    def start(self, timeouts_ms: dict[int, int], first: int = 0) -> list[Node]:
        """Start the voters, node ``first`` ahead of the others; return all nodes."""
        self.timeouts_ms = timeouts_ms
        if first:
            self._cluster.hosts[first].start()
            self.wait(100)
        for node in range(1, self._run.scenario.nodes + 1):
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
            while not self.update():
                if self.world.now_us >= end_us:
                    raise InvariantBroken(f"the run never reached {text}")
                self.world.run(_POLL_US)

    def check_liveness(self) -> None:
        """Require a leader and equal replicas, as soon as the run continues."""
        self.world.after(0, self._workload.replicas_come_to_agree)

    # ---- clients -------------------------------------------------------------------------------

    def ask(self, node: int, text: str) -> Request:
        """Send a request of the ``cells`` workload to a node, as soon as the run continues."""
        # The page shows the client's number: 3, 13, 23 ... for node 3.
        client = next(n for n in range(node, CLIENTS_MAX, 10) if n not in self._busy_clients)
        step = Step(self.world.now_us, client, tuple(text.split()))
        done = partial(self._busy_clients.discard, client)
        self._busy_clients.add(client)
        self._workload.connect(client, node)
        self.requests.append(Request(f"client at node {node}", text))
        self.world.after(0, partial(self._run.request, step, done))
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
        if name == "restart":  # without the news of open connections, which starts an election
            self.writer.fault(f"restart {arguments[0]}")
            self._cluster.hosts[arguments[0]].start()
        else:
            self._run.inject(Action(0, name, arguments))
        self.update()

    def resume(self, node: int) -> None:
        """Let a paused node handle what has queued up, a whole tick before its timers run."""
        self.world.after(
            _TICK_US - self.world.now_us % _TICK_US + 1,
            partial(self._run.inject, Action(0, "resume", (node,))),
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
