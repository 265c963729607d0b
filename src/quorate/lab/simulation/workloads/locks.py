"""The ``locks`` workload: programs contend for locks, permits and a leadership, and meet.

``lock_calls.py`` and ``lock_parties.py`` have the programs; this module starts and cancels them.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from quorate.client.core.recipes.participant import Participant
from quorate.client.core.recipes.participant import Stage as ContenderStage
from quorate.lab.simulation.checks.barriers import BarrierChecker, Party
from quorate.lab.simulation.checks.lock_progress import SAMPLE_US, LockProgressChecker
from quorate.lab.simulation.checks.locks import Attempt
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.model.client_process import (
    CALL_ERRORS,
    FAULTS,
    ONE_SIDED_RESETS,
    ClientProcess,
)
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.units import parse_whole
from quorate.lab.simulation.workloads.lock_calls import Audience, LockCall
from quorate.lab.simulation.workloads.lock_parties import BarrierCall
from quorate.lab.simulation.workloads.lock_plan import LockPlan
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS, ProgramWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep, at_least
from quorate.lab.simulation.workloads.workload import Stage
from quorate.service.server import CoordinationServer
from quorate.tree.tree import Tree

_COUNT: Final = at_least("1", parse_whole)
_STEPS: Final = PROCESS_STEPS.extended(
    {
        "lock": "PATH hold= stop= delay= guarded wait= permits= shared try",
        "lead": "PATH hold= stop= delay= guarded",
        "meet": "PATH parties= wait=",
        "delete": "PATH place= all multi gently",
        **dict.fromkeys(("release", "cancel", "litter"), "PATH"),
    },
    **dict.fromkeys(("permits", "parties", "place"), _COUNT),
)


class LocksWorkload(ProgramWorkload):
    """Programs that use locks, elections and barriers."""

    plan = staticmethod(LockPlan.draw_steps)

    @staticmethod
    def parse_step(words: Sequence[str]) -> ParsedStep:
        step = _STEPS(words)
        if step.options.get("permits", 1) > 1 and step.options.keys() & {"shared", "delay"}:
            raise ValueError("permits cannot be combined with shared or delay")
        return step

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self._barriers = BarrierChecker()
        self._progress = LockProgressChecker(stage.cluster, self._locks, self._barriers)
        checkers = self._locks, self._barriers, self._progress
        self._audience = Audience(
            *checkers, self._block_writes, self._counts, self._report_event, self._limited
        )
        self._calls: dict[Any, LockCall | BarrierCall] = {}  # of living processes, by task
        self._interrupted: dict[int, list[ParsedStep]] = {}  # by the death of a client's process
        self._doomed: set[str] = set()  # the znodes of contenders that a step deletes on purpose
        self._attempts: list[Attempt] = []
        self._parties: list[Party] = []

    def _watch(self, host: Host, server: CoordinationServer) -> None:  # noqa: ARG002
        self._barriers.listen_to(server.service.tree, server.service.watches)

    def on_turn(self, host: Host, turn: Any) -> None:
        self._barriers.on_turn()
        super().on_turn(host, turn)

    def _on_disaster(self) -> None:
        self._barriers.is_replay = True
        super()._on_disaster()

    def _on_restored(self, tree: Tree) -> None:
        self._barriers.is_replay, self._barriers.floor = False, tree.state.floor
        self._barriers.znodes.clear()  # no party arrives until those of the old cluster have gone
        self._counts["old-holder-sure"] += self._locks.has_sure_holder()
        super()._on_restored(tree)

    def _sample(self) -> None:
        # Let healthy peer links keep order, as TCP does. A forwarded write that overtakes another
        # is resent only after an election timeout, and no deadline could be checked.
        if self._cluster.network.quality == LinkQuality():
            self._cluster.network.quality = LinkQuality(ordered=True)
        self._locks.sessions_outlast_their_leases()
        self._forget_ended()
        self._progress.sample(self._attempts, self._parties)
        self._world.after(SAMPLE_US, self._sample)

    def _forget_ended(self) -> None:
        """Keep the attempts and parties of living processes that have not cleaned up yet."""

        def is_active(process: ClientProcess, participant: Participant) -> bool:
            return process.died_us is None and participant.stage is not ContenderStage.OUT

        self._attempts = [it for it in self._attempts if is_active(it.process, it.contender)]
        self._parties = [it for it in self._parties if is_active(it.process, it.core)]

    # ---- processes and their faults ------------------------------------------------------------

    def _start(self, client: int) -> ClientProcess:
        if not self._processes:
            self._sample()
        process = super()._start(client)
        process.on_enter = self._on_enter
        for step in self._interrupted.pop(client, ()):
            self._dispatch(client, step)
        return process

    def _on_enter(self, participant: Any) -> None:
        call = self._calls[asyncio.current_task()]
        if isinstance(call, LockCall):
            self._attempts.append(call.observe(participant))
        else:
            self._parties.append(call.observe(participant))

    def _on_exit(self, client: int, restart_us: int) -> None:
        process = self._processes[client]
        self._interrupted[client] = [call.step for call in self._contending(process)]
        self._calls = {task: it for task, it in self._calls.items() if it.process is not process}
        super()._on_exit(client, restart_us)

    def _contending(self, process: ClientProcess) -> list[LockCall]:
        """The calls of a process that wait or hold."""
        calls = (call for call in self._calls.values() if call.process is process)
        return [call for call in calls if isinstance(call, LockCall) and not call.attempt.is_over]

    def _target(self, step: ParsedStep) -> int | None:
        is_aimed = step.verb in (*FAULTS, *ONE_SIDED_RESETS, "cancel")
        for client, process in self._processes.items() if is_aimed else ():
            for call in self._contending(process):
                if call.step.name == step.name and call.attempt.is_granted:
                    return client
        return None

    def _strike(self, process: ClientProcess, step: ParsedStep) -> None:
        if step.verb == "close" and any(it.attempt.is_in_block for it in self._contending(process)):
            self._counts["closings_waited"] += 1
        super()._strike(process, step)

    # ---- programs ------------------------------------------------------------------------------

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        if step.verb in ("lock", "lead"):
            # A process has one candidate, or two tasks that want a lock.
            count = sum(call.step.name == step.name for call in self._contending(process))
            if count < (1 if step.verb == "lead" else 2) and self._limited(1):
                await self._run(LockCall(process, step, self._audience))
        elif step.verb == "meet":
            await self._run(BarrierCall(process, step, self._audience))
        elif step.verb in ("release", "cancel"):
            self._cancel(process, step)
        else:
            with suppress(*CALL_ERRORS):
                await self._intrude(process, step)

    async def _run(self, call: LockCall | BarrierCall) -> None:
        self._calls[task := asyncio.current_task()] = call
        try:
            await call.run()
        finally:
            self._calls.pop(task, None)

    def _cancel(self, process: ClientProcess, step: ParsedStep) -> None:
        for task, call in self._calls.items():
            if call.process is not process or call.step.name != step.name:
                continue
            if isinstance(call, LockCall):
                if call.attempt.is_over:
                    continue
                if step.verb == "release":
                    call.stop_us = 0
                elif call.attempt.is_in_block:
                    self._counts["cancels_waited"] += 1
                    self._report_event(process.name, f"cancels its work under {step.name}")
            process.cancel(task)

    async def _intrude(self, process: ClientProcess, step: ParsedStep) -> None:
        if step.verb == "litter":
            await process.client.create(f"{step.name}/litter__lock__", sequential=True)
            return
        if "gently" in step.options:
            await self._clear_if_unused(process, step.name)
            return
        queue = [each for each in self._locks.queues.get(step.name, ()) if not each.is_marker]
        if "all" not in step.options:
            queue = queue[step.options.get("place", 1) - 1 :][:1]
        self._doomed.update(each.path for each in queue)
        if "multi" in step.options and queue:
            async with process.client.transaction() as transaction:
                for child in queue:
                    transaction.delete(child.path)
        else:
            for child in queue:
                await process.client.delete(child.path)
        self._counts["deleted"] += len(queue)
        if "all" in step.options:  # as the recursive delete of another library ends
            await process.client.delete(step.name)

    async def _clear_if_unused(self, process: ClientProcess, path: str) -> None:
        try:
            await process.client.delete(path, recursive=True, timeout_ms=1_000)
        finally:
            self.recursive_deletes_spare_contenders()

    @safety("documentation: locks")
    def recursive_deletes_spare_contenders(self) -> str | None:
        """A recursive delete without ``force`` deletes no contender's znode."""
        broken = sorted(self._locks.broken - self._doomed)
        return f"a recursive delete has deleted {broken[0]}" if broken else None

    # ---- the end -------------------------------------------------------------------------------

    def _znodes(self) -> list[str]:
        queues = self._locks.queues.values()
        paths = [child.path for queue in queues for child in queue if not child.is_marker]
        return [*paths, *(path.decode() for path in self._barriers.znodes)]

    def is_settled(self) -> bool:
        """Whether all calls have ended, their znodes are gone and the replicas are equal."""
        self._forget_ended()
        is_busy = self._calls or self._attempts or self._parties or self._znodes()
        return not is_busy and super().is_settled()

    def check(self) -> None:
        self.all_queues_drain()

    @liveness("Paxos Made Live §5.1")
    def all_queues_drain(self) -> str | None:
        """Once faults stop, every waiter gets its lock, and no contender's znode remains."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        active: list[Attempt | Party] = [*self._attempts, *self._parties]
        attempts = [f"{each}; {each.process.core.last_failure}" for each in active]
        return "\n".join([super().describe(), *attempts, *self._znodes()])

    def counters(self) -> dict[str, int]:
        return {
            "attempts": 0,
            **self._counts,
            "fence_refused": self._locks.refused,
            "strict_seconds": self._progress.strict_us // SECOND,
        }
