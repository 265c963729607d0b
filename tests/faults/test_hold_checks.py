"""Each check of lock_faults.py accepts a correct history and finds a violation."""

import pytest

from faults.workloads.hold_checks import Event, check, vacancies


def held(pid, fence, begin, sure_until):
    values = {"sure": sure_until, "accepted": 0, "stored": begin}
    return [Event(begin, kind, pid, "/lock", fence, value) for kind, value in values.items()]


def of_first(time, kind, value=0):
    return [Event(time, kind, 1, "/lock", 10, value)]


FIRST, SECOND = held(1, 10, 1, 1.9), held(2, 20, 2, 6)


@pytest.mark.parametrize(
    "events",
    [
        FIRST + SECOND + of_first(3, "end") + of_first(3, "refused"),
        held(1, 10, 1, 5) + of_first(1.5, "end") + SECOND,
        [*held(1, 10, 1, 5), Event(1.5, "killed", 1), *SECOND],
        FIRST + SECOND + of_first(3, "stored", 1.5),  # only the reply was late
    ],
)
def test_correct_histories_pass(events):
    """A hold may end by its deadline, by a release or with its process."""
    assert check(events, (0, 4), []) == []


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (held(1, 10, 1, 2.1) + SECOND, "two sure holders"),
        (FIRST + SECOND + of_first(3, "sure", 4), "two sure holders"),
        ([*held(1, 10, 1, 5), *SECOND, Event(2.5, "killed", 1)], "two sure holders"),
        (FIRST + held(2, 10, 2, 6), "did not rise"),
        (FIRST + held(2, 9, 2, 6), "did not rise"),
        (FIRST + SECOND + of_first(3, "accepted"), "fenced store accepted a late write"),
        (FIRST + SECOND + of_first(3, "stored", 3), "transaction accepted a late write"),
        (held(1, 10, 0.5, 9), "no holder"),
        (held(1, 10, 3.5, 9), "no holder"),
        (SECOND[:2], "nothing was tested"),
    ],
)
def test_violations_are_found(events, expected):
    """Each history breaks exactly one rule."""
    (problem,) = check(events, (0, 4), [])
    assert expected in problem


def test_stated_times_count_once():
    """Overlapping faults do not add up, and a fault at another time excuses nothing."""
    assert vacancies([], (10, 20), [(0, 5), (9, 13), (11, 12), (12, 14), (19, 30)]) == [(5, 10)]
