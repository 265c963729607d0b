"""What a periodic job remembers: JSON in the persistent child ``__job__`` of its path.

``client.job`` and ``quorate lock --once-per`` write it; ``quorate jobs`` and the live page read it.
Its keys are the names of the fields below. Dates are milliseconds since 1970, as in a ``Stat``.

Anyone may have written the znode, so ``decode`` trusts nothing. It ignores unknown keys, which a
later release may add. Its texts are bounded, but still need escaping wherever they are shown.
"""

from __future__ import annotations

import json
from typing import Any, Final, NamedTuple

NAME: Final = "__job__"

RUNNING: Final = "running"
OK: Final = "ok"
FAILED: Final = "failed"
INTERRUPTED: Final = "interrupted"

TEXT_MAX: Final = 500
"""Characters of each text; the rest is cut off."""

SIZE_MAX: Final = 32_768
"""Longer data is no record."""

DATE_MAX_MS: Final = 253_370_764_800_000
"""The start of the year 9999, so that every date can be shown in every time zone."""

SKEW_MAX_MS: Final = 60_000
"""A leader whose wall clock differs from the service's by more than this uses the service's."""

_RESTORED_MS_MIN: Final = 1_000_000_000_000  # the year 2001; no cluster counts so far by itself


class Occurrence(NamedTuple):
    """An occurrence that a process has claimed.

    Attributes:
        due_ms: when the schedule wanted it.
        started_ms: when it was claimed.
        by: who claimed it; by default host and pid.
        fence: of the hold under which it was claimed; with ``due_ms`` it identifies the claim.
        outcome: RUNNING, OK, FAILED or INTERRUPTED. A dead process leaves RUNNING behind.
        ended_ms: None while it runs, and if nobody saw its end.
    """

    due_ms: int
    started_ms: int
    by: str = ""
    fence: int = 0
    outcome: str = RUNNING
    ended_ms: int | None = None


class Failure(NamedTuple):
    """Why a run failed or was interrupted, and when that was recorded."""

    date_ms: int
    text: str


class JobRecord(NamedTuple):
    """The state of one job.

    Attributes:
        schedule: as text, such as ``every 1h`` or ``cron 0 9 * * * Europe/Berlin``.
        settled_ms: each occurrence up to this date has been claimed, or counted below.
        next_due_ms: the first occurrence after that; None if the schedule has none.
        last: the occurrence that was claimed last.
        error: the last failure; later runs that succeed leave it.
        missed: how many occurrences were never started.
        usual_ms: how long the last run took that ended well.
        unknown: how many occurrences were passed over because the cluster before a restore may have
            run them.
    """

    schedule: str
    settled_ms: int = 0
    next_due_ms: int | None = None
    last: Occurrence | None = None
    error: Failure | None = None
    missed: int = 0
    usual_ms: int = 0
    unknown: int = 0


def restored_ms(fence: int, date_ms: int, restored_zxid: int = 0) -> int:
    """When the cluster that gave this fence was restored, or a little later; 0 if it never was.

    Its zxid jumped to the clock in microseconds, and has fallen behind the clock ever since
    (``replication/zxid_floor.py``). A date well after ``date_ms`` came from a wrong clock.

    It also jumps in a group that takes over the paths of a lost one. A job that still has its
    record lost nothing then, and passes ``Layout.restored_zxid``.
    """
    found_ms = min(fence, restored_zxid or fence) // 1000
    return found_ms if _RESTORED_MS_MIN < found_ms <= date_ms + 2 * SKEW_MAX_MS else 0


def every(period_ms: int) -> str:
    """The text of a schedule with this period, in the largest unit that divides it."""
    units = (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1))
    return next(f"every {period_ms // ms}{unit}" for unit, ms in units if not period_ms % ms)


def encode(record: JobRecord) -> bytes:
    """The znode's data: ASCII, and shorter than ``SIZE_MAX``."""
    fields = _fields(record)
    if not record.unknown:  # so that only a restore changes the form that earlier releases wrote
        del fields["unknown"]
    return json.dumps(fields).encode()


def decode(data: bytes) -> JobRecord | None:
    """The record in a znode's data, or None if the data is no record."""
    if len(data) > SIZE_MAX:
        return None
    try:
        fields = json.loads(data)
        last, error = fields.get("last"), fields.get("error")
        return JobRecord(
            _text(fields["schedule"]),
            _date(fields.get("settled_ms", 0)),
            _date_or_none(fields.get("next_due_ms")),
            None if last is None else _occurrence(last),
            None if error is None else Failure(_date(error["date_ms"]), _text(error["text"])),
            _number(fields.get("missed", 0)),
            _number(fields.get("usual_ms", 0)),
            _number(fields.get("unknown", 0)),
        )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None


def _fields(value: Any) -> Any:
    if isinstance(value, (JobRecord, Occurrence, Failure)):
        return {name: _fields(each) for name, each in value._asdict().items()}
    return _text(value) if isinstance(value, str) else value


def _occurrence(fields: Any) -> Occurrence:
    if fields["outcome"] not in (RUNNING, OK, FAILED, INTERRUPTED):
        raise ValueError("unknown outcome")
    return Occurrence(
        _date(fields["due_ms"]),
        _date(fields["started_ms"]),
        _text(fields.get("by", "")),
        _number(fields.get("fence", 0)),
        fields["outcome"],
        _date_or_none(fields.get("ended_ms")),
    )


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("not a text")
    text = value if len(value) <= TEXT_MAX else value[: TEXT_MAX - 3] + "..."
    return text.encode(errors="replace").decode()  # a lone surrogate cannot be printed


def _number(value: object, maximum: int = 1 << 63) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value <= maximum:
        raise ValueError("not a number in range")
    return value


def _date(value: object) -> int:
    return _number(value, DATE_MAX_MS)


def _date_or_none(value: object) -> int | None:
    return None if value is None else _date(value)
