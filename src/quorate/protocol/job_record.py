"""What a periodic job remembers: JSON in the persistent child ``__job__`` of its path.

``client.job`` and ``quorate lock --once-per`` write it; ``quorate jobs`` and the live page read it.
Its keys are the names of the fields below. Dates are milliseconds since 1970, as in a ``Stat``.

The key ``written_as`` has the czxid and the version that the znode has after the write. A record
that somebody has copied, or has set back, is in a znode with other numbers (``is_copy``).

An operator's orders are empty children of that znode: ``paused``, and ``requested`` for a run now.

Anyone may have written the znode, so ``decode`` trusts nothing. It ignores unknown keys, which a
later release may add. Its texts are bounded, but still need escaping wherever they are shown.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from quorate.protocol.recipe_layout import EXCLUSIVE, queue

NAME: Final = "__job__"
PAUSED: Final = NAME + "/paused"
REQUESTED: Final = NAME + "/requested"
ORDERS: Final = (PAUSED, REQUESTED)

RUNNING: Final = "running"
OK: Final = "ok"
FAILED: Final = "failed"
INTERRUPTED: Final = "interrupted"

SCHEDULE: Final = "schedule"
REQUEST: Final = "request"
RETRY: Final = "retry"

RECENT_RUNS: Final = 10
"""The history has this many of the latest runs, whatever their outcome."""

OLDER_FAILURES: Final = 20
"""It has up to this many runs before those that failed or were interrupted."""

HISTORY_KEY: Final = b'"history": ['
"""Only a record with a history contains this, since quotes within a text are escaped."""

TEXT_MAX: Final = 500
"""Characters of each text; the rest is cut off."""

SIZE_MAX: Final = 32_768
"""Longer data is no record."""

DATE_MAX_MS: Final = 253_370_764_800_000
"""The start of the year 9999, so that every date can be shown in every time zone."""

SKEW_MAX_MS: Final = 60_000
"""A leader whose wall clock differs from the service's by more than this uses the service's."""

ANYWHERE: Final = (0, 0)
"""The ``written_as`` of a record for a new znode, whose czxid is not known; it counts as a copy."""

_RESTORED_MS_MIN: Final = 1_000_000_000_000  # the year 2001; no cluster counts so far by itself
_HISTORY_BYTES_MAX: Final = 18_000  # the rest of a record has four texts of up to 3,000 bytes
_MARK: Final = 0x70B5EE
_MARKED: Final = re.compile(f"{_MARK:x}" + "([0-9a-f]{6})[0-9a-f]{10}-")
_OPTIONAL: Final = ("attempt", "cause", "where", "unknown", "retry_ms", "history", "is_command")
"""Left out while they have their defaults."""


class Occurrence(NamedTuple):
    """A run that a process has claimed.

    Attributes:
        due_ms: when the schedule or an operator wanted it; a retry has that of the first attempt.
        started_ms: when it was claimed.
        by: who claimed it; by default host and pid.
        fence: of the hold under which it was claimed.
        outcome: RUNNING, OK, FAILED or INTERRUPTED. A dead process leaves RUNNING behind.
        ended_ms: None while it runs, and if nobody saw its end.
        attempt: 1, or more in a retry.
        cause: what has started it: SCHEDULE, REQUEST or RETRY.
    """

    due_ms: int
    started_ms: int
    by: str = ""
    fence: int = 0
    outcome: str = RUNNING
    ended_ms: int | None = None
    attempt: int = 1
    cause: str = SCHEDULE

    @property
    def claim(self) -> tuple[int, int, int]:
        """What tells this run from all others."""
        return self.due_ms, self.fence, self.attempt


class Failure(NamedTuple):
    """Why a run failed or was interrupted, when that was recorded, and the place in the code."""

    date_ms: int
    text: str
    where: str = ""


class Entry(NamedTuple):
    """A run in the history, with its failure."""

    run: Occurrence
    error: Failure | None = None


class JobRecord(NamedTuple):
    """The state of one job.

    Attributes:
        schedule: as text, such as ``every 1h`` or ``cron 0 9 * * * Europe/Berlin``.
        settled_ms: each occurrence up to this date has been claimed, or counted below.
        next_due_ms: the first occurrence after that; None if the schedule has none.
        last: the run that was claimed last.
        error: the last failure; later runs that succeed leave it.
        missed: how many occurrences were never started.
        usual_ms: how long the last run took that ended well.
        unknown: how many occurrences were passed over because the cluster before a restore may have
            run them.
        retry_ms: when the last run is tried again.
        history: some of the runs before the last, the newest first.
        is_command: ``quorate lock --once-per`` has started the last run.
    """

    schedule: str
    settled_ms: int = 0
    next_due_ms: int | None = None
    last: Occurrence | None = None
    error: Failure | None = None
    missed: int = 0
    usual_ms: int = 0
    unknown: int = 0
    retry_ms: int | None = None
    history: tuple[Entry, ...] = ()
    is_command: bool = False


def history_of(record: JobRecord) -> list[Entry]:
    """All runs that the record knows, the newest first."""
    if record.last is None:
        return list(record.history)
    has_failed = record.last.outcome in (FAILED, INTERRUPTED)
    return [Entry(record.last, record.error if has_failed else None), *record.history]


def with_run(record: JobRecord, run: Occurrence) -> JobRecord:
    """The record with a new last run.

    Of older failures, those go first that a later one repeats, so that an evening of one error does
    not displace the errors of the week.
    """
    past = history_of(record)
    recent = past[: RECENT_RUNS - 1]
    older = [each for each in past[RECENT_RUNS - 1 :] if each.error is not None]
    if len(older) > OLDER_FAILURES:
        kinds = [_kind_of(each.error) for each in older if each.error]
        repeated = [at for at, kind in enumerate(kinds) if kind in kinds[:at]]
        del older[repeated[-1] if repeated else -1]
    history = recent + older
    while len(_json(tuple(history))) > _HISTORY_BYTES_MAX:
        history.pop()
    return record._replace(last=run, history=tuple(history), retry_ms=None)


def shortened(record: JobRecord) -> JobRecord:
    """The record with half its history, for a writer that a full quota has refused."""
    return record._replace(history=record.history[: len(record.history) // 2])


def _kind_of(error: Failure) -> tuple[str, str]:
    """The exception's class and place; its message may have an id or a date."""
    return re.sub("[0-9]+", "", error.text.partition(": ")[0]), error.where


def mark(unique: int, process: int) -> int:
    """The random part of the name of a job's contender, such that ``processes`` recognises it."""
    return unique >> 88 << 88 | _MARK << 64 | process % (1 << 24) << 40 | unique % (1 << 40)


def processes(names: Iterable[str]) -> list[str]:
    """Who contends for a job's path with these children, in order: a text for each process.

    It is empty for a contender that takes no orders, such as a plain lock.
    """
    found = [_MARKED.search(it.name) for it in queue(names, EXCLUSIVE) if not it.delay_ms]
    return [each[1] if each else "" for each in found]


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


def encode(record: JobRecord, written_as: tuple[int, int] | None = None) -> bytes:
    """The znode's data: UTF-8, and shorter than ``SIZE_MAX``."""
    data = _json(record)
    return data if written_as is None else data[:-1] + b', "written_as": [%d, %d]}' % written_as


def is_copy(data: bytes, czxid: int, version: int) -> bool:
    """Whether a record may have been replaced before it came into this znode, and so lack runs."""
    written_as = json.loads(data).get("written_as")  # an earlier release writes none
    return written_as is not None and written_as != [czxid, version]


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
            None if error is None else _failure(error),
            _number(fields.get("missed", 0)),
            _number(fields.get("usual_ms", 0)),
            _number(fields.get("unknown", 0)),
            _date_or_none(fields.get("retry_ms")),
            tuple(map(_entry, fields.get("history", [])[: RECENT_RUNS + OLDER_FAILURES])),
            fields.get("is_command") is True,
        )
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        return None


def _json(value: object) -> bytes:
    return json.dumps(_fields(value), ensure_ascii=False).encode()


def _fields(value: Any) -> Any:
    if isinstance(value, str):
        return _text(value)
    if not isinstance(value, tuple):
        return value
    named: Any = value
    if not hasattr(named, "_fields"):
        return [_fields(each) for each in value]
    return {
        name: _fields(each)
        for name, each in named._asdict().items()
        if name not in _OPTIONAL or each != named._field_defaults[name]
    }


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
        _number(fields.get("attempt", 1)),
        _text(fields.get("cause", SCHEDULE)),
    )


def _failure(fields: Any) -> Failure:
    return Failure(_date(fields["date_ms"]), _text(fields["text"]), _text(fields.get("where", "")))


def _entry(fields: Any) -> Entry:
    error = fields["error"]
    return Entry(_occurrence(fields["run"]), None if error is None else _failure(error))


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
