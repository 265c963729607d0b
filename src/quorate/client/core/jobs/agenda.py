"""Decides from a job's record, its orders and the date what runs, and what is missed.

It sends nothing; ``job.py`` writes the result.

Invariants:
    * ``settled_ms`` passes an occurrence only by claiming it or counting it as missed or unknown
    * a pause comes first, then a request, then a retry, then the schedule
    * requests and occurrences take turns if both wait
"""

from typing import Final, Literal, NamedTuple, TypeAlias

from quorate.client.jobs.schedule import Schedule
from quorate.protocol import job_record
from quorate.protocol.job_record import (
    INTERRUPTED,
    REQUEST,
    RETRY,
    RUNNING,
    SCHEDULE,
    SKEW_MAX_MS,
    Failure,
    JobRecord,
    Occurrence,
)

Missed: TypeAlias = Literal["once", "all", "skip"]

LATE_MAX_MS: Final = 60_000
"""With ``skip``, an occurrence may start a tenth of its period late, but no more than this."""

AHEAD_MAX_MS: Final = 3_600_000
"""A record dated up to this far in the future makes the job wait, so that nothing runs twice."""

RETRY_MS_MIN: Final = 1_000
RETRY_MS_MAX: Final = 600_000


class Orders(NamedTuple):
    """What operators have asked for: a pause, and a request to run with its date and zxid."""

    is_paused: bool = False
    requested_ms: int | None = None
    requested_zxid: int = 0


NO_ORDERS: Final = Orders()


def retry_date_ms(run: Occurrence, retries: int, date_ms: int) -> int | None:
    """When to try a run again that has not ended well; None if it was the last attempt."""
    if run.attempt > retries:
        return None
    return date_ms + min(RETRY_MS_MIN << min(max(run.attempt - 1, 0), 20), RETRY_MS_MAX)


class Agenda:
    """One decision of a job's leader: which occurrence to run now, and how to update the record.

    Args:
        record: the job's record as read. A run that it shows as running counts as interrupted.
        schedule: the leader's schedule, which replaces a different one in the record.
        missed: what to do about occurrences that could not start in time.
        date_ms: the current date.
        awaited_ms: the occurrence that this leader has been waiting for.
        restored_ms: when the cluster was restored from a backup or recovered; 0: never.
        orders: of operators.
        retries: how often the leader tries a run again.
        copied_ms: when somebody put this record in place of another, or of none; 0: never.
        cluster_ms: a date of the cluster that follows all claims of earlier leaders.

    Attributes:
        record: the updated record, without the claim of ``due_ms``.
        due_ms: of the run to claim; None if there is none.
        attempt: of that run.
        cause: of that run.
        remarks: what to log once the record is written.
    """

    def __init__(
        self,
        record: JobRecord,
        schedule: Schedule,
        missed: Missed,
        date_ms: int,
        awaited_ms: int | None,
        restored_ms: int = 0,
        orders: Orders = NO_ORDERS,
        retries: int = 0,
        copied_ms: int = 0,
        cluster_ms: int = 0,
    ) -> None:
        self.record = record
        self.remarks: list[str] = []
        self._schedule, self._date_ms, self._awaited_ms = schedule, date_ms, awaited_ms
        self._orders, self._retries, self._restored_ms = orders, retries, restored_ms
        self._copied_ms, self._cluster_ms = copied_ms, cluster_ms
        self.attempt, self.cause = 1, SCHEDULE
        self._note_interruption()
        self._review_retry()
        self._rewind()
        self._adopt_schedule()
        if restored_ms:  # an old leader's clock may have been ahead
            self._pass_gap(restored_ms + SKEW_MAX_MS, "the cluster was restored, and")
        if copied_ms:
            self._pass_gap(copied_ms, "its record is a copy, and the job")
        self.due_ms = None if self._is_paused() else self._choose(missed)
        self.record = self.record._replace(next_due_ms=schedule.after(self.record.settled_ms))

    @property
    def wake_ms(self) -> int | None:
        """If nothing runs now: when something will, unless an order comes."""
        return None if self._is_paused() else self.record.retry_ms or self.record.next_due_ms

    def claimed(self, run: Occurrence) -> JobRecord:
        """The record with the claim of ``due_ms``."""
        record = job_record.with_run(self.record, run)._replace(is_command=False)
        if self.cause != SCHEDULE:
            return record
        return record._replace(settled_ms=run.due_ms, next_due_ms=self._schedule.after(run.due_ms))

    def _is_paused(self) -> bool:
        return self._orders.is_paused

    def _show(self, date_ms: int) -> str:
        return self._schedule.local(date_ms).isoformat()

    def _note_interruption(self) -> None:
        last = self.record.last
        if last is not None and last.outcome == RUNNING:
            retry_ms = retry_date_ms(last, self._retries_of(last), self._date_ms)
            text = (
                f"the run due at {self._show(last.due_ms)} was interrupted: {last.by!r} died or "
                f"lost its hold; it is {'not repeated' if retry_ms is None else 'tried again'}"
            )
            self.remarks.append(text)
            self.record = self.record._replace(
                last=last._replace(outcome=INTERRUPTED),
                error=Failure(self._date_ms, text),
                retry_ms=retry_ms,
            )

    def _retries_of(self, run: Occurrence) -> int:
        """After a backup or a copy was made, a run may have ended, or have been tried again."""
        is_old = self._restored_ms and run.started_ms <= self._restored_ms + SKEW_MAX_MS
        return 0 if is_old or run.started_ms <= self._copied_ms else self._retries

    def _review_retry(self) -> None:
        """Hold a retry that another leader has planned to this one's limit and date."""
        last, retry_ms = self.record.last, self.record.retry_ms
        if retry_ms is None:
            return
        latest_ms = last and retry_date_ms(last, self._retries_of(last), self._date_ms)
        if latest_ms is None:
            self.remarks.append("its last run is not tried again, after a restore or a deployment")
        self.record = self.record._replace(retry_ms=latest_ms and min(retry_ms, latest_ms))

    def _rewind(self) -> None:
        """Reset a record dated far in the future, or a wrong clock would stop the job till then."""
        settled_ms = self.record.settled_ms
        if settled_ms > max(self._date_ms + AHEAD_MAX_MS, self._schedule.after(self._date_ms) or 0):
            self.remarks.append(
                f"its record is dated {self._show(settled_ms)}, so a clock was or is wrong; "
                f"continuing from {self._show(self._date_ms)}"
            )
            self.record = self.record._replace(settled_ms=max(self._date_ms, self._cluster_ms))

    def _adopt_schedule(self) -> None:
        """Switch to a changed schedule, from now or from the old one's first overdue occurrence."""
        old, schedule, date_ms = self.record, self._schedule, self._date_ms
        if old.schedule == schedule.text:
            return
        self.remarks.append(f"its schedule changes from {old.schedule!r} to {schedule.text!r}")
        old_due_ms = date_ms + 1 if old.next_due_ms is None else old.next_due_ms
        settled_ms = max(old.settled_ms, min(date_ms, old_due_ms - 1))
        self.record = old._replace(schedule=schedule.text, settled_ms=settled_ms)
        if old_due_ms <= date_ms and not self._is_due(schedule.after(settled_ms)):
            self._miss("1", 1, old_due_ms, date_ms)

    def _pass_gap(self, until_ms: int, who: str) -> None:
        """Pass over what may have run after the record was saved."""
        first_ms = self._schedule.after(self.record.settled_ms)
        if first_ms is None or first_ms > until_ms:
            return
        count, last_ms, is_exact = self._schedule.span(first_ms, until_ms)
        what = "occurrence, due at" if count == 1 else "occurrences, the first due at"
        self.remarks.append(
            f"{who} may have run {'' if is_exact else 'about '}{count} "
            f"{what} {self._show(first_ms)}, before that; counted as unknown, and not run"
        )
        unknown = min(self.record.unknown + count, 1 << 62)
        self.record = self.record._replace(settled_ms=last_ms, unknown=unknown)

    def _is_due(self, due_ms: int | None) -> bool:
        return due_ms is not None and due_ms <= self._date_ms

    def _choose(self, missed: Missed) -> int | None:
        last, retry_ms = self.record.last, self.record.retry_ms
        is_requested = self._orders.requested_ms is not None
        if last is None or retry_ms is None:
            is_its_turn = not is_requested or (last is not None and last.cause != SCHEDULE)
            due_ms = self._choose_occurrence(missed) if is_its_turn else None
            if due_ms is None and is_requested:
                due_ms, self.cause = self._free_date_ms(), REQUEST
            return due_ms
        if not (is_requested or self._is_due(retry_ms)):
            return None
        self.attempt, self.cause = last.attempt + 1, REQUEST if is_requested else RETRY
        return last.due_ms

    def _free_date_ms(self) -> int:
        """About now. ``run.due`` serves as a key, so it must not be that of another run."""
        taken = {each.run.due_ms for each in job_record.history_of(self.record)}
        dates_ms = range(self._date_ms, self._date_ms + 100)
        free = (ms for ms in dates_ms if ms not in taken and self._schedule.after(ms - 1) != ms)
        return next(free, self._date_ms)

    def _choose_occurrence(self, missed: Missed) -> int | None:
        first_ms = self._schedule.after(self.record.settled_ms)
        if first_ms is None or not self._is_due(first_ms):
            return None
        if missed == "all":
            return first_ms
        size, last_ms, is_exact = self._schedule.span(first_ms, self._date_ms)
        runs = missed == "once" or self._is_on_time(last_ms)
        if count := size - runs:
            self._miss(f"{'' if is_exact else 'about '}{count}", count, first_ms, last_ms - runs)
        return last_ms if runs else None

    def _is_on_time(self, due_ms: int) -> bool:
        period_ms = (self._schedule.after(due_ms) or due_ms) - due_ms
        late_max_ms = min(period_ms // 10, LATE_MAX_MS)
        return due_ms == self._awaited_ms or self._date_ms - due_ms <= late_max_ms

    def _miss(self, amount: str, count: int, first_ms: int, until_ms: int) -> None:
        what = "occurrence, due at" if count == 1 else "occurrences, the first due at"
        self.remarks.append(f"missed {amount} {what} {self._show(first_ms)}")
        self.record = self.record._replace(
            settled_ms=max(self.record.settled_ms, until_ms),
            missed=min(self.record.missed + count, 1 << 62),
        )
