"""Decides from a job's record and the date which occurrence runs, and which are missed.

It sends nothing; ``job.py`` writes the result.

Invariant: ``settled_ms`` passes an occurrence only by claiming it, or by counting it as missed or
unknown.
"""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

from quorate.client.schedule import Schedule
from quorate.protocol.job_record import INTERRUPTED, RUNNING, SKEW_MAX_MS, Failure, JobRecord

Missed: TypeAlias = Literal["once", "all", "skip"]

LATE_MAX_MS: Final = 60_000
"""With ``skip``, an occurrence may start a tenth of its period late, but no more than this."""

AHEAD_MAX_MS: Final = 3_600_000
"""A record dated up to this far in the future makes the job wait, so that nothing runs twice."""


class Agenda:
    """One decision of a job's leader: which occurrence to run now, and how to update the record.

    Args:
        record: the job's record as read. A run that it shows as running counts as interrupted.
        schedule: the leader's schedule, which replaces a different one in the record.
        missed: what to do about occurrences that could not start in time.
        date_ms: the current date.
        awaited_ms: the occurrence that this leader has been waiting for.
        restored_ms: when the cluster was restored from a backup or recovered; 0: never.

    Attributes:
        record: the updated record, without the claim of ``due_ms``.
        due_ms: the occurrence to claim; None if none is due.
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
    ) -> None:
        self.record = record
        self.remarks: list[str] = []
        self._schedule, self._date_ms, self._awaited_ms = schedule, date_ms, awaited_ms
        self._note_interruption()
        self._rewind()
        self._adopt_schedule()
        if restored_ms:
            self._pass_gap(restored_ms + SKEW_MAX_MS)  # an old leader's clock may have been ahead
        self.due_ms = self._choose(missed)
        self.record = self.record._replace(next_due_ms=schedule.after(self.record.settled_ms))

    def _show(self, date_ms: int) -> str:
        return self._schedule.local(date_ms).isoformat()

    def _note_interruption(self) -> None:
        last = self.record.last
        if last is not None and last.outcome == RUNNING:
            text = (
                f"the run due at {self._show(last.due_ms)} was interrupted: {last.by!r} died or "
                "lost its hold; it is not repeated"
            )
            self.remarks.append(text)
            self.record = self.record._replace(
                last=last._replace(outcome=INTERRUPTED), error=Failure(self._date_ms, text)
            )

    def _rewind(self) -> None:
        """Reset a record dated far in the future, or a wrong clock would stop the job till then."""
        settled_ms = self.record.settled_ms
        if settled_ms > max(self._date_ms + AHEAD_MAX_MS, self._schedule.after(self._date_ms) or 0):
            self.remarks.append(
                f"its record is dated {self._show(settled_ms)}, so a clock was or is wrong; "
                f"continuing from {self._show(self._date_ms)}"
            )
            self.record = self.record._replace(settled_ms=self._date_ms)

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

    def _pass_gap(self, until_ms: int) -> None:
        """Pass over what the old cluster may have run after the record was saved."""
        first_ms = self._schedule.after(self.record.settled_ms)
        if first_ms is None or first_ms > until_ms:
            return
        count, last_ms, is_exact = self._schedule.span(first_ms, until_ms)
        what = "occurrence, due at" if count == 1 else "occurrences, the first due at"
        self.remarks.append(
            f"the cluster was restored, and may have run {'' if is_exact else 'about '}{count} "
            f"{what} {self._show(first_ms)}, before that; counted as unknown, and not run"
        )
        unknown = min(self.record.unknown + count, 1 << 62)
        self.record = self.record._replace(settled_ms=last_ms, unknown=unknown)

    def _is_due(self, due_ms: int | None) -> bool:
        return due_ms is not None and due_ms <= self._date_ms

    def _choose(self, missed: Missed) -> int | None:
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
