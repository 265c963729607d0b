"""The bank of actors on one cluster, and on several groups that share its partitions.

Servers, clients, callers, workers and the class's runtime are the production code. No step blocks
its client's next one.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.actors.bank import Bank
from quorate.lab.simulation.workloads.actors.plan import BankPlan
from quorate.lab.simulation.workloads.actors.repeats import RepeatsPlan
from quorate.lab.simulation.workloads.actors.steps import STEPS
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.service.server import CoordinationServer, ServerSettings

SESSION_MS_MIN: Final = 500
"""Runs are short, and a paused worker must lose its partitions within one."""


class ActorsWorkload(ServerWorkload):
    """The bank on one cluster."""

    usual_duration_us = 2 * SECOND
    plan = staticmethod(BankPlan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._bank = Bank(stage, self._sockets, [self._endpoints()], self._counts)
        if stage.checkers is stage.cluster.checkers:  # not the copy that builds an outsider's core
            # Healthy peer links keep order, as TCP does; otherwise no stall could be told.
            stage.cluster.network.quality = LinkQuality(ordered=True)
            self._bank.start()

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        return _with_short_sessions(server_settings(self._scenario.settings))

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        self._bank.begin(step)
        done()

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self._bank.checker.on_tree(1, host.core.service.tree)
        super().on_turn(host, turn)

    def _left(self) -> list[str]:
        if left := self._bank.left():
            return left
        digests = {server.service.tree.digest() for server in self._cores()}
        return [] if len(digests) == 1 else ["the replicas differ"]

    def is_settled(self) -> bool:
        return not self._left()

    def check(self) -> None:
        self._bank.checker.check_end(self._left(), self.describe)

    def counters(self) -> dict[str, int]:
        return self._bank.counters()


class ActorsInGroupsWorkload(GroupsWorkload):
    """The same bank; of the ``groups`` workload it has only the nodes and their supervisors."""

    usual_duration_us = 2 * SECOND
    plan = staticmethod(BankPlan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        bank = self._bank = Bank(
            stage, self._sockets, [*self._space.endpoints.values()], self._counts
        )
        self._early = None
        for cluster in stage.clusters:
            cluster.needs_all_nodes = lambda: bank.ready_us is None
        bank.start()

    def _settings(self, host: Host) -> ServerSettings:
        return _with_short_sessions(super()._settings(host))

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        """The bank's checker reads the trees."""

    def _set_up(self, program: Program) -> None:
        """The workers create and spread what they need."""
        program.process.strike("close", 0)

    def _on_settled(self, subject: str, result: str) -> None:  # noqa: ARG002
        self._counts[f"supervisor_{result}"] += 1

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        self._bank.begin(step)
        done()

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self._bank.checker.on_tree(host.group, host.core.service.tree)
        super().on_turn(host, turn)

    def is_settled(self) -> bool:
        return not self._bank.left() and not any(self._left())

    def check(self) -> None:
        self._bank.checker.check_end([*self._bank.left(), *self._left()], self.describe)

    def counters(self) -> dict[str, int]:
        return self._bank.counters()


class IdempotencyWorkload(ActorsWorkload):
    """The bank on one cluster, with repeated requests, delayed messages and named reminders."""

    usual_duration_us = 1_500 * MS
    plan = staticmethod(RepeatsPlan.draw_steps)


class IdempotencyInGroupsWorkload(ActorsInGroupsWorkload):
    """The same in groups."""

    usual_duration_us = 1_500 * MS
    plan = staticmethod(RepeatsPlan.draw_steps)


def _with_short_sessions(settings: ServerSettings) -> ServerSettings:
    return replace(settings, service=replace(settings.service, own_timeout_min_ms=SESSION_MS_MIN))
