"""When something periodic is due: at the multiples of a period, or by a cron expression.

Pure: dates, in milliseconds since 1970, are arguments. It stands outside ``core`` because it needs
``datetime`` and the rules of time zones. Every call takes bounded time, however long the span.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from quorate.client.config.address import Duration, milliseconds
from quorate.client.jobs import crontab
from quorate.errors import UsageError
from quorate.late_imports import late_import
from quorate.protocol import job_record

COUNT_MAX: Final = 1_000
"""A cron expression's occurrences are counted in so many minutes, and estimated beyond them."""

_MINUTE_MS: Final = 60_000
_HOUR_MS: Final = 3_600_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MS: Final = timedelta(milliseconds=1)
_MINUTE: Final = timedelta(minutes=1)
_SHIFT_MAX: Final = timedelta(hours=3)
"""For cron(8), a larger change of the clocks is a correction, and the new time counts at once."""
_SEARCH_YEARS: Final = 50
"""The rarest date, a 29 February on a given weekday, comes every 28 or 40 years."""
_FAR_MS: Final = 4_102_444_800_000
"""The year 2100, when every zone follows its latest rules."""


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
    """The local times that match an expression, by the rules of Debian's cron.

    cronsim finds the minutes on a calendar without a zone. Its own handling of zones treats five
    and six fields differently, and misses times where the clocks change by half an hour.

    Invariant: six fields are due at their seconds of exactly the minutes in which the last five
    are due.
    """

    def __init__(self, expression: object, zone: tzinfo) -> None:
        try:
            with late_import():  # an extra
                from cronsim import CronSim, CronSimError  # noqa: PLC0415
        except ImportError:
            raise UsageError("cron= needs an extra: pip install 'quorate-raft[cron]'") from None
        if not isinstance(expression, str) or len(expression) > job_record.TEXT_MAX - 100:
            raise UsageError(
                f'cron is a short text such as "30 9 * * MON", not {expression!r:.100}'
            )

        def is_valid(fields: str) -> bool:
            try:
                CronSim(fields, _EPOCH)
            except CronSimError, ValueError:
                return False
            return True

        text = crontab.written_out(expression)
        super().__init__(f"cron {text} {zone}", zone)
        if fault := crontab.fault_of(text, is_valid):
            raise UsageError(f"invalid cron expression {expression!r}: {fault}")
        second, minute, hour, *days = crontab.six_fields(text.split())
        self._iterate, self._five_fields = CronSim, " ".join((minute, hour, *days))
        self._is_fixed = "*" not in (minute[0], hour[0])
        times = islice(CronSim(f"{second} * * * * *", _EPOCH - _MS), 60)
        self._seconds_ms = sorted({1000 * time.second for time in times})
        if not is_valid(self._five_fields) or not any(CronSim(self._five_fields, _EPOCH)):
            fault = "no date matches; check day, month and weekday, or write L for the last day"
        elif self.after(_FAR_MS) is None:
            fault = f"the clocks of {zone} skip every time that matches; choose another hour"
        if fault:
            raise UsageError(f"invalid cron expression {expression!r}: {fault}")

    def after(self, date_ms: int) -> int | None:
        """The first time after ``date_ms`` that matches the expression; None if there is none."""
        return next(self._later(date_ms), None)

    def span(self, first_ms: int, until_ms: int) -> Span:
        """Count the occurrences in this interval; beyond ``COUNT_MAX``, estimate their number."""
        later = takewhile(lambda due_ms: due_ms <= until_ms, self._later(first_ms))
        count_max = COUNT_MAX * len(self._seconds_ms)
        found = [first_ms, *islice(later, count_max)]
        if len(found) <= count_max:
            return Span(len(found), found[-1])
        last_ms, high_ms = found[-1], until_ms  # no occurrence in (high_ms, until_ms]
        while last_ms < high_ms:
            middle_ms = (last_ms + high_ms) // 2
            due_ms = self.after(middle_ms)
            if due_ms is None or due_ms > until_ms:
                high_ms = middle_ms
            else:
                last_ms = due_ms
        size = 1 + count_max * (last_ms - first_ms) // (found[-1] - first_ms)
        return Span(size, last_ms, is_exact=False)

    def _later(self, date_ms: int) -> Iterator[int]:
        with suppress(OverflowError):  # the year 10000
            for minute_ms in self._minutes(date_ms - _MINUTE_MS):
                for second_ms in self._seconds_ms:
                    if minute_ms + second_ms > date_ms:
                        date_ms = minute_ms + second_ms
                        yield date_ms

    def _minutes(self, date_ms: int) -> Iterator[int]:
        """The starts of the due minutes after a date, in order; some earlier ones may lead."""
        now = self.local(date_ms)
        before, after = self._offsets(now)
        # Local times that have passed come again if the clocks are about to go back.
        start = now.replace(tzinfo=None) - (timedelta() if now.fold else before - after)
        repeats: deque[int] = deque()
        year = start.year
        for time in self._iterate(self._five_fields, start):
            if dates_ms := self._dates_of(time):
                while repeats and repeats[0] < dates_ms[0]:
                    yield repeats.popleft()
                yield dates_ms[0]
                repeats += dates_ms[1:]
                year = time.year
            elif time.year > year + _SEARCH_YEARS:
                break
        yield from repeats

    def _dates_of(self, time: datetime) -> list[int]:
        """When a matching local time is due: once, or never or twice if the clocks change."""
        before, after = self._offsets(time)
        is_once = before == after or (self._is_fixed and abs(after - before) <= _SHIFT_MAX)
        if before < after and not is_once:
            return []
        while before < after:  # it is skipped, so the first minute after the change stands in
            time += _MINUTE
            before, after = self._offsets(time)
        local_ms = (time.replace(tzinfo=UTC) - _EPOCH) // _MS
        return [local_ms - offset // _MS for offset in ((before,) if is_once else (before, after))]

    def _offsets(self, time: datetime) -> tuple[timedelta, timedelta]:
        """From UTC, before and after a change that skips or repeats this time; else equal."""
        before, after = (time.replace(tzinfo=self.zone, fold=fold).utcoffset() for fold in (0, 1))
        assert before is not None
        assert after is not None
        return before, after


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
    except ZoneInfoNotFoundError, ValueError, TypeError, OSError:
        raise UsageError(
            f'unknown time zone {zone!r}; give a name such as "Europe/Berlin", '
            "and install tzdata on a system without zones"
        ) from None
