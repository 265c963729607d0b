"""Which starts of ``quorate lock --once-per`` run the command."""

import random
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from quorate.cli.locking.periods import Start, claim, finish
from quorate.protocol import job_record

SECOND, MINUTE, HOUR, DAY = 1000, 60_000, 3_600_000, 86_400_000
BEGIN = 20_000 * DAY


def runs(starts, period_ms, zone=UTC):
    """The dates of those starts that run the command, and the last record."""

    def offset_ms(date_ms):
        return datetime.fromtimestamp(date_ms / 1000, zone).utcoffset() // timedelta(milliseconds=1)

    record, ran = None, []
    for date_ms in starts:
        shift_ms = offset_ms(date_ms) - offset_ms(record.last.started_ms) if record else 0
        if claimed := claim(record, period_ms, Start(date_ms, date_ms, shift_ms=shift_ms)):
            record = job_record.decode(job_record.encode(finish(claimed, 0, date_ms)))
            ran.append(date_ms)
    return ran, record


@pytest.mark.parametrize("minute", [0, 17, 30, 54, 59])
def test_an_hourly_line_runs_every_hour(minute):
    """On machines whose clocks are minutes apart, that start late, and of which some are down."""
    draw = random.Random(minute)
    starts = [
        BEGIN + hour * HOUR + minute * MINUTE + skew_ms + draw.randrange(90 * SECOND)
        for hour in range(500)
        for skew_ms in draw.sample([-2 * MINUTE, 0, 2 * MINUTE], draw.randint(1, 3))
    ]
    ran, record = runs(sorted(starts), HOUR)
    assert [round((each - BEGIN - minute * MINUTE) / HOUR) for each in ran] == list(range(500))
    assert record.missed == 0


@pytest.mark.parametrize("step_ms", [SECOND, MINUTE, 5 * MINUTE, 30 * MINUTE])
def test_frequent_starts_run_once_per_hour(step_ms):
    """Only the second run is early, by a tenth at most."""
    ran, _ = runs(range(BEGIN, BEGIN + 6 * HOUR, step_ms), HOUR)
    first, *others = [later - earlier for earlier, later in pairwise(ran)]
    assert 54 * MINUTE <= first <= HOUR
    assert set(others) == {HOUR}


@pytest.mark.parametrize("minute", range(0, 60, 3))
def test_a_first_run_by_hand_costs_at_most_one_hour(minute):
    """Also if it puts a boundary where the line fires."""
    draw = random.Random(minute)
    line = [BEGIN + hour * HOUR + draw.randint(-SECOND, SECOND) for hour in range(1, 100)]
    ran, _ = runs([BEGIN + minute * MINUTE, *line], HOUR)
    assert len(set(line) - set(ran)) <= 1


@pytest.mark.sampled
@pytest.mark.parametrize(("hours", "by_hand_ms"), [(24, 0), (24, 2 * HOUR), (6, 0), (2, 0)])
def test_daylight_saving_skips_no_run(hours, by_hand_ms):
    """A line in local time has one short and one long period in a year."""
    zone = ZoneInfo("Europe/Berlin")
    first = datetime(2026, 1, 1, 1, 30, tzinfo=zone)
    line = [int((first + timedelta(hours=n)).timestamp()) * 1000 for n in range(0, 8760, hours)]
    line[0] += by_hand_ms
    assert runs(line, hours * HOUR, zone)[0] == line


@pytest.mark.long
def test_an_hourly_line_ignores_daylight_saving():
    """Cron starts it in the repeated hour too."""
    line = list(range(BEGIN, BEGIN + 365 * DAY, HOUR))
    assert runs(line, HOUR, ZoneInfo("Europe/Berlin"))[0] == line


def test_after_an_outage():
    """Periods are counted and not made up for, and a late run is not followed by one at once."""
    ran, record = runs([BEGIN, *range(BEGIN + 230 * MINUTE, BEGIN + 280 * MINUTE, MINUTE)], HOUR)
    assert (ran, record.missed) == ([BEGIN, BEGIN + 230 * MINUTE], 2)
    starts = [BEGIN, BEGIN + 80 * MINUTE, BEGIN + 2 * HOUR]
    assert runs(starts, HOUR)[0] == starts


def test_a_date_far_ahead_blocks_nothing():
    """The next start runs, and is the only one in its period."""
    starts = [BEGIN, BEGIN + 900 * DAY, BEGIN + HOUR, BEGIN + HOUR + MINUTE, BEGIN + 2 * HOUR]
    assert runs(starts, HOUR)[0] == [*starts[:3], starts[4]]


def test_a_start_keeps_its_period_while_it_waits():
    """A later period's run neither lets it run, nor looks like a wrong date."""
    _, record = runs([BEGIN, BEGIN + 3 * HOUR], HOUR)
    assert claim(record, HOUR, Start(BEGIN, BEGIN + 5 * HOUR)) is None


@pytest.mark.parametrize(
    ("code", "outcome"), [(0, "ok"), (3, "failed"), (-9, "interrupted"), (None, "interrupted")]
)
def test_outcomes(code, outcome):
    """Each uses up the period, and an error outlasts the next run."""
    record = finish(claim(None, HOUR, Start(BEGIN, BEGIN)), code, BEGIN + 5)
    assert (record.last.outcome, record.last.ended_ms) == (outcome, BEGIN + 5)
    assert (record.schedule, record.next_due_ms) == ("every 1h", BEGIN + HOUR)
    assert claim(record, HOUR, Start(BEGIN + 9, BEGIN + 9)) is None
    assert (claim(record, HOUR, Start(BEGIN + HOUR, BEGIN + HOUR)).error is None) == (code == 0)


def test_a_period_that_had_opened_at_a_restore_is_not_run():
    """The record lacks the runs of the old cluster. Those periods are unknown, not missed."""
    hour_ms, first_ms = 3_600_000, 1_800_000_000_000
    record = claim(None, hour_ms, Start(first_ms, first_ms, fence=7))
    restored_ms = first_ms + 2 * hour_ms + 600_000

    def start(after_ms):
        return Start(restored_ms + after_ms, restored_ms + after_ms, fence=restored_ms * 1000 + 5)

    assert claim(record, hour_ms, start(120_000)) is None
    later = claim(record, hour_ms, start(2 * hour_ms - 600_000))
    assert (later.unknown, later.missed) == (2, 1)
    last = claim(later, hour_ms, start(3 * hour_ms - 600_000))
    assert (last.unknown, last.missed) == (2, 1)
    assert claim(None, hour_ms, start(hour_ms // 2)) is None  # its first run may be in the gap
    assert claim(None, hour_ms, start(hour_ms)) is not None
