"""What a job's record and its contenders say about its health. Pure.

``quorate jobs`` and the live page both show ``describe``. A record alone cannot tell: a process
that dies leaves ``running`` behind, and a job that no process runs changes nothing.
"""

from collections.abc import Collection
from typing import Any, Final

from quorate.protocol import job_record
from quorate.protocol.job_record import FAILED, INTERRUPTED, OK, RUNNING, JobRecord

DIED: Final = "died"
OVERDUE: Final = "overdue"
INVALID: Final = "invalid"
UNATTENDED: Final = "unattended"
HIDDEN: Final = "hidden"
PAUSED: Final = "paused"

LATE_MAX_MS: Final = 60_000
"""How late an occurrence may be; this covers a failover, and clocks that differ."""

_TROUBLE: Final = (DIED, OVERDUE, INVALID, FAILED, INTERRUPTED)


def describe(
    path: str,
    data: bytes | None,
    fences: Collection[int],
    now_ms: int,
    orders: Collection[str] = (),
) -> dict[str, Any]:
    """One job, as JSON values. ``healthy`` is None if that cannot be told.

    Args:
        path: of the job.
        data: of its record; None if that may not be read.
        fences: of its live contenders.
        now_ms: the date.
        orders: those of ``job_record.ORDERS`` that exist.
    """
    record = None if data is None else job_record.decode(data)
    if record is not None:
        state, reason = _assess(record, fences, now_ms, is_paused=job_record.PAUSED in orders)
    elif data is None:
        state, reason = HIDDEN, "reading its record needs a login"
    else:
        state, reason = INVALID, f"the data of its child {job_record.NAME} is not a job's record"
    return {
        "path": path,
        "state": state,
        "healthy": None if state == HIDDEN else state not in _TROUBLE,
        "reason": reason,
        "processes": len(fences),
        "schedule": record and record.schedule,
        "last": record and record.last and record.last._asdict(),
        "next_due_ms": record and record.next_due_ms,
        "error": record and record.error and record.error._asdict(),
        "missed": record and record.missed,
        "unknown": record and record.unknown,
        "paused": record and job_record.PAUSED in orders,
        "requested": record and job_record.REQUESTED in orders,
        "retry_ms": record and record.retry_ms,
        "history": record and [_run(each) for each in job_record.history_of(record)],
    }


def _run(entry: job_record.Entry) -> dict[str, Any]:
    return {**entry.run._asdict(), "error": entry.error and entry.error._asdict()}


def _assess(
    record: JobRecord, fences: Collection[int], now_ms: int, *, is_paused: bool
) -> tuple[str, str]:
    outcome = record.last.outcome if record.last else OK
    if record.last and outcome == RUNNING and record.last.fence not in fences:
        return DIED, "the process of its last run died, or lost its hold, before it recorded an end"
    if is_paused:
        return PAUSED, "it starts no run until it is resumed"
    if _is_overdue(record, now_ms):
        cause = "no process has started it" if fences else "no process is there to run it"
        cause = "the last run has recorded no end" if outcome == RUNNING else cause
        return OVERDUE, f"its next run is late: {cause}"
    if outcome == OK and not fences:
        return UNATTENDED, "no process is there to run it, as is normal with --once-per"
    return outcome, ""


def _is_overdue(record: JobRecord, now_ms: int) -> bool:
    if record.retry_ms is not None:
        return now_ms > record.retry_ms + LATE_MAX_MS
    if record.next_due_ms is None:
        return False
    usual_ms = 0
    if last := record.last:  # cron may start ``--once-per`` up to half a period late, every time
        usual_ms = min(last.started_ms - last.due_ms, (record.next_due_ms - last.due_ms) // 2)
    return now_ms > record.next_due_ms + max(usual_ms, 0) + LATE_MAX_MS
