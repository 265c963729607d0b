"""The ``jobs`` workload: programs share one periodic job.

The work is like a thread's: it runs to its end whatever happens to its hold, and sometimes fails.
Each machine has its own wall clock, and an operator, whom no fault hits, tampers with the job's
znodes.

Invariant: when the faults end, the job must run again; then all processes close it.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.client import ClientClosed, NoAuth, Run
from quorate.client.core.jobs.agenda import AHEAD_MAX_MS, Missed
from quorate.client.core.jobs.job import JobCore
from quorate.client.core.recipes.participant import TRANSIENT
from quorate.client.core.recipes.participant import Stage as JobStage
from quorate.client.jobs.schedule import Every
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.lab.simulation.checks.jobs import JobChecker, Work
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.workloads.job_plan import INTRUSIONS, JOB, STEPS, JobPlan
from quorate.lab.simulation.workloads.programs import ProgramWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol import job_record
from quorate.protocol.zookeeper import Permission
from quorate.tree.tree import Tree

OPERATOR: Final = 250
"""The number of the operator's client."""

_RECORD: Final = f"{JOB}/{job_record.NAME}"
_NO_WRITE: Final = (AclEntry(Permission.READ | Permission.ADMIN, "world", "anyone"),)
_YEAR_MS: Final = 365 * 86_400_000


class JobsWorkload(ProgramWorkload):
    """Programs that open a job at their start."""

    plan = staticmethod(JobPlan.draw_steps)
    parse_step = STEPS
    FAILURE_RATE = 0.1

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        are_dates_right = not any("clock" in each.name for each in stage.scenario.actions)
        self._checker = JobChecker(stage.world, JOB, are_dates_right=are_dates_right)
        self._programs: dict[int, dict[str, int]] = {}  # the options of each client's job
        self._errors_ms: dict[int, int] = {}  # of each machine's wall clock
        self._jobs: dict[JobCore, ClientProcess] = {}
        self._stops: dict[ClientProcess, asyncio.Event] = {}  # each ends the latest job
        self._mutexes: defaultdict[ClientProcess, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._has_gone_on = False

    def _on_tree(self, tree: Tree) -> None:
        self._checker.on_tree(tree)
        super()._on_tree(tree)

    def _on_restored(self, tree: Tree) -> None:
        self._checker.on_restored(tree)
        if tree.acl_of(_RECORD.encode()) and self._counts["intrusions"]:
            operator = self._process(OPERATOR)  # the end of a ``forbid`` may be lost
            operator.spawn(self._allow, operator, 0)
        super()._on_restored(tree)

    # ---- processes -----------------------------------------------------------------------------

    def _start(self, client: int) -> ClientProcess:
        process = super()._start(client)
        process.ahead_ms = self._errors_ms.get(client, 0)
        process.on_enter = partial(self._observe, process)
        self._dispatch(client, ParsedStep("leave", (), {}))
        return process

    def _target(self, step: ParsedStep) -> int | None:
        if step.verb in INTRUSIONS:
            return OPERATOR
        contenders = self._checker.contenders.items()
        leaders = [
            process for contender, (process, _) in contenders if contender.stage is JobStage.HOLDING
        ]
        living = [process for process in leaders if step.name and process.died_us is None]
        return next((client for client, each in self._processes.items() if each in living), None)

    def _dispatch(self, client: int, step: ParsedStep) -> None:
        process, options = self._processes[client], step.options
        if step.verb == "job":
            self._programs[client] = options
        if step.verb == "clock":
            self._checker.are_clocks_equal = False
            error_us = options.get("ahead", 0) - options.get("behind", 0)
            process.ahead_ms = self._errors_ms[client] = error_us // MS
        elif step.verb in INTRUSIONS:
            super()._dispatch(client, step)
        elif client in self._programs:
            process.spawn(self._replace_job, process, self._programs[client] | options)

    async def _replace_job(self, process: ClientProcess, options: dict[str, int]) -> None:
        """Close the process's job, and keep another one open until that is replaced in turn."""
        if process in self._stops:
            self._stops[process].set()
        stop = self._stops[process] = asyncio.Event()
        period_ms = options.get("every", SECOND) // MS
        self._checker.periods_ms[Every(period_ms).text] = period_ms
        missed: Missed = "all" if "all" in options else "skip" if "skip" in options else "once"
        work = partial(self._work, process, options.get("work", 0))
        await sleep(self._limited(options.get("for", 0)))
        async with self._mutexes[process]:
            while not (stop.is_set() or self._has_gone_on):
                try:
                    await self._serve(process, stop, work=work, every_ms=period_ms, missed=missed)
                    self._checker.closing_waits_for_the_run(process)
                except ClientClosed:
                    return
                except NoAuth:  # the operator has made the record read-only
                    await sleep(100 * MS)

    async def _serve(self, process: ClientProcess, stop: asyncio.Event, **arguments: Any) -> None:
        async with process.client.job(JOB, **arguments):
            await stop.wait()

    async def _work(self, process: ClientProcess, work_us: int, run: Run) -> None:
        work = next(
            it for it in reversed(self._checker.works) if it.claim.term is run.hold.contender
        )
        rng, world = process.route.rng, self._world
        end_us = world.now_us + self._limited(rng.between(work_us // 2, work_us))
        while world.now_us < end_us:
            with suppress(asyncio.CancelledError):
                await sleep(end_us - world.now_us)
        if work_us >= SECOND or run.hold.lost:
            with suppress(asyncio.CancelledError):
                await self._block_writes.write(process, run.hold)
        work.has_failed = rng.chance(self.FAILURE_RATE)
        self._report_event(process.name, f"ends {work}")
        if work.has_failed:
            raise RuntimeError

    def _observe(self, process: ClientProcess, job: Any) -> None:
        """Show the checker each claim of a job, and what the job has logged before it."""

        def on_change() -> None:
            if job.term is not None:
                self._checker.contenders[job.term] = process, job
            for remark in job.remarks:
                remarks.append(remark)
                self._report_event(process.name, remark)
            if job.running is not None and not self._checker.has_started(job.running):
                work = Work(process, job, job.running, process.core.session.id, self._world.now_us)
                self._report_event(process.name, f"begins {work}")
                self._checker.on_start(work, remarks)
                remarks.clear()

        if job.parent != JOB:
            return
        remarks: list[str] = []
        self._jobs[job] = process
        job.observers.insert(0, on_change)  # before the client's own, which takes the remarks

    # ---- the operator --------------------------------------------------------------------------

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        self._counts["intrusions"] += 1
        client = process.client
        with suppress(*CALL_ERRORS):
            if step.verb == "depose":
                leaders = [it for it in self._checker.contenders if it.stage is JobStage.HOLDING]
                for leader in leaders[-1:]:
                    self._checker.deposed.add(leader.path)
                    await client.delete(leader.path)
            elif step.verb == "erase":
                await client.delete(_RECORD)
            elif step.verb == "forbid":
                process.spawn(self._allow, process, self._limited(step.options.get("for", 0)))
                await client.set_acl(_RECORD, _NO_WRITE)
            elif step.verb == "postdate":
                ahead = job_record.JobRecord("?", process.engine.wall_ms() + _YEAR_MS)
                await client.set(_RECORD, job_record.encode(ahead))
            else:
                await client.set(_RECORD, b"{")

    async def _allow(self, operator: ClientProcess, delay_us: int) -> None:
        await sleep(delay_us)
        try:
            await operator.client.set_acl(_RECORD, OPEN_ACL)
        except CALL_ERRORS as error:
            if isinstance(error, TRANSIENT):
                operator.spawn(self._allow, operator, 100 * MS)

    # ---- the end -------------------------------------------------------------------------------

    def _open_jobs(self) -> list[tuple[ClientProcess, JobCore]]:
        return [
            (process, job)
            for job, process in self._jobs.items()
            if process.died_us is None and job.stage is not JobStage.OUT
        ]

    def _goes_on(self) -> bool:
        """Whether a run has started since the faults, or the job rightly waits for its record."""
        works, record = self._checker.works, self._checker.record
        if not self._programs or (works and works[-1].started_us > self._scenario.duration_us):
            return True
        if self._checker.are_dates_right or record is None:
            return False
        dates_ms = [host.clock.wall_ms() for host in self._cluster.members()]
        return any(10_000 < record.settled_ms - date_ms <= AHEAD_MAX_MS for date_ms in dates_ms)

    def is_settled(self) -> bool:
        """Whether the job has gone on and is closed everywhere, and the replicas are equal."""
        if not self._has_gone_on and self._goes_on():
            self._has_gone_on = True
            for stop in self._stops.values():
                stop.set()
        is_closed = not self._open_jobs() and not self._checker.fences
        return self._has_gone_on and is_closed and super().is_settled()

    def check(self) -> None:
        if not self._has_gone_on and self._goes_on():  # a node that waits to join kept the run busy
            end_us = self._world.now_us + self._scenario.calm_us
            while not self.is_settled() and self._world.now_us < end_us:
                self._world.run(100 * MS)
        self.the_job_goes_on()

    @liveness("documentation: jobs")
    def the_job_goes_on(self) -> str | None:
        """Once faults stop, the job runs again, and closing it leaves no contender's znode."""
        if self.is_settled():
            return None
        what = "closed" if self._has_gone_on else "run"
        return f"not {what} within the bound after the faults stopped\n{self.describe()}"

    def describe(self) -> str:
        jobs = [
            f"{process.name}: {job.term and job.term.stage.value}; {job.refusal}"
            for process, job in self._open_jobs()
        ]
        return "\n".join([super().describe(), str(self._checker.record), *jobs])

    def counters(self) -> dict[str, int]:
        works, record = self._checker.works, self._checker.record
        return {
            "runs": len(works),
            "runs_cut_short": sum(bool(w.claim.term.lost) or w.has_failed is None for w in works),
            "missed": record.missed if record else 0,
            "leaders": sum(contender.was_granted for contender in self._checker.contenders),
            **self._counts,
        }
