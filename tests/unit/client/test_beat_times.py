"""The entries of a ``beat_schedule`` are due when Celery would send them."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import SimpleNamespace

import pytest

from quorate.errors import UsageError

pytestmark = pytest.mark.long  # Celery is slow to import


def times(make, zone="Europe/Berlin"):
    from celery import Celery, schedules

    from quorate.beat import times_of

    app = Celery(broker="memory://", set_as_current=False)
    app.conf.timezone = zone
    return times_of("entry", schedules.maybe_schedule(make(schedules), app=app))


def ms(text):
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def following(schedule, start, count):
    """A job also asks from just before an occurrence, when it gives a claim back."""
    found = [ms(start)]
    for _ in range(count):
        found.append(schedule.after(found[-1]))
        assert schedule.after(found[-1] - 1) == found[-1]
    assert schedule.span(found[1], found[-1] + 1) == (count, found[-1], True)
    return [schedule.local(each) for each in found[1:]]


@pytest.mark.parametrize(
    ("make", "start", "expected"),
    [
        (lambda it: it.crontab(30, 7, "mon"), "2027-01-01", "01-04 07:30, 01-11 07:30"),
        # Unlike cron, Celery wants both the day and the weekday.
        (lambda it: it.crontab(0, 9, "fri", 13), "2026-01-01", "02-13 09:00, 03-13 09:00"),
        (lambda it: it.crontab(30, 2), "2026-03-28T12:00", "03-29 03:30, 03-30 02:30"),
        (lambda it: it.crontab(30, 2), "2026-10-24T12:00", "10-25 02:30, 10-26 02:30"),
        (lambda _: 90, "2027-01-01", "01-01 01:01, 01-01 01:03"),
        (lambda _: timedelta(days=30), "2027-01-01", "01-02 01:00, 02-01 01:00"),
        (
            lambda it: it.schedule(timedelta(days=1), relative=True),
            "2026-03-28",
            "03-29 00:00, 03-30 00:00",
        ),
    ],
)
def test_an_entry_is_due_in_the_time_zone_of_the_app(make, start, expected):
    """A daily entry is sent once on the days on which the clocks change."""
    found = following(times(make), datetime.fromisoformat(start).replace(tzinfo=UTC).isoformat(), 2)
    assert ", ".join(f"{each:%m-%d %H:%M}" for each in found) == expected


def test_a_crontab_goes_on_from_within_the_repeated_hour():
    """A job may be new then."""
    schedule, start_ms = times(lambda it: it.crontab("*/15")), ms("2026-10-25T02:10+01:00")
    assert start_ms < schedule.after(start_ms) <= ms("2026-10-25T03:00+01:00")


def test_the_last_of_a_year_of_missed_minutes_is_found():
    """Their number is estimated."""
    first_ms, last_ms = ms("2026-01-01T00:00Z"), ms("2027-01-01T00:00Z")
    span = times(lambda it: it.crontab()).span(first_ms, last_ms + 59_000)
    assert span == (365 * 1440 + 1, last_ms, False)


@pytest.mark.parametrize(("latitude", "has_polar_night"), [(52.5, False), (78.2, True)])
def test_each_sunrise_is_one_occurrence(latitude, has_polar_night):
    """The search for it gives slightly different results from different starts."""
    pytest.importorskip("ephem", reason="no ephem here: install the extra `test`")
    schedule = times(lambda it: it.solar("sunrise", latitude, 13.4))
    found = following(schedule, "2026-10-01T00:00Z", 60)
    hours = [(later - earlier).total_seconds() / 3600 for earlier, later in pairwise(found)]
    assert min(hours) > 22 and (max(hours) > 26) == has_polar_night
    assert found[0].hour == 7


@pytest.mark.parametrize(
    "make",
    [lambda it: type("Odd", (it.crontab,), {"is_due": print})(), lambda _: 0, lambda _: None],
)
def test_a_schedule_without_known_times_is_refused(make):
    """The error names the entry."""
    with pytest.raises(UsageError, match="the entry 'entry'"):
        times(make)


def test_a_crontab_entry_is_not_sent_after_its_starting_deadline(monkeypatch):
    """Its run fails, so that the job's history tells."""
    from celery import Celery, schedules

    from quorate.beat import Scheduler

    app, sent = Celery(broker="memory://", set_as_current=False), []
    app.conf.beat_cron_starting_deadline = 600
    app.conf.beat_schedule = {"entry": {"task": "task", "schedule": schedules.crontab()}}
    scheduler = Scheduler(app)
    monkeypatch.setattr(scheduler, "_send", lambda *given: sent.append(given))
    entry, now = scheduler.schedule["entry"], datetime.now(UTC)
    with pytest.raises(TimeoutError, match="beat_cron_starting_deadline"):
        scheduler._run(entry, SimpleNamespace(due=now - timedelta(minutes=11)))
    scheduler._run(entry, SimpleNamespace(due=now))
    assert sent == [(entry, now)]
