"""The ``operated-jobs`` workload: ``jobs`` with an operator's orders, retries and time limits.

Each process also has idle jobs open, so that leaders hand the job over.

Invariant: when the faults end, the operator resumes the job, and every request must be served.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import Any, Final

from quorate.client import Refused, Run
from quorate.client.core.recipes.participant import TRANSIENT
from quorate.lab.simulation.checks.job_orders import Call, OrderChecker
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.workloads.job_plan import JOB, STEPS, JobPlan
from quorate.lab.simulation.workloads.jobs import OPERATOR, JobsWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol import job_record

ORDERS: Final = ("request", "suspend")
_IDLE_MS: Final = 86_400_000


class OperatedPlan(JobPlan):
    """Draws the steps of ``jobs``, and orders, some of them at a slow leader."""

    def draw(self) -> None:
        rng, duration_us = self._rng, self._scenario.duration_us
        limit = self._maybe(0.4, f"limit={rng.pick(('5ms', '150ms', '700ms'))}")
        self._add(
            0, 1, f"policy retries={rng.pick((0, 1, 2, 3))} idle={rng.pick((0, 1, 3))}{limit}"
        )
        if rng.chance(0.4):
            self._periods = ["4s"]  # long enough for the leader to depend on its watches
        super().draw()
        for _ in range(duration_us // rng.pick((400 * MS, SECOND, 3 * SECOND))):
            at_us = rng.draw(duration_us)
            if rng.chance(0.2):
                self._lost_reply(at_us, self._client())
                at_us += rng.draw(SECOND)
            order = "request" if rng.chance(0.6) else f"suspend for={self._span(300, 2_000)}"
            self._add(at_us, self._client(), order)


class OperatedJobsWorkload(JobsWorkload):
    """Programs that open a job, and an operator who pauses it and asks for runs."""

    plan = staticmethod(OperatedPlan.draw_steps)
    parse_step = STEPS.extended(
        {"policy": "retries= idle= limit=", "request": "", "suspend": "for="},
        retries=int,
        idle=int,
    )
    FAILURE_RATE = 0.4

    _checker: OrderChecker

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        are_dates_right = self._checker.are_dates_right
        self._checker = OrderChecker(stage.world, JOB, are_dates_right=are_dates_right)
        self._policy: dict[str, int] = {}
        self._resumes = 0  # tasks that will resume the job

    def _target(self, step: ParsedStep) -> int | None:
        return OPERATOR if step.verb in (*ORDERS, "policy") else super()._target(step)

    def _dispatch(self, client: int, step: ParsedStep) -> None:
        process = self._processes[client]
        if step.verb == "policy":
            if not self._programs:  # all processes must have the same
                self._policy = step.options
                self._checker.retries = self._policy["retries"] = max(
                    step.options.get("retries", 0), 0
                )
        elif step.verb == "request":
            process.spawn(self._request, process)
        elif step.verb == "suspend":
            process.spawn(self._suspend, process, step.options.get("for", 0))
        else:
            super()._dispatch(client, step)

    async def _serve(self, process: ClientProcess, stop: asyncio.Event, **arguments: Any) -> None:
        limit_ms = self._policy.get("limit", 0) // MS or None
        async with AsyncExitStack() as stack:
            for number in range(min(self._policy.get("idle", 0), 10)):
                job = process.client.job(f"/idle-{number}", _rest, every_ms=_IDLE_MS)
                await stack.enter_async_context(job)
            retries = self._checker.retries
            await super()._serve(process, stop, retries=retries, timeout_ms=limit_ms, **arguments)

    async def _request(self, operator: ClientProcess) -> None:
        self._checker.calls.append(call := Call())
        with suppress(*CALL_ERRORS):
            try:
                await operator.client.job(JOB).run_now()
            except Refused:
                with suppress(ValueError):
                    self._checker.calls.remove(call)
            else:
                call.returned_us = self._world.now_us
                self._counts["job_requests"] += 1

    async def _suspend(self, operator: ClientProcess, for_us: int) -> None:
        self._resumes += 1
        with suppress(*CALL_ERRORS):
            self._counts["pauses"] += await operator.client.job(JOB).pause()
        await self._resume(operator, self._limited(for_us))

    async def _resume(self, operator: ClientProcess, delay_us: int) -> None:
        await sleep(delay_us)
        try:
            await operator.client.job(JOB).resume()
        except CALL_ERRORS as error:
            if isinstance(error, TRANSIENT):
                operator.spawn(self._resume, operator, 100 * MS)
                return
        self._resumes -= 1

    def _goes_on(self) -> bool:
        if job_record.PAUSED in self._checker.orders and not self._resumes:
            self._resumes += 1  # a restore has brought the pause back
            operator = self._process(OPERATOR)
            operator.spawn(self._resume, operator, 100 * MS)
        return (
            not (self._programs and (self._resumes or self._checker.orders)) and super()._goes_on()
        )

    def counters(self) -> dict[str, int]:
        runs = [each.claim for each in self._checker.works]
        return {
            **super().counters(),
            "requested_runs": sum(it.occurrence.cause == job_record.REQUEST for it in runs),
            "retries": sum(it.occurrence.attempt > 1 for it in runs),
            "overruns": sum(bool(it.overrun) for it in runs),
        }


async def _rest(_run: Run) -> None:
    pass
