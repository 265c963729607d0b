"""The ``lost-groups`` workload: groups are wiped, recovered, filled and written off.

Clients create znodes, hold locks and move paths meanwhile. No step blocks its client. A loss takes
writes back, so calls are not checked for one order, as they are in the ``groups`` workload.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant
from quorate.errors import UsageError
from quorate.lab.simulation.checks.locks import Attempt, LockChecker
from quorate.lab.simulation.checks.lost_groups import LossChecker
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.faults.disaster_plan import COPIES_WAIT_MS
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.groups.loss_plan import PARENTS, LossPlan, parse_step
from quorate.lab.simulation.workloads.groups.losses import TIMEOUT_MAX_MS, Losses
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.steps import group_among
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol.shards import ROOT_GROUP
from quorate.replication.log_state import LEVEL_MAX
from quorate.service.controls import SetLimits
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.tree.state import check_state

_PATIENCE_MS: Final = 8_000
_OF_CLIENTS: Final = ("put", "hold", "give")
_OF_GROUPS: Final = ("copy", "fill", "lose")


class LostGroupsWorkload(GroupsWorkload):
    """Programs that go on while whole groups are lost."""

    usual_duration_us = 6 * SECOND
    replaces_disks = True
    plan = staticmethod(LossPlan.draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        children = ["", "/x/lock", *(f"/{number}" for number in range(12))]
        self._checker = LossChecker(f"/{top}{end}".encode() for top in PARENTS for end in children)
        self._losses = Losses(self._space, self._checker)
        self._locks = LockChecker(stage.world)
        self._granted: list[Attempt] = []
        self._ambushes: list[Callable[[], None]] = []
        self._calls: dict[object, ClientProcess] = {}
        self._has_wrong_dates = any(each.name == "jump-clock" for each in stage.scenario.actions)

    def _settings(self, host: Host) -> ServerSettings:
        settings = super()._settings(host)
        service = replace(
            settings.service,
            session_timeout_min_ms=1_000,
            session_timeout_max_ms=TIMEOUT_MAX_MS,
            is_group_lost=host.group == ROOT_GROUP and self._losses.is_root_lost,
        )
        return replace(settings, service=service, copies_wait_ms=COPIES_WAIT_MS)

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        for heard in self._losses.heard.get(host.group, ()):
            server.control(heard)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        parsed = parse_step(step.words)
        if self._early is not None or parsed.verb not in _OF_CLIENTS + _OF_GROUPS:
            super().begin(step, done)
            return
        if parsed.verb in _OF_CLIENTS:
            self._clients[step.client].when_alive(partial(self._start, parsed))
        else:
            self._strike(group_among(int(parsed.name), self._space.groups), parsed)
        done()

    # ---- groups --------------------------------------------------------------------------------

    def _strike(self, group: int, step: ParsedStep) -> None:
        if step.verb == "copy":
            self._losses.copy(group)
        elif step.verb == "fill":
            self._counts["groups_filled"] += 1
            self._set_cap(group, 1)
            self._world.after(step.options.get("for", 0), partial(self._set_cap, group, 0))
        elif "busy" in step.options:
            self._ambushes.append(partial(self._lose, group, step))
            self._world.after(SECOND, self._spring)
        else:
            self._lose(group, step)

    def _set_cap(self, group: int, size_bytes: int) -> None:
        for host in self._clusters[group - 1].living():
            host.core.control(SetLimits(LEVEL_MAX, size_bytes))

    def _spring(self) -> None:
        rng = self._world.rng(f"ambush at {self._world.now_us}")
        while self._ambushes:
            self._world.after(rng.draw(rng.pick((5, 20, 60)) * MS), self._ambushes.pop())

    def _lose(self, group: int, step: ParsedStep) -> None:
        """Holders are cut off, so that they stay sure for as long as they can."""
        self._losses.lose(group, step.names[1], step.options)
        for attempt in self._granted:
            if attempt.is_sure(self._world.now_ms) and attempt.contender.core.group == group:
                attempt.process.strike("cut", self._world.now_us + TIMEOUT_MAX_MS * MS)

    def on_turn(self, host: Host, turn: Any) -> None:
        self._checker.on_turn(host.group, host.core)
        group = host.core.service.tree.state.group
        if self._ambushes and group is not None and (group.ledger.prepared or group.trust.ballot):
            self._spring()
        super().on_turn(host, turn)

    def _on_settled(self, subject: str, result: str) -> None:  # noqa: ARG002
        self._counts[f"supervisor_{result}"] += 1

    # ---- clients -------------------------------------------------------------------------------

    def _start(self, step: ParsedStep, program: Program) -> None:
        async def perform() -> None:
            with suppress(*CALL_ERRORS):
                await getattr(self, f"_{step.verb}")(process, step)
            del self._calls[perform]

        process = self._calls[perform] = program.process
        process.on_enter = partial(self._on_enter, process)
        self._counts["requests"] += 1
        process.spawn(perform)

    async def _put(self, process: ClientProcess, step: ParsedStep) -> None:
        begun, client = self._checker.begun, process.client
        for name in step.names:
            await client.ensure(f"/{name}")
        paths = [f"/{name}/{number}" for number, name in enumerate(step.names, len(begun))]
        begun.update({path.encode(): len(paths) > 1 for path in paths})
        async with client.transaction() as change:
            for path in paths:
                change.create(path)
        self._checker.acknowledged += [path.encode() for path in paths]

    async def _hold(self, process: ClientProcess, step: ParsedStep) -> None:
        hold = await process.client.lock(f"/{step.name}/x/lock").acquire(timeout_ms=_PATIENCE_MS)
        await sleep(
            min(step.options.get("for", 0), self._scenario.duration_us - self._world.now_us)
        )
        await hold.release()

    async def _give(self, process: ClientProcess, step: ParsedStep) -> None:
        client, path = process.client, f"/{step.name}"
        if len(step.names) == 1:
            await client.spread(path, timeout_ms=1_000)
            return
        group = group_among(int(step.names[1]), self._space.groups)
        with suppress(UsageError):  # the group is written off
            if "ranges" in step.options:
                await client.move(path, group=group, ranges=range(0, 256, 3), timeout_ms=1_000)
            else:
                await client.place(path, group=group, timeout_ms=1_000)

    def _on_enter(self, process: ClientProcess, participant: Participant) -> None:
        assert isinstance(participant, ContenderCore)
        participant.observers.append(partial(self._on_change, Attempt(b"", process, participant)))

    def _on_change(self, attempt: Attempt) -> None:
        if attempt.contender.was_granted and attempt not in self._granted:
            earlier = [other for other in self._granted if attempt.conflicts_with(other)]
            self._report_event(attempt.process.name, f"holds {attempt.contender.path}")
            self._locks.no_two_sure_holders(attempt, earlier)
            if not Exemption.WRONG_DATES.excuses(self._has_wrong_dates):
                self._locks.fences_only_rise(attempt, earlier)
            self._granted.append(attempt)
            self._counts["grants"] += 1

    # ---- the end -------------------------------------------------------------------------------

    def _remaining(self) -> list[VirtualCluster]:
        return [each for each in self._clusters if each.group not in self._losses.gone]

    def _open_work(self) -> Iterator[str]:
        yield from super()._open_work()
        yield from (f"{it.name} still waits" for it in self._calls.values() if it.died_us is None)
        yield from (f"group {group} is still lost" for group in self._losses.unmended)
        for cluster in self._clusters:
            for host in cluster.living():
                member, group = host.core.service.group, host.core.service.tree.state.group
                if cluster.group in self._losses.gone or member.why_refused(b""):
                    yield f"node {host.group}.{host.number} runs: {member.why_refused(b'')}"
                elif group is not None and group.trust.ballot:
                    yield f"node {host.group}.{host.number} waits for a reconciliation"

    def check(self) -> None:
        self._space.checker.groups_come_to_rest(list(self._left()), self.describe)
        for cluster in self._remaining():
            check_state(cluster.members()[0].core.service.tree.state)
        self._checker.lost_groups_cost_only_their_data(self._losses.is_applied)
        self._counts["acknowledged"] = len(self._checker.acknowledged)
        self._counts["writes_kept"] = len(self._checker.kept)
