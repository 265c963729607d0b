"""The ``jobs`` workload: processes with quorate's own client share one periodic job.

Nodes, processes and their faults are those of the ``locks`` workload. The work is like a thread's:
it runs to its end whatever happens to its hold, and sometimes fails. Each machine has its own wall
clock, and an operator, whom no fault hits, tampers with the job's znodes.

Invariant: when the faults end, the job must run again; then all processes close it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.agenda import AHEAD_MAX_MS, Missed
from quorate.client.core.job import JobCore
from quorate.client.core.participant import TRANSIENT
from quorate.client.core.participant import Stage as JobStage
from quorate.client.schedule import Every
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.lab.simulation.checks.jobs import JobChecker, Work
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.clocks import WALL_ORIGIN_MS
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.job_plan import INTRUSIONS, JOB, draw_steps, parse_step
from quorate.lab.simulation.workloads.lock_steps import LockStep
from quorate.lab.simulation.workloads.locks import LocksWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.protocol import job_record
from quorate.protocol.zookeeper import Permission

OPERATOR: Final = 250
"""The number of the operator's client."""

_RECORD: Final = (f"{JOB}/{job_record.NAME}".encode(), f"{JOB}/{job_record.NAME}")
_NO_WRITE: Final = (AclEntry(Permission.READ | Permission.ADMIN, "world", "anyone"),)
_YEAR_MS: Final = 365 * 86_400_000


class JobsWorkload(LocksWorkload):
    """Programs that open a job at their start."""

    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        are_dates_right = not any("clock" in each.name for each in stage.scenario.actions)
        self._checker = JobChecker(stage.world, JOB, are_dates_right=are_dates_right)
        self._programs: dict[int, dict[str, int]] = {}  # the options of each client's job
        self._errors_ms: dict[int, int] = {}  # of each machine's wall clock
        self._jobs: dict[ClientProcess, JobCore] = {}
        self._remarks: dict[JobCore, list[str]] = {}
        self._has_gone_on = False

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self._checker.on_tree(host.core.service.tree)
        super().on_turn(host, turn)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        parsed = parse_step(step.words)
        if parsed.verb not in ("job", "leave", "clock", *INTRUSIONS):
            super().begin(step, done)
            return
        client = OPERATOR if parsed.verb in INTRUSIONS else self._holder_of(parsed.path)
        client = client or step.client
        process, options = self._processes.get(client) or self._start(client), parsed.options
        if parsed.verb == "clock":
            self._checker.are_clocks_equal = False
            self._errors_ms[client] = (options.get("ahead", 0) - options.get("behind", 0)) // MS
        elif parsed.verb in INTRUSIONS:
            process.after(0, partial(self._intrude, process, parsed))
        else:
            if parsed.verb == "job":
                self._programs[client] = options
            process.after(0, partial(self._close_job, process))
            process.after(self._limited(options.get("for", 0)), partial(self._open, client))
        done()

    def _sample(self) -> None:
        """Check no deadline: a job changes its leader, or closes, only after its run."""

    # ---- processes -----------------------------------------------------------------------------

    def _start(self, client: int, calls: tuple[LockStep, ...] = ()) -> ClientProcess:
        process = super()._start(client, calls)
        process.after(0, partial(self._open, client))
        return process

    def _holder_of(self, path: str) -> int | None:
        contenders = self._checker.contenders.items()
        leaders = [
            process for contender, (process, _) in contenders if contender.stage is JobStage.HOLDING
        ]
        living = [process for process in leaders if path and process.died_us is None]
        return next((client for client, each in self._processes.items() if each in living), None)

    def _open(self, client: int) -> None:
        """Open the client's job, as soon as its former one is closed."""
        process, options = self._processes[client], self._programs.get(client)
        former = self._jobs.get(process)
        if options is None or self._has_gone_on or process.core.is_closing:
            return
        if former is not None and former.stage is not JobStage.OUT:
            if former.wants_out:
                process.after(50 * MS, partial(self._open, client))
            return
        period_ms = options.get("every", SECOND) // MS
        schedule = Every(period_ms)
        self._checker.periods_ms[schedule.text] = period_ms
        missed: Missed = "all" if "all" in options else "skip" if "skip" in options else "once"
        wall_ms = partial(self._wall_ms, client)
        job = self._jobs[process] = JobCore(JOB, schedule, missed, wall_ms, note=b"c%d" % client)
        self._remarks[job] = []
        job.observers.append(partial(self._on_job_change, process, job, options.get("work", 0)))
        process.enter(job)

    def _close_job(self, process: ClientProcess) -> None:
        if process in self._jobs:
            process.core.leave(self._jobs[process], self._world.now_ms)

    def _wall_ms(self, client: int) -> int:
        return WALL_ORIGIN_MS + self._world.now_ms + self._errors_ms.get(client, 0)

    def _on_job_change(self, process: ClientProcess, job: JobCore, work_us: int) -> None:
        """What ``client/job_work.py`` does."""
        if job.term is not None:
            self._checker.contenders[job.term] = process, job
        while job.remarks:
            self._remarks[job].append(job.remarks.popleft())
            self._report_event(process.name, self._remarks[job][-1])
        claim = job.running
        if claim is not None and not self._checker.has_started(claim):
            work = Work(process, job, claim, process.core.session.id, self._world.now_us)
            self._report_event(process.name, f"begins {work}")
            self._checker.on_start(work, self._remarks[job])
            self._remarks[job] = []
            duration_us = work_us // 2 + process.route.rng.draw(work_us // 2 + 1)
            process.after(self._limited(duration_us), partial(self._end_run, work))

    def _end_run(self, work: Work) -> None:
        process, core = work.process, work.process.core
        work.has_failed = process.route.rng.chance(0.1)
        self._report_event(process.name, f"ends {work}")
        work.job.finish("RuntimeError" if work.has_failed else "", self._world.now_ms)
        core.wake(work.job, self._world.now_ms)

    # ---- the operator --------------------------------------------------------------------------

    def _intrude(self, operator: ClientProcess, step: LockStep) -> None:
        self._counts["intrusions"] += 1
        request: requests.Request[Any]
        if step.verb == "depose":
            contenders = [
                contender
                for contender in self._checker.contenders
                if contender.stage is JobStage.HOLDING
            ]
            if not contenders:
                return
            self._checker.deposed.add(contenders[-1].path)
            request = requests.delete(contenders[-1].path.encode(), contenders[-1].path, None)
        elif step.verb == "erase":
            request = requests.delete(*_RECORD, None)
        elif step.verb == "forbid":
            request = requests.set_acl(*_RECORD, _NO_WRITE, None)
            operator.after(
                self._limited(step.options.get("for", 0)), partial(self._allow, operator)
            )
        else:
            ahead = job_record.JobRecord("?", self._wall_ms(OPERATOR) + _YEAR_MS)
            data = job_record.encode(ahead) if step.verb == "postdate" else b"{"
            request = requests.set_data(*_RECORD, data, None)
        operator.submit(request, lambda _error: None)

    def _allow(self, operator: ClientProcess) -> None:
        def then(error: Exception | None) -> None:
            if isinstance(error, TRANSIENT):
                operator.after(100 * MS, partial(self._allow, operator))

        operator.submit(requests.set_acl(*_RECORD, OPEN_ACL, None), then)

    # ---- the end -------------------------------------------------------------------------------

    def _open_jobs(self) -> list[tuple[ClientProcess, JobCore]]:
        return [
            (process, job)
            for process, job in self._jobs.items()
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
            for process, _ in self._open_jobs():
                process.after(0, partial(self._close_job, process))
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
