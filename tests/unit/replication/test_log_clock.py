"""The log's stopwatch, what clocks agree on, and when a date is corrected."""

import itertools

import pytest

from quorate.replication.batch import decode_entry
from quorate.replication.log_clock import (
    HOLD_MS,
    TOLERANCE_MS,
    Correction,
    LogClock,
    agreed_clock,
)
from quorate.replication.log_state import date_note
from quorate.replication.origins import AppliedBatches
from quorate.replication.proposer import Proposer
from support.mutants import catches

DAY_MS = 86_400_000


def test_the_stopwatch_counts_what_the_monotonic_clock_does():
    """Whatever the wall clock shows; and it starts with what the log says, not with an uptime."""
    clock = LogClock()
    clock.tick(5_000_000, 1_000, applied_ms=700)
    assert clock.time_ms == 700
    clock.tick(5_000_250, 400 * DAY_MS, applied_ms=700)
    assert clock.time_ms == 950
    clock.tick(5_000_260, 0, applied_ms=700)
    assert clock.time_ms == 960


def test_the_stopwatch_never_falls_below_what_was_applied():
    """Neither by itself nor when somebody says so."""
    clock = LogClock()
    clock.tick(10, 0, applied_ms=5_000)
    clock.tick(20, 0, applied_ms=9_000)
    assert clock.time_ms == 9_000
    clock.set(3_000, 9_000)
    assert clock.time_ms == 9_000


@pytest.mark.parametrize(
    ("clocks", "voters", "agreed"),
    [
        ([], 3, None),
        ([7], 1, 7),
        ([7], 3, None),
        ([0, 400], 2, 0),
        ([0, 600], 2, None),
        ([0, 400], 3, 0),
        ([0, 400 * DAY_MS], 3, None),
        ([0, 100, 400 * DAY_MS], 3, 100),
        ([-DAY_MS, 0, DAY_MS], 3, None),
        ([0, 10, 20, 5_000, 9_000], 5, 20),
    ],
)
def test_a_majority_of_all_voters_must_agree(clocks, voters, agreed):
    """Silent voters count as ones that disagree."""
    assert agreed_clock(clocks, voters) == agreed


@pytest.mark.parametrize("voters", [3, 4, 5])
def test_no_minority_has_a_say(voters):
    """Right clocks are a majority: whoever answers, nothing is agreed on or something right."""
    right = [-200, 0, 250][: voters // 2 + 1]
    wrong = (-DAY_MS, -501, 900, DAY_MS)
    for lies in itertools.product(wrong, repeat=voters - len(right)):
        shown = [*right, *lies]
        everybody = agreed_clock(shown, voters)
        assert everybody is not None
        for count in range(1, voters + 1):
            for some in itertools.combinations(shown, count):
                agreed = agreed_clock(some, voters)
                assert agreed is None or any(abs(agreed - one) <= TOLERANCE_MS for one in right)


def due(correction, errors, *, begin_ms=0, step_ms=1_000):
    """At which moments a correction is due, asked once a second."""
    moments = enumerate(errors)
    return [
        begin_ms + number * step_ms
        for number, error in moments
        if correction.is_due(error, begin_ms + number * step_ms)
    ]


def test_a_new_leader_corrects_as_soon_as_the_clocks_agree():
    """And from then on only what lasts."""
    correction = Correction()
    correction.begin(50_000)
    assert due(correction, [None, None, 7_000, 0], begin_ms=50_000) == [52_000]
    assert due(correction, [9_000] * 10, begin_ms=54_000) == []
    assert due(correction, [9_000], begin_ms=64_000) == [64_000]


def test_a_moment_of_a_wrong_clock_corrects_nothing():
    """Nor several, each shorter than the patience."""
    correction = Correction()
    errors = [0, *([DAY_MS] * 9), 0, *([DAY_MS] * 9), None, *([DAY_MS] * 9), 0]
    assert due(correction, errors) == []


def test_the_first_chance_passes():
    """Clocks that come to agree long after the election are new ones, and are waited for."""
    correction = Correction()
    correction.begin(0)
    late_ms = HOLD_MS + 1
    assert due(correction, [5_000] * 11, begin_ms=late_ms) == [late_ms + HOLD_MS]


def test_small_errors_stay():
    """Within the tolerance there is nothing to correct, ever."""
    correction = Correction()
    assert due(correction, [TOLERANCE_MS, -TOLERANCE_MS] * 20) == []


@catches("keeps-the-time-of-a-lost-entry")
def test_a_leader_does_not_continue_from_an_entry_that_was_lost():
    """Another leader has replaced it, with an earlier time; the next entry must not jump ahead."""
    proposer = Proposer(1 << 20, 1 << 20)
    for time_ms in (23_000, 18_000):
        proposer.open(AppliedBatches())
        assert decode_entry(proposer.note(time_ms, date_note(0)))[0] == time_ms
        proposer.close()
