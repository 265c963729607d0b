"""A process's turn as the leader of a job, and the runs that it claims; ``job.py`` drives both."""

from dataclasses import dataclass
from typing import Any

from quorate.client.core.jobs.agenda import retry_date_ms
from quorate.client.core.jobs.share import JobShare
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import UNIQUE_MAX, Participant, Stage, Steps
from quorate.protocol import job_record, recipe_layout
from quorate.protocol.job_record import OK, RUNNING, SCHEDULE, Failure, JobRecord, Occurrence


class Term(ContenderCore):
    """A contender for a job's lock. While it holds, its ``JobCore`` leads, and stores these here.

    Attributes:
        process: stands for this process in the names of all its contenders for the job.
        record: the job's record as this leader last read or wrote it; nobody else claims meanwhile.
        copied_ms: when the copy was written that it has found in place of the record; else 0.
        awaited_ms: the occurrence that it has been waiting for.
        grace_due_ms: until when it waits for the end of a predecessor's run.
        others: the other processes in the queue, as listed last.
        calm_ms: when they will have been the same for a session timeout.
        request: the date of the request that it has last read, and the version of the record's ACL.
        denied: that of one which the ACL has kept it from deleting.
    """

    def __init__(self, job: Participant, share: JobShare, process: int, **arguments: Any) -> None:
        super().__init__(job.parent, **arguments)
        self.process = process
        self.record: JobRecord | None = None
        self.awaited_ms: int | None = None
        self.grace_due_ms: int | None = None
        self.others: frozenset[str] = frozenset()
        self.calm_ms = self.copied_ms = 0
        self.request: object = None
        self.denied: object = None
        self._job, self._share = job, share

    def _new_prefix(self) -> str:
        unique = self.core.rng.randrange(UNIQUE_MAX)
        self.process = self.process or unique
        marked = job_record.mark(unique, self.process)
        return recipe_layout.prefix_of(marked, self._label, has_delay=False)

    def _set_stage(self, stage: Stage) -> None:
        super()._set_stage(stage)
        self._share.note_lead(self._job, is_led=stage is Stage.HOLDING)
        self.scheduler.report(self._job)
        self.scheduler.wake(self._job)

    def _take_part(self) -> Steps[None]:
        self.scheduler.wake(self._job)  # it has its znode
        return super()._take_part()

    def _delete_own(self) -> Steps[None]:
        while self.is_at_work:  # a late occurrence is better than two runs at once
            yield None
        yield from super()._delete_own()


@dataclass(eq=False)
class Claim:
    """A run that this process has claimed, or may have.

    Attributes:
        before: the record without this claim.
        occurrence: its outcome is RUNNING until the work has ended, or has ignored its time limit.
        failure: why the run failed or was interrupted.
        limit_ms: when the run's time is up, on the client's clock.
        overrun: once it is up, the reason why the work must stop.
        is_begun: the caller has started the work.
    """

    term: Term
    before: JobRecord
    occurrence: Occurrence
    failure: Failure | None = None
    limit_ms: int | None = None
    overrun: str = ""
    is_begun: bool = False

    def end(self, outcome: str, failure: Failure) -> None:
        """Note the run's outcome; ``failure`` has the date of its end, even if it has no text."""
        self.failure = failure
        self.occurrence = self.occurrence._replace(outcome=outcome, ended_ms=failure.date_ms)

    def is_last_in(self, record: JobRecord) -> bool:
        """Whether the latest run in the job's record is this claim."""
        return record.last is not None and record.last.claim == self.occurrence.claim

    def is_passed_in(self, record: JobRecord) -> bool:
        """Whether the record, whose latest run is this claim, has an outcome for it already."""
        return record.last is None or record.last.outcome != RUNNING

    def concluded(self, record: JobRecord, retries: int) -> JobRecord:
        """The record with this claim's outcome, or with the claim undone if it never ran."""
        own, before = self.occurrence, self.before
        is_open = not self.is_passed_in(record)
        if own.outcome == RUNNING:
            if not is_open:  # a successor has passed it
                return record
            if own.cause == SCHEDULE:
                record = record._replace(settled_ms=own.due_ms - 1, next_due_ms=own.due_ms)
            return record._replace(
                last=before.last, history=before.history, retry_ms=before.retry_ms
            )
        if own.outcome == OK:
            assert own.ended_ms is not None
            usual_ms = max(own.ended_ms - own.started_ms, 0)
            return record._replace(last=own, usual_ms=usual_ms, retry_ms=None)
        assert self.failure is not None
        if is_open:  # else the retry has been decided
            record = record._replace(retry_ms=retry_date_ms(own, retries, self.failure.date_ms))
        return record._replace(last=own, error=self.failure)
