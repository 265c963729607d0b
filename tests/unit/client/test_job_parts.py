"""The pure parts of a periodic job: its schedule, its agenda, and the checks of its arguments."""

from __future__ import annotations

import sys
from datetime import datetime
from functools import partial
from itertools import pairwise

import pytest

import quorate
from quorate.client.core.agenda import Agenda
from quorate.client.schedule import Cron, Every, Span, schedule_of
from quorate.protocol.job_record import DATE_MAX_MS, JobRecord, Occurrence

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


def following(cron, text, count, zone="Europe/Berlin"):
    schedule, date_ms, found = schedule_of(None, cron, zone), ms(text), []
    for _ in range(count):
        date_ms = schedule.after(date_ms)
        found.append(schedule.local(date_ms).isoformat(timespec="minutes")[5:])
    return found


# ---- schedules -----------------------------------------------------------------------------------


def test_a_period_counts_from_1970():
    """Its occurrences depend on nothing but the period."""
    hourly = schedule_of(HOUR, None, "Asia/Kolkata")
    assert [hourly.after(each) for each in (0, HOUR - 1, HOUR)] == [HOUR, HOUR, 2 * HOUR]
    assert hourly.span(HOUR, 4 * HOUR - 1) == Span(3, 3 * HOUR)


def test_summer_time_neither_skips_nor_repeats_a_daily_job():
    """Asked within the repeated hour, the schedule gives no time in the past."""
    daily = partial(following, "30 2 * * *")
    assert daily("2026-03-28T12:00+01:00", 2) == ["03-29T03:00+02:00", "03-30T02:30+02:00"]
    assert daily("2026-10-24T12:00+02:00", 2) == ["10-25T02:30+02:00", "10-26T02:30+01:00"]
    assert daily("2026-10-25T02:10+01:00", 1) == ["10-26T02:30+01:00"]


def test_an_hourly_job_runs_in_both_repeated_hours():
    """Only fixed hours are held back."""
    assert following("@hourly", "2026-10-25T01:30+02:00", 2) == [
        "10-25T02:00+02:00",
        "10-25T02:00+01:00",
    ]


@pytest.mark.parametrize("cron", ["*/20 * * * *", "0,30 0-3 * * *", "15 */2 * * *", "0 0 2 * * *"])
@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Europe/Berlin", "2026-03-29T01:00Z"),
        ("Europe/Berlin", "2026-10-25T01:00Z"),
        ("America/Havana", "2026-03-08T05:00Z"),
        ("America/Havana", "2026-11-01T05:00Z"),
    ],
)
def test_occurrences_do_not_depend_on_when_one_asks(cron, zone, change):
    """Around a change of the offset, every date gets the next of one and the same sequence."""
    schedule, start_ms = schedule_of(None, cron, zone), ms(change) - 30 * HOUR
    dues_ms = [start_ms]
    while dues_ms[-1] < start_ms + 36 * HOUR:
        dues_ms.append(schedule.after(dues_ms[-1]))
    for before_ms, due_ms in pairwise(dues_ms):
        assert {schedule.after(each) for each in range(before_ms, due_ms, 25 * MINUTE)} == {due_ms}
    assert schedule.span(dues_ms[1], dues_ms[-1]) == Span(len(dues_ms) - 1, dues_ms[-1])


def test_years_of_occurrences_are_not_enumerated(monkeypatch):
    """The last one is exact, and the count an estimate."""
    asked, after = [], Cron.after
    monkeypatch.setattr(Cron, "after", lambda self, at: asked.append(at) or after(self, at))
    schedule = schedule_of(None, "* * * * * *", "UTC")
    assert schedule.span(0, 3_650 * DAY + 999) == (3_650 * 86_400 + 1, 3_650 * DAY, False)
    assert len(asked) < 50


def test_a_schedule_ends_with_the_calendar():
    """A record of the year 9999 raises nothing."""
    assert schedule_of(None, "@yearly", "Asia/Tokyo").after(DATE_MAX_MS) is None


# ---- the agenda ----------------------------------------------------------------------------------

SERVED = JobRecord("every 1h", 10 * HOUR, 11 * HOUR)


def agenda(date_ms, missed="once", record=SERVED, period_ms=HOUR, awaited_ms=None):
    return Agenda(record, Every(period_ms), missed, date_ms, awaited_ms)


@pytest.mark.parametrize(
    ("missed", "date_ms", "due_ms", "count"),
    [
        ("once", 11 * HOUR - 1, None, 0),
        ("once", 11 * HOUR, 11 * HOUR, 0),
        ("once", 14 * HOUR - 1, 13 * HOUR, 2),
        ("all", 14 * HOUR - 1, 11 * HOUR, 0),
        ("skip", 11 * HOUR + MINUTE, 11 * HOUR, 0),
        ("skip", 11 * HOUR + MINUTE + 1, None, 1),
        ("skip", 13 * HOUR + 1, 13 * HOUR, 2),
        ("skip", 14 * HOUR - 1, None, 3),
    ],
)
def test_missed_occurrences_follow_the_argument(missed, date_ms, due_ms, count):
    """Whatever does not run is counted and remarked on."""
    found = agenda(date_ms, missed)
    assert (found.due_ms, found.record.missed, len(found.remarks)) == (due_ms, count, count > 0)
    assert found.record.next_due_ms == (11 + count) * HOUR


def test_skip_runs_what_the_leader_was_waiting_for():
    """A late timer is no reason to skip."""
    assert agenda(12 * HOUR - 1, "skip", awaited_ms=11 * HOUR).due_ms == 11 * HOUR


def test_a_new_schedule_starts_where_the_old_one_was_not_served():
    """It invents no backlog, and drops none in silence."""
    assert agenda(11 * HOUR - 1, "all", period_ms=MINUTE).due_ms is None
    assert agenda(12 * HOUR, "all", period_ms=MINUTE).due_ms == 11 * HOUR
    daily = agenda(11 * HOUR, period_ms=DAY).record
    assert (daily.schedule, daily.missed, daily.next_due_ms) == ("every 1d", 1, DAY)


def test_a_date_that_goes_back_repeats_nothing_unless_it_would_silence_the_job():
    """The job waits for an hour, or for one occurrence."""
    assert agenda(9 * HOUR).record == SERVED
    assert agenda(8 * HOUR).record.next_due_ms == 9 * HOUR
    daily = JobRecord("every 1d", 10 * DAY, 11 * DAY)
    assert agenda(9 * DAY + HOUR, record=daily, period_ms=DAY).record == daily


def test_another_processs_note_stays_text():
    """It cannot forge a line of the log."""
    record = SERVED._replace(last=Occurrence(10 * HOUR, 10 * HOUR, "a\n\x1b[2J"))
    (remark,) = agenda(10 * HOUR, record=record).remarks
    assert remark.isprintable()


# ---- arguments -----------------------------------------------------------------------------------


def generator(run):
    yield run


class AsyncGenerator:
    async def __call__(self, run):
        yield run


@pytest.mark.parametrize("connect", [quorate.connect, quorate.connect_sync])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"every_ms": None}, "either every_ms"),
        ({"cron": "@daily"}, "either every_ms"),
        ({"every_ms": 0}, "every_ms is a number"),
        ({"every_ms": None, "cron": "61 * * * *"}, "bad minute"),
        ({"every_ms": None, "cron": ""}, "wrong number of fields"),
        ({"every_ms": None, "cron": "0 0 30 2 *"}, "bad day-of-month"),
        ({"every_ms": None, "cron": "0 0 */31 * MON#2"}, "no date matches"),
        ({"every_ms": None, "cron": 5}, "cron is a short text"),
        ({"zone": "Mars/Base"}, "unknown time zone"),
        ({"zone": "../etc"}, "unknown time zone"),
        ({"zone": None}, "unknown time zone"),
        ({"missed": "never"}, "missed is"),
        ({"path": "jobs"}, "must begin with a slash"),
        ({"work": None}, "work is a function"),
        ({"work": lambda: None}, "one argument"),
        ({"work": lambda run, other: (run, other)}, "one argument"),
        ({"work": partial(generator)}, "must not `yield`"),
        ({"work": AsyncGenerator()}, "must not `yield`"),
    ],
)
def test_bad_arguments_are_refused_at_the_call(connect, arguments, message):
    """No connection is needed for that."""
    with pytest.raises(quorate.UsageError, match=message):
        connect("127.0.0.1:1").job(**{"path": "/j", "work": print, "every_ms": 1} | arguments)


def test_cron_without_its_extra_says_what_to_install(monkeypatch):
    """A period needs no extra."""
    monkeypatch.setitem(sys.modules, "cronsim", None)
    schedule_of(1, None, "UTC")
    with pytest.raises(quorate.UsageError, match=r"quorate-raft\[cron\]"):
        schedule_of(None, "@daily", "UTC")
