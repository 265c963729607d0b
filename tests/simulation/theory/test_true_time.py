"""The model of TrueTime and commit wait behind ``quorate learn true-time``."""

import pytest

from quorate.errors import InvariantBroken
from quorate.lab.lessons.experiments.true_time import (
    EPSILON_MS,
    TRUE_TIME,
    TrueTime,
    write,
    wrong_by_timestamps,
)


def test_sp_1_the_interval_contains_the_true_time_exactly_if_the_bound_holds():
    """For any bound, error and time."""
    for epsilon_ms in range(8):
        for error_ms in range(-10, 11):
            for true_ms in (0, 17, 10**12):
                earliest, latest = TrueTime(epsilon_ms, error_ms).now(true_ms)
                assert (earliest <= true_ms <= latest) == (abs(error_ms) <= epsilon_ms)


def test_sp_1_a_clock_outside_its_bound_reverses_writes_despite_the_wait():
    """One millisecond beyond the bound is enough."""
    assert not any(wrong_by_timestamps(EPSILON_MS, waits=True))
    assert any(wrong_by_timestamps(EPSILON_MS + 1, waits=True))


@pytest.mark.parametrize("replication_ms", [0, 1, 9, 30])
def test_sp_5_commit_wait_takes_twice_the_bound_and_overlaps_replication(replication_ms):
    """A write takes the longer of the two, and its timestamp is truly past at the answer."""
    for epsilon_ms in range(8):
        for error_ms in range(-epsilon_ms, epsilon_ms + 1):
            done = write(
                TrueTime(epsilon_ms, error_ms), 50, waits=True, replication_ms=replication_ms
            )
            assert done.answered_ms - 50 == max(2 * epsilon_ms + 1, replication_ms)
            assert 50 <= done.stamp < done.answered_ms


def test_sp_5_without_the_wait_clocks_within_the_bound_reverse_writes(monkeypatch):
    """And the lesson fails if a write does not wait long enough."""
    assert any(wrong_by_timestamps(EPSILON_MS, waits=False))
    TRUE_TIME.run(print)
    monkeypatch.setattr(TrueTime, "after", lambda clock, stamp, t: t + clock.error_ms > stamp)
    with pytest.raises(InvariantBroken, match="contradicts its conclusion"):
        TRUE_TIME.run(print)
