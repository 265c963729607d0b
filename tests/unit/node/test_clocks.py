"""The clock that tests can set, and what the log says about clocks, the date and the level."""

import time
from pathlib import Path
from typing import Any

import pytest

from quorate.node.checks.clock_watch import CHECKS_MIN, ClockWatch, describe_span
from quorate.node.clock import CLOCK_VARIABLE, Clock, clock_of

DAY_MS = 86_400_000


def test_a_clock_is_as_far_ahead_as_its_file_says(tmp_path: Path) -> None:
    """Read again each time; without the variable there is no file."""
    path = tmp_path / "ahead"
    clock = clock_of({CLOCK_VARIABLE: str(path)})
    for text, ahead_ms in ((None, 0), ("", 0), ("86400000", DAY_MS), ("-5000", -5_000)):
        if text is not None:
            path.write_text(text)
        before_ms = time.time() * 1000 - 1  # the clock rounds to milliseconds
        assert before_ms <= clock.wall_ms() - ahead_ms <= time.time() * 1000 + 1
        assert Clock().now_ms() <= clock.now_ms() <= Clock().now_ms()
    assert type(clock_of({})) is Clock


def picture(leads: bool = True, offset_ms: int = 0, level: int = 1, **errors_ms: int) -> Any:
    return {
        "clock_errors_ms": {name.removeprefix("n"): error for name, error in errors_ms.items()},
        "behind_entries": 0,
        "date_offset_ms": offset_ms,
        "feature_level": level,
        "feature_level_since": "0.2",
        "failures_tolerated": 1 if leads else None,
    }


def told(watch: ClockWatch, page: dict[str, Any]) -> list[str]:
    return [event.message.format(**fields) for event, fields in watch.check(page)]


def told_in_time(watch: ClockWatch, page: dict[str, Any]) -> list[str]:
    for _ in range(CHECKS_MIN - 1):
        assert told(watch, page) == []
    return told(watch, page)


def test_a_date_that_awaits_its_correction_blames_no_clock() -> None:
    """After a restart of all nodes, or on a node that is catching up."""
    watch = ClockWatch()
    for _ in range(2 * CHECKS_MIN):
        assert told(watch, picture(n1=26_000)) == told(watch, picture(n1=0)) == []
    assert told_in_time(watch, picture(n1=26_000) | {"behind_entries": 700}) == []


def test_a_wrong_clock_is_named_once_and_once_more_when_it_is_right() -> None:
    """With two bounds, so that it does not flap; silence is no news."""
    watch = ClockWatch()
    assert told_in_time(watch, picture(n1=0, n2=900)) == []
    (message,) = told_in_time(watch, picture(n1=0, n2=400 * DAY_MS))
    assert message.startswith("the clock of node 2 is 400 d ahead of the cluster's date")
    assert told(watch, picture(n1=0, n2=-700)) == []
    assert told(watch, picture(n1=0)) == []
    (message,) = told(watch, picture(n1=0, n2=-400))
    assert message.startswith("the clock of node 2 agrees")
    (message,) = told_in_time(watch, picture(n2=-90_000))
    assert "1.5 min behind" in message


def test_a_corrected_date_and_a_raised_level_are_logged() -> None:
    """The date by the leader alone; what was so at the start is no news."""
    watch, follower = ClockWatch(), ClockWatch()
    for page in (picture(offset_ms=7, level=1), picture(offset_ms=7, level=1)):
        assert told(watch, page) == told(follower, page | {"failures_tolerated": None}) == []
    page = picture(offset_ms=7 - DAY_MS, level=2)
    date, level = told(watch, page)
    assert date.startswith("the cluster's date was set back by 1 d")
    assert level.startswith("the cluster feature level is 2 now, raised by release 0.2")
    assert told(follower, page | {"failures_tolerated": None}) == [level]


@pytest.mark.parametrize(
    ("span_ms", "message"),
    [(0, "0 s"), (-1_500, "1.5 s"), (60_000, "1 min"), (5_400_000, "1.5 h"), (DAY_MS, "1 d")],
)
def test_spans_are_readable(span_ms: int, message: str) -> None:
    """In the largest unit of which there is one."""
    assert describe_span(span_ms) == message
