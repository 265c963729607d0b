"""Base class for workloads whose clients are programs on the public ``Client``, in one cluster.

It starts a process for each client, lets faults hit it and restarts it. Every other step becomes a
task of that process, so no step blocks its client's next one, and a dead process skips its steps.
"""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.lab.simulation.checks.locks import LockChecker
from quorate.lab.simulation.faults.disaster_plan import COPIES_WAIT_MS, TIMEOUT_MAX_MS, has_disaster
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import FAULTS, ONE_SIDED_RESETS, ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.guarded_writes import GuardedWrites
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep, Syntax, at_least
from quorate.lab.simulation.workloads.workload import Stage
from quorate.service.server import ServerSettings
from quorate.tree.tree import Tree

PATH: Final = r"/(?!zookeeper$)[A-Za-z0-9_-]+  # directly below the root, such as /lock"
PROCESS_STEPS: Final = Syntax(
    {
        "settings": "timeout= hangup= request= proxy unnumbered",
        **dict.fromkeys((*FAULTS, *ONE_SIDED_RESETS), "PATH? for="),
        "lag": "PATH? for= by=",
    },
    PATH=PATH,
    timeout=at_least("1ms"),
    request=at_least("1ms"),
)
"""A fault with a path hits the client that holds there, if any does."""


def session_settings(nodes: tuple[Endpoint, ...], options: Mapping[str, int]) -> SessionSettings:
    """What the options of a ``settings`` step mean."""
    return SessionSettings(
        nodes,
        timeout_ms=options.get("timeout", 1_500 * MS) // MS,
        request_timeout_ms=options.get("request", 30 * SECOND) // MS,
        exactly_once=False if "unnumbered" in options else None,
        hangup_timeout_ms=options["hangup"] // MS if "hangup" in options else None,
    )


class ProgramWorkload(ServerWorkload):
    """The processes of the clients, by the clients' numbers."""

    parse_step: Callable[..., ParsedStep] = PROCESS_STEPS
    copies_wait_ms = COPIES_WAIT_MS

    def enter(self, stage: Stage) -> None:
        """Set up the check of leases. A client's process starts with its first step."""
        super().enter(stage)
        self._locks = LockChecker(stage.world)
        self._block_writes = GuardedWrites(self._counts)
        self._options: dict[int, dict[str, int]] = {}  # of each client's next process
        self._processes: dict[int, ClientProcess] = {}
        self._seen_zxid = 0
        self._is_lost = False  # from a disaster until the new cluster's floor
        if stage.checkers is stage.cluster.checkers:
            stage.cluster.on_disaster = self._on_disaster

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        more: dict[str, Any] = {}
        if has_disaster(self._scenario):
            more["session_timeout_max_ms"] = TIMEOUT_MAX_MS
        # The path of an unused lock is deleted soon.
        settings = server_settings(self._scenario.settings, reap_interval_ms=1_000, **more)
        return replace(settings, copies_wait_ms=self.copies_wait_ms)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checkers a node's tree, then send the node's replies."""
        tree = host.core.service.tree
        if self._is_lost and tree.state.floor > self._seen_zxid:
            self._is_lost = False
            self._on_restored(tree)
        if not self._is_lost:
            self._seen_zxid = max(self._seen_zxid, tree.zxid)
            self._block_writes.on_tree(tree)
            self._on_tree(tree)
        super().on_turn(host, turn)

    def _on_tree(self, tree: Tree) -> None:
        """Check the tree of a node that has taken a turn."""
        self._locks.on_tree(tree)

    def _on_disaster(self) -> None:
        """Some clients do not find the new cluster for a while, and so believe in their leases."""
        self._is_lost = True
        self._counts["disasters"] += 1
        for process in self._processes.values():
            if process.route.rng.chance(0.5):
                process.strike("cut", self._world.now_us + self._limited(TIMEOUT_MAX_MS * MS))

    def _on_restored(self, tree: Tree) -> None:
        """The first tree of a new cluster that a client could see; ``_on_tree`` follows."""
        self._locks.floor = tree.state.floor

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        parsed = self.parse_step(step.words)
        if parsed.verb == "settings":
            self._options[step.client] = parsed.options
        process = self._process(client := self._target(parsed) or step.client)
        if parsed.verb in FAULTS or parsed.verb in ONE_SIDED_RESETS:
            self._strike(process, parsed)
        elif parsed.verb != "settings":
            self._dispatch(client, parsed)
        done()

    def _target(self, step: ParsedStep) -> int | None:  # noqa: ARG002
        """The client that a step is aimed at, if not the one that the scenario names."""
        return None

    def _dispatch(self, client: int, step: ParsedStep) -> None:
        """Begin a step. A subclass handles here what happens outside the client's process."""
        process = self._processes[client]
        process.spawn(self._perform, process, step)

    @abstractmethod
    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        """Do what a step says, as a user's program would."""

    def _process(self, client: int) -> ClientProcess:
        return self._processes.get(client) or self._start(client)

    def _start(self, client: int) -> ClientProcess:
        options, name = self._options.get(client, {}), f"client {client}"
        former = self._processes.get(client)
        rng = former.route.rng if former else self._world.rng(name)
        route = Route(f"10.1.0.{client}", rng, has_proxy="proxy" in options)
        settings = self._session_settings(options)
        process = self._processes[client] = ClientProcess(name, settings, self._sockets, route)
        process.on_exit = partial(self._on_exit, client)
        self._locks.processes.append(process)
        return process

    def _session_settings(self, options: Mapping[str, int]) -> SessionSettings:
        return session_settings(self._endpoints(), options)

    def _on_exit(self, client: int, restart_us: int) -> None:
        self._locks.processes.remove(self._processes[client])
        self._world.at(restart_us, partial(self._start, client))

    def _strike(self, process: ClientProcess, step: ParsedStep) -> None:
        until_us = self._world.now_us + self._limited(step.options.get("for", 0))
        if process.strike(step.verb, until_us, step.options.get("by", 0)):
            self._counts["client_faults"] += 1
            self._report_event(process.name, f"fault: {step.verb}")

    def _limited(self, duration_us: int) -> int:
        """The duration, cut off at the end of the faults."""
        return max(0, min(duration_us, self._scenario.duration_us - self._world.now_us))

    def is_settled(self) -> bool:
        """Whether the replicas are equal."""
        return len({server.service.tree.digest() for server in self._cores()}) == 1

    def counters(self) -> dict[str, int]:
        return dict(self._counts)
