"""When something periodic is due: at the multiples of a period, or by a cron expression.

Pure: dates, in milliseconds since 1970, are arguments. It stands outside ``core`` because it needs
``datetime`` and the rules of time zones. Every call takes bounded time, however long the span.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from quorate.client.address import Duration, milliseconds
from quorate.errors import UsageError
from quorate.late_imports import late_import
from quorate.protocol import job_record

COUNT_MAX: Final = 1_000
"""More occurrences of a cron expression than this are estimated instead of counted."""

_HOUR_MS: Final = 3_600_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MS: Final = timedelta(milliseconds=1)
_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
}


class Span(NamedTuple):
    """The occurrences between two dates: how many, the last one, and whether the count is exact."""

    size: int
    last_ms: int
    is_exact: bool = True


class Schedule(ABC):
    """The times at which a job is due, equal on every host. ``text`` identifies the schedule."""

    def __init__(self, text: str, zone: tzinfo) -> None:
        self.text, self.zone = text, zone

    @abstractmethod
    def after(self, date_ms: int) -> int | None:
        """The first occurrence that is later than this date; None if there is none."""

    @abstractmethod
    def span(self, first_ms: int, until_ms: int) -> Span:
        """Count the occurrences from the one at ``first_ms`` up to and including ``until_ms``."""

    def local(self, date_ms: int) -> datetime:
        """A date in the schedule's time zone."""
        return (_EPOCH + date_ms * _MS).astimezone(self.zone)


class Every(Schedule):
    """The multiples of a period since 1970, whatever the time zone."""

    def __init__(self, period_ms: int, zone: tzinfo = UTC) -> None:
        super().__init__(job_record.every(period_ms), zone)
        self._period_ms = period_ms

    def after(self, date_ms: int) -> int:
        """The first multiple of the period that is later than ``date_ms``."""
        return date_ms - date_ms % self._period_ms + self._period_ms

    def span(self, first_ms: int, until_ms: int) -> Span:
        """Count exactly the occurrences from ``first_ms`` to ``until_ms``, both included."""
        periods = (until_ms - first_ms) // self._period_ms
        return Span(periods + 1, first_ms + periods * self._period_ms)


class Cron(Schedule):
    """The local times that match an expression, by the rules of Debian's cron."""

    def __init__(self, expression: object, zone: tzinfo) -> None:
        try:
            with late_import():  # an extra
                from cronsim import CronSim, CronSimError  # noqa: PLC0415
        except ImportError:
            raise UsageError("cron= needs an extra: pip install 'quorate-raft[cron]'") from None
        if not isinstance(expression, str) or len(expression) > job_record.TEXT_MAX - 100:
            raise UsageError(f'cron is a short text such as "30 9 * * MON", not {expression!r}')
        self._expression = _NICKNAMES.get(expression, " ".join(expression.split()))
        self._iterate = CronSim
        super().__init__(f"cron {self._expression} {zone}", zone)
        try:
            reason = "no date matches" if self.after(0) is None else ""
        except (CronSimError, ValueError) as error:
            reason = str(error).lower()
        if reason:
            raise UsageError(
                f"invalid cron expression {expression!r}: {reason}; "
                'write minute, hour, day, month and weekday, as in "30 9 * * MON-FRI"'
            )

    def after(self, date_ms: int) -> int | None:
        """The first time after ``date_ms`` that matches the expression; None if there is none."""
        return next(self._later(date_ms), None)

    def span(self, first_ms: int, until_ms: int) -> Span:
        """Count the occurrences in this interval; beyond ``COUNT_MAX``, estimate their number."""
        later = takewhile(lambda due_ms: due_ms <= until_ms, self._later(first_ms))
        found = [first_ms, *islice(later, COUNT_MAX)]
        if len(found) <= COUNT_MAX:
            return Span(len(found), found[-1])
        last_ms, high_ms = found[-1], until_ms  # no occurrence in (high_ms, until_ms]
        while last_ms < high_ms:
            middle_ms = (last_ms + high_ms) // 2
            due_ms = self.after(middle_ms)
            if due_ms is None or due_ms > until_ms:
                high_ms = middle_ms
            else:
                last_ms = due_ms
        size = 1 + COUNT_MAX * (last_ms - first_ms) // (found[-1] - first_ms)
        return Span(size, last_ms, is_exact=False)

    def _later(self, date_ms: int) -> Iterator[int]:
        with suppress(OverflowError):  # the year 10000
            for found in self._iterate(self._expression, self.local(date_ms)):
                due_ms = (found - _EPOCH) // _MS
                # In the hour that repeats when summer time ends, cronsim returns past times too.
                if due_ms > date_ms:
                    date_ms = due_ms
                    yield due_ms


def schedule_of(every_ms: Duration | None, cron: str | None, zone: str | ZoneInfo) -> Schedule:
    """Build a schedule from either a period or a cron expression.

    Raises:
        UsageError: one is invalid, or the extra ``cron`` is missing.
    """
    if (every_ms is None) == (cron is None):
        raise UsageError('give either every_ms=60_000 or cron="30 9 * * *"')
    if cron is not None:
        return Cron(cron, _zone(zone))
    period_ms, rules = milliseconds("every_ms", every_ms), _zone(zone)
    if period_ms > _HOUR_MS and str(rules) != "UTC":
        raise UsageError('every_ms counts in UTC; for a local time of day, use cron="0 0 * * *"')
    return Every(period_ms, rules)


def _zone(zone: str | ZoneInfo) -> tzinfo:
    if isinstance(zone, ZoneInfo):
        return zone
    if zone in ("UTC", UTC):  # needs no database of zones
        return UTC
    try:
        with late_import():  # of tzdata
            return ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError):
        raise UsageError(
            f'unknown time zone {zone!r}; give a name such as "Europe/Berlin", '
            "and install tzdata on a system without zones"
        ) from None
