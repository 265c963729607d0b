"""``--once-per``: whether a start runs the command, and what the job's record says afterwards.

Pure. All dates are the service's, so the clocks of the machines that start the command only matter
in that they shift the starts.

Periods follow each other from the first run, not from the full hour: a cron line whose starts fall
on a boundary would run twice in one hour and not at all in the next. A period opens a tenth of its
length before it is due, which keeps the starts of such a line inside it. An early run leaves the
periods where they are, so frequent starts do not make runs more frequent.

Invariant: a period is claimed once, before its command starts, whatever becomes of the command.
A period that had opened when the cluster was restored counts as claimed: the old cluster knew.
"""

from typing import Final, NamedTuple

from quorate.protocol import job_record
from quorate.protocol.job_record import Failure, JobRecord, Occurrence

EARLY_PARTS: Final = 10
_HOUR_MS: Final = 3_600_000


class Start(NamedTuple):
    """One start of ``quorate lock --once-per``, which has got the lock.

    Attributes:
        asked_ms: when the process started; the wait for the lock must not change its period.
        now_ms: when it got the lock.
        by: the note of its hold.
        fence: of its hold.
        shift_ms: how far daylight saving has moved local time forward since the last run began.
        restored_zxid: that of its group's layout, if the record has a run.
        copied_ms: when the record was written, if it is a copy.
    """

    asked_ms: int
    now_ms: int
    by: str = ""
    fence: int = 0
    shift_ms: int = 0
    restored_zxid: int = 0
    copied_ms: int = 0

    @property
    def restored_ms(self) -> int:
        """Up to when the record may lack runs; 0 if it lacks none."""
        restored_ms = job_record.restored_ms(self.fence, self.now_ms, self.restored_zxid)
        return max(restored_ms, self.copied_ms)


def may_have_run(record: JobRecord | None, period_ms: int, start: Start) -> bool:
    """Whether the cluster before a restore may have claimed this period, unknown to the record."""
    restored_ms = start.restored_ms
    if not restored_ms:
        return False
    base_ms = _base_ms(record, period_ms, start)
    if base_ms is None:  # the first run may have been just before the restore
        return _passed(restored_ms, start.asked_ms, period_ms) < 1
    passed = _passed(base_ms, start.asked_ms, period_ms)
    return 1 <= passed <= _passed(base_ms, restored_ms, period_ms)


def _base_ms(record: JobRecord | None, period_ms: int, start: Start) -> int | None:
    """When the period of the last run was due; None if there was none."""
    last = record.last if record else None
    # A run in the future was dated by a wrong clock, and would block the job until then.
    if last is None or last.started_ms > start.now_ms + period_ms:
        return None
    # Cron follows local time with days and several hours, and real time with less.
    return last.due_ms - (start.shift_ms if period_ms > _HOUR_MS else 0)


def _passed(base_ms: int, date_ms: int, period_ms: int) -> int:
    """How many periods have opened by ``date_ms``, after the one that was due at ``base_ms``."""
    return (date_ms + period_ms // EARLY_PARTS - base_ms) // period_ms


def claim(record: JobRecord | None, period_ms: int, start: Start) -> JobRecord | None:
    """The record to write before the command starts; None if this period may have had its run."""
    if may_have_run(record, period_ms, start):
        return None
    schedule = job_record.every(period_ms)
    record = record or JobRecord(schedule)
    last, due_ms, missed, unknown = record.last, start.asked_ms, 0, 0
    if (base_ms := _base_ms(record, period_ms, start)) is not None:
        passed = _passed(base_ms, start.asked_ms, period_ms)
        if passed < 1:
            return None
        if record.schedule == schedule:
            unknown = max(0, _passed(base_ms, start.restored_ms, period_ms))
            missed = passed - 1 - unknown
        due_ms = base_ms + passed * period_ms
        if start.asked_ms - due_ms > period_ms // 2:  # the next run must not follow at once
            due_ms = start.asked_ms
    run = Occurrence(due_ms, start.now_ms, start.by, start.fence)
    if last is not None and last.outcome == job_record.RUNNING:
        error = Failure(start.now_ms, f"{last.by} died or was cut off during its run")
        record = record._replace(last=last._replace(outcome=job_record.INTERRUPTED), error=error)
    return job_record.with_run(record, run)._replace(
        is_command=True,
        schedule=schedule,
        settled_ms=due_ms,
        next_due_ms=due_ms + period_ms,
        missed=record.missed + missed,
        unknown=record.unknown + unknown,
    )


def finish(record: JobRecord, code: int | None, now_ms: int) -> JobRecord:
    """The record after a run with this return code; None: ``quorate`` stopped the command."""
    last = record.last
    assert last is not None
    outcome, error = job_record.OK, record.error
    if code is None:
        outcome, error = job_record.INTERRUPTED, Failure(now_ms, "quorate stopped the command")
    elif code < 0:
        outcome, error = job_record.INTERRUPTED, Failure(now_ms, f"ended by signal {-code}")
    elif code:
        outcome, error = job_record.FAILED, Failure(now_ms, f"exit code {code}")
    else:
        record = record._replace(usual_ms=max(0, now_ms - last.started_ms))
    return record._replace(last=last._replace(outcome=outcome, ended_ms=now_ms), error=error)
