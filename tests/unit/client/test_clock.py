"""The client's clock counts the time for which the machine sleeps."""

import time

import pytest

from quorate.client.clock import clock_of

HOUR_NS = 3_600 * 10**9


@pytest.mark.parametrize(
    ("platform", "name"), [("linux", "CLOCK_BOOTTIME"), ("darwin", "CLOCK_MONOTONIC")]
)
def test_a_system_with_such_a_clock_uses_it(monkeypatch, platform, name):
    """On both, ``time.monotonic`` reads another one."""
    monkeypatch.setattr(time, name, 77, raising=False)
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: clock)
    assert clock_of(platform)() == 77


def test_elsewhere_the_wall_clock_shows_a_suspend(monkeypatch):
    """Also after it was set back, which the client's clock does not follow."""
    clocks = {"time_ns": 50 * HOUR_NS, "monotonic_ns": 0}
    for name in ("time_ns", "monotonic_ns"):
        monkeypatch.setattr(time, name, lambda name=name: clocks[name])
    now_ns, hours = clock_of("freebsd14"), []
    for wall_hours, monotonic_hours in ((1, 1), (2, 0), (-9, 0), (3, 1)):
        clocks["time_ns"] += wall_hours * HOUR_NS
        clocks["monotonic_ns"] += monotonic_hours * HOUR_NS
        hours.append(now_ns() / HOUR_NS)
    assert hours == [1, 3, 3, 6]
