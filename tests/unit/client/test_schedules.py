"""Schedules follow crontab(5) and cron(8), or are refused with the reason."""

import random
import re
from bisect import bisect_right
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from quorate.client.jobs.schedule import Cron, Span, schedule_of
from quorate.errors import UsageError
from quorate.protocol.job_record import DATE_MAX_MS
from support.cron_model import FIELDS, Entry, random_field

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


def following(cron, text, count, zone="Europe/Berlin"):
    schedule, date_ms, found = schedule_of(None, cron, zone), ms(text), []
    for _ in range(count):
        date_ms = schedule.after(date_ms)
        found.append(schedule.local(date_ms).isoformat())
    return found


def test_a_period_counts_from_1970():
    """Its occurrences depend on nothing but the period."""
    hourly = schedule_of(HOUR, None, "Asia/Kolkata")
    assert [hourly.after(each) for each in (0, HOUR - 1, HOUR)] == [HOUR, HOUR, 2 * HOUR]
    assert hourly.span(HOUR, 4 * HOUR - 1) == Span(3, 3 * HOUR)


@pytest.mark.parametrize(
    ("cron", "stored"),
    [
        ("@hourly", "0 * * * *"),
        ("@daily", "0 0 * * *"),
        (" @midnight\n", "0 0 * * *"),
        ("@weekly", "0 0 * * 0"),
        ("@monthly", "0 0 1 * *"),
        ("@yearly", "0 0 1 1 *"),
        ("@Annually", "0 0 1 1 *"),
        ("05\t09  * * mon-Sun", "05 09 * * mon-Sun"),
        ("0 30 2 * * *", "0 30 2 * * *"),
    ],
)
def test_the_text_in_records_stays(cron, stored):
    """Another text would count as another schedule than the stored one."""
    assert schedule_of(None, cron, "Asia/Tokyo").text == f"cron {stored} Asia/Tokyo"


@pytest.mark.parametrize(
    ("cron", "days"),
    [
        ("0 0 * * FRI-SUN", "2027-01-02 2027-01-03 2027-01-08"),
        ("0 0 * * sun-sun", "2027-01-03 2027-01-10"),
        ("0 0 * * 7", "2027-01-03 2027-01-10"),
        ("0 0 5 * MON", "2027-01-04 2027-01-05 2027-01-11"),
        ("0 0 */2 * MON", "2027-01-11 2027-01-25 2027-02-01"),
        ("0 0 1-31/2 * MON", "2027-01-03 2027-01-04 2027-01-05"),
        ("0 0 30 2 MON", "2027-02-01 2027-02-08"),
        ("0 0 20/10 * *", "2027-01-20 2027-01-30 2027-02-20"),
        ("0 0 */45 * *", "2027-02-01 2027-03-01"),
        ("0 0 29 2 *", "2028-02-29 2032-02-29"),
        ("0 0 29 2 */7", "2032-02-29 2060-02-29 2088-02-29 2128-02-29"),
        ("0 0 L * *", "2027-01-31 2027-02-28"),
        ("0 0 LW * *", "2027-01-29 2027-02-26"),
        ("0 0 * * 5L", "2027-01-29 2027-02-26"),
        ("0 0 * * FRI#2", "2027-01-08 2027-02-12"),
    ],
)
def test_the_days_of_an_expression(cron, days):
    """These are the first ones after New Year's Day of 2027, a Friday."""
    found = following(cron, "2027-01-01T12:00Z", len(days.split()))
    assert [each[:10] for each in found] == days.split()


@pytest.mark.parametrize("seed", range(10))
def test_the_grammar_of_crontab_means_what_it_does_for_cron(seed):
    """Random expressions are due at the model's next minute."""
    rng = random.Random(seed)
    for _ in range(60):
        text = " ".join(random_field(rng, *field) for field in FIELDS)
        entry, begin = Entry(text), datetime.fromtimestamp(60 * rng.randrange(10**8), UTC)
        times = [
            (hour, minute) for hour in sorted(entry.sets[1]) for minute in sorted(entry.sets[0])
        ]
        days = (begin + timedelta(count) for count in range(41 * 366))
        days = (
            day for day in days if entry.matches(day.replace(hour=times[0][0], minute=times[0][1]))
        )
        dues = (day.replace(hour=hour, minute=minute) for day in days for hour, minute in times)
        if due := next((each for each in dues if each > begin), None):
            found_ms = schedule_of(None, text, "UTC").after(int(begin.timestamp()) * 1000)
            assert found_ms == due.timestamp() * 1000, text
        else:
            with pytest.raises(UsageError, match="no date matches"):
                schedule_of(None, text, "UTC")


@pytest.mark.parametrize(
    ("cron", "words"),
    [
        ("", "wrong number of fields"),
        ("* * * *", "wrong number of fields"),
        ("@reboot", "call the function when your program starts"),
        ("@every 5m", "@annually; for a period, give every_ms"),
        ("@daily backup", "write only '@daily'"),
        ("30 9 * * * backup", "command or comment; write only '30 9 * * *'"),
        ("30 9 1 * MON root /bin/backup -v", "write only '30 9 1 * MON'"),
        ("0 30 9 * * * # daily", "write only '0 30 9 * * *'"),
        ("30 24 * * * backup -v", "bad hour '24': write 0 to 23"),
        ("0 30 9 * * workdays", "bad day-of-week 'workdays'"),
        ("CRON_TZ=Asia/Tokyo 30 9 * * *", "give zone="),
        ("MAILTO = ops", "variables are no schedule"),
        ("-30 9 * * *", "leading dash"),
        ("0~30 9 * * *", "choose a number"),
        ("~ 9 * * *", "choose a number"),
        ("0 1,22-2 * * *", "bad hour '22-2': a range cannot run backwards; write 22-23,0-2"),
        ("0 0 * NOV-FEB *", "write NOV-12,1-FEB"),
        ("0 0 * * FRI-MON", "write FRI-6,0-MON"),
        ("0 22-4/2 * * *", "list its values"),
        ("*/0 * * * *", "a step is a whole number"),
        ("0, 30 * * * *", "empty item"),
        ("\N{ARABIC-INDIC DIGIT FIVE} * * * *", "only ASCII"),
        ("0 9 * * MON\N{EN DASH}FRI", "only ASCII"),
        ("0 0 * * Monday", "SUN to SAT"),
        ("0 0 0 * * 8", "bad day-of-week '8'"),
        ("0 0 0 * *", "bad day-of-month '0': write 1 to 31"),
        ("0 9 1 1 * 2030", "bad day-of-week '2030' (the first of six fields is the second)"),
        ("0 0 12 ? * 2", "write * in its place. Quartz counts"),
        ("0 0 12 * * ? 2030", "no field for the year"),
        ("0 0 15W * *", "nearest weekday"),
        ("0 0 30 2 *", "no date matches"),
        ("0 0 */31 * MON#2", "no date matches"),
        ("* 2 * 3 0L", "the clocks of Europe/Berlin skip every time"),
        ("\x1b[2J * * * *", r"'\x1b[2J'"),
    ],
)
def test_a_refusal_names_the_reason(cron, words):
    """It also says what to write, and stays printable."""
    with pytest.raises(UsageError, match=re.escape(words)) as caught:
        schedule_of(None, cron, "Europe/Berlin")
    assert str(caught.value).isprintable()


def test_summer_time_neither_skips_nor_repeats_a_daily_job():
    """That holds with a field for the second too; an hourly job follows the clock."""
    for cron, second in (("30 2 * * *", "00"), ("0 30 2 * * *", "00"), ("15 30 2 * * *", "15")):
        assert following(cron, "2026-03-28T12:00Z", 1) == [f"2026-03-29T03:00:{second}+02:00"]
        assert following(cron, "2026-10-24T12:00Z", 2) == [
            f"2026-10-25T02:30:{second}+02:00",
            f"2026-10-26T02:30:{second}+01:00",
        ]
    assert following("@hourly", "2026-10-25T01:30+02:00", 2) == [
        "2026-10-25T02:00:00+02:00",
        "2026-10-25T02:00:00+01:00",
    ]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("zone", "change"),
    [
        ("Australia/Lord_Howe", "2026-04-04T15:00Z"),  # by half an hour
        ("Australia/Lord_Howe", "2026-10-03T15:30Z"),
        ("Europe/Berlin", "2026-03-29T01:00Z"),
        ("Europe/Berlin", "2026-10-25T01:00Z"),
        ("America/Havana", "2026-03-08T05:00Z"),  # at midnight
        ("America/Havana", "2026-11-01T05:00Z"),
        ("America/Santiago", "2025-04-06T03:00Z"),  # back into the day before
        ("Pacific/Chatham", "2026-09-26T14:00Z"),  # at 02:45
        ("Antarctica/Troll", "2026-10-25T01:00Z"),  # by two hours
        ("Pacific/Apia", "2011-12-30T10:00Z"),  # skips a day
        ("Pacific/Kwajalein", "1969-09-30T13:00Z"),  # repeats 23 hours
    ],
)
def test_five_and_six_fields_follow_cron_when_the_clocks_change(zone, change):
    """Whenever one asks, the next date and the count are those of the model."""
    middle, reach = datetime.fromisoformat(change), timedelta(hours=26)
    offsets = {
        (middle - timedelta(seconds=s)).astimezone(ZoneInfo(zone)).utcoffset() for s in (0, 1)
    }
    assert len(offsets) == 2
    asked_ms = [
        ms(change) + 20 * MINUTE * step + by for step in range(-7, 7) for by in (-1, 20_000)
    ]
    for times in ("30 2", "0 0", "45 1,23", "0,30 0-3", "*/20 *", "15 */2", "* 2", "*/30 0,3"):
        five = f"{times} * * *"
        minutes_ms = Entry(five).starts_ms(ZoneInfo(zone), middle - reach, middle + 2 * reach)
        for field, seconds in (("", [0]), ("0", [0]), ("*/20,59", [0, 20, 40, 59])):
            schedule = schedule_of(None, f"{field} {five}", zone)
            dues_ms = [minute_ms + 1000 * each for minute_ms in minutes_ms for each in seconds]
            assert schedule.span(dues_ms[0], dues_ms[-1] + 999) == Span(len(dues_ms), dues_ms[-1])
            for date_ms in (*asked_ms, dues_ms[0]):
                wanted_ms = dues_ms[bisect_right(dues_ms, date_ms)]
                assert schedule.after(date_ms) == wanted_ms, (schedule.text, date_ms)


def test_years_of_occurrences_are_not_enumerated(monkeypatch):
    """The last one is exact, and the count an estimate."""
    asked, after = [], Cron.after
    monkeypatch.setattr(Cron, "after", lambda self, at: asked.append(at) or after(self, at))
    schedule = schedule_of(None, "* * * * * *", "UTC")
    assert schedule.span(0, 3_650 * DAY + 999) == (3_650 * 86_400 + 1, 3_650 * DAY, False)
    assert len(asked) < 50
    size = schedule_of(None, "* * 0 * * *", "UTC").span(0, 100 * DAY).size
    assert size == pytest.approx(100 * 3_600, rel=0.1)


def test_a_schedule_ends_with_the_calendar():
    """A record of the year 9999 raises nothing."""
    assert schedule_of(None, "@yearly", "Asia/Tokyo").after(DATE_MAX_MS) is None
