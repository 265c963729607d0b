"""The ``regrouping`` workload: moves and snapshots, while groups are added and removed.

A group that a step adds is not among the first groups, nor are those with higher numbers. Each
client has an operator beside it, which runs a command again until it succeeds or is refused.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups import roster
from quorate.client.core.groups.procedure import Context, Procedure
from quorate.errors import Refused, UsageError
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.groups.moves import MovePlan, MovesWorkload
from quorate.lab.simulation.workloads.groups.namespace import SECRET, Namespace
from quorate.lab.simulation.workloads.groups.processes import ClientMachine
from quorate.lab.simulation.workloads.groups.programs import RETRY_US, Program
from quorate.lab.simulation.workloads.groups.snapshot_plan import SnapshotPlan
from quorate.lab.simulation.workloads.groups.snapshots import SnapshotsWorkload
from quorate.lab.simulation.workloads.groups.steps import (
    OPERATOR_FAULTS,
    POINTS,
    group_among,
    parse_step,
)
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.groups import SUPERVISOR_SCHEME

COMMANDS: Final = {"add": "groups_added", "remove": "groups_removed"}
"""With the counter of each."""

_REFUSED: Final = "refused: "


class RegroupingPlan(MovePlan, SnapshotPlan):
    """Adds the commands, and the commits that must not slip past them."""

    def draw(self) -> None:
        rng, groups = self._rng, self._groups
        added = range(rng.pick((2, groups, groups, groups + 1)), groups + 1)
        removed = rng.some(range(2, groups + 1), rng.between(not added, groups - 1))
        commands = [f"add {group}" for group in added] + [f"remove {group}" for group in removed]
        operator, share_us = self._client(), self._scenario.duration_us // (len(commands) + 1)
        for turn, command in enumerate(commands):
            self._command(share_us // 2 + turn * share_us + rng.draw(share_us), operator, command)
        super().draw()

    def _command(self, at_us: int, operator: int, command: str) -> None:
        rng = self._rng
        when = f"when={rng.pick(POINTS)}" if rng.chance(0.7) else f"in={rng.draw(200 * MS)}us"
        fault = f" {rng.pick(OPERATOR_FAULTS)} {when} for={self._span(50, 300, 1_300)}"
        self._add(at_us, operator, command + fault * rng.chance(0.7))
        if rng.chance(0.3):
            self._add(at_us + rng.draw(50 * MS), self._client(), command)
        if rng.chance(0.7):  # a client hears of the change only in the middle of its commit
            late, before_us = self._client(), max(0, at_us - 20 * MS)
            self._add(before_us, late, "protect bank")
            self._add(before_us, late, f"deafen for={rng.between(300, 600)}ms")
            self._add(at_us + rng.between(50, 280) * MS, late, f"protect bank {at_us % 250 + 1}")
        # Of the commits, only that of an ACL involves a group that owns nothing.
        for _ in range(rng.between(2, 8)):
            client, then_us = self._client(), max(0, at_us + rng.draw(500 * MS) - 30 * MS)
            if rng.chance(0.6):
                self._add(then_us, client, f"pause when={rng.pick(POINTS)} for={self._span(200)}")
            self._add(then_us, client, f"protect cells {rng.between(1, 250)}")


class _Commands(Program):
    """An operator's program. ``Client`` lacks these commands; it calls what the CLI calls."""

    async def _add(self, group: int) -> str:
        hosts = ",".join(map(str, self.space.endpoints[group]))
        return await self._run(partial(roster.add_group, number=group, hosts=hosts))

    async def _remove(self, group: int) -> str:
        return await self._run(partial(roster.remove_group, number=group))

    async def _run(self, work: Callable[[Context], Procedure[None]]) -> str:
        await self.client.groups()  # then there is a router
        try:
            await self.process.engine.call(requests.ProcedureRequest("groups", work))
        except (Refused, UsageError) as error:
            if type(error) not in (Refused, UsageError):
                raise
            return f"{_REFUSED}{error}"
        return "done"


class Operator(ClientMachine):
    """Runs commands one after the other.

    Attributes:
        commands: those that have neither succeeded nor been refused.
    """

    def __init__(self, number: int, space: Namespace, faults_end_us: int) -> None:
        super().__init__(number, space, faults_end_us)
        self.commands: deque[ParsedStep] = deque()

    def order(self, step: ParsedStep) -> None:
        """Queue a command."""
        self.commands.append(step)
        if len(self.commands) == 1:
            self.when_alive(partial(self._run, is_first=True))

    def _start(self) -> Program:
        space = self._space
        settings = SessionSettings(
            space.endpoints[self._rng.between(1, space.founders)],
            timeout_ms=1_500,
            request_timeout_ms=roster.STEP_MS,
            credentials=((SUPERVISOR_SCHEME, SECRET),),
            exactly_once=True,
            is_supervisor=True,
        )
        route = Route(f"10.2.0.{self._number}", self._rng)
        return _Commands(ClientProcess("an operator", settings, space.sockets, route), space)

    def _run(self, program: Program, *, is_first: bool) -> None:
        step = self.commands[0]
        for fault in OPERATOR_FAULTS:
            if is_first and fault in step.options:
                self.arm(step._replace(verb=fault), program)
        program.begin(step, self._on_answer)

    def _on_answer(self, answer: str) -> None:
        space, step = self._space, self.commands[0]
        space.report("an operator", f"{step.verb} {step.names[0]}: {answer}")
        is_over = answer == "done" or answer.startswith(_REFUSED)
        space.counts[COMMANDS[step.verb]] += answer == "done"
        space.counts["commands_repeated"] += not is_over
        if is_over:
            self.commands.popleft()
        if self.commands:
            run = partial(self._run, is_first=is_over)
            self._world.after(RETRY_US, partial(self.when_alive, run))


class RegroupingWorkload(MovesWorkload, SnapshotsWorkload):
    """Programs that go on while operators change the groups."""

    plan = staticmethod(RegroupingPlan.draw_steps)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        space, scenario, count = self._space, stage.scenario, len(self._clients)
        steps = [parse_step(step.words) for step in scenario.steps]
        added = [self._group_in(step) for step in steps if step.verb == "add"]
        space.founders = min([space.groups, *(group - 1 for group in added if group > 1)])
        self._operators = [Operator(count + n, space, scenario.duration_us) for n in range(count)]
        self._clients += self._operators
        # A command must not wait behind its client's steps, which may not end within the run.
        for step, parsed in zip(scenario.steps, steps, strict=True):
            if parsed.verb in COMMANDS:
                stage.world.at(step.at_us, partial(self._order, step.client, parsed))

    def _order(self, client: int, step: ParsedStep) -> None:
        if self._early is not None:
            self._early.append(partial(self._order, client, step))
        else:
            self._operators[client].order(step._replace(names=(str(self._group_in(step)),)))

    def _group_in(self, step: ParsedStep) -> int:
        return group_among(int(step.names[0]), self._space.groups)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        if step.words[0] in COMMANDS:
            done()
        else:
            super().begin(step, done)

    def on_turn(self, host: Host, turn: Any) -> None:
        if (group := host.core.service.tree.state.group) is not None:
            self._space.checker.removed_groups_are_not_needed(group)
        super().on_turn(host, turn)

    def _open_work(self) -> Iterator[str]:
        yield from super()._open_work()
        for operator in self._operators:
            for step in operator.commands:
                yield f"{step.verb} {step.names[0]} is not done"

    def check(self) -> None:
        super().check()
        states = {it.group: it.members()[0].core.service.tree.state for it in self._clusters}
        shards = states[1].group.shards
        for path in shards.spread:
            acls = {group: states[group].znodes.shown(path).acl.wire for group in shards.groups}
            self._space.checker.spread_paths_have_one_acl(path.decode(), acls)
