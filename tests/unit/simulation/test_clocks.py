"""Clocks that drift and jump, and disks that slow down and stall."""

import itertools

import pytest

from quorate.lab.simulation.model.clocks import (
    DRIFT_PPM_MAX,
    WALL_ORIGIN_MS,
    DiskTiming,
    VirtualClock,
)
from quorate.lab.simulation.world import World

SECOND_US = 1_000_000


@pytest.mark.parametrize("ppm", [-DRIFT_PPM_MAX, -50, 0, 200, DRIFT_PPM_MAX])
def test_a_clock_runs_at_its_own_pace(ppm):
    """Ten seconds of the world are ten seconds and the drift; the wall clock drifts along."""
    world = World(1)
    clock = VirtualClock(world)
    clock.drift(ppm)
    world.run(10 * SECOND_US)
    assert clock.now_us() == 10 * SECOND_US + 10 * ppm
    assert clock.now_ms() == clock.now_us() // 1000
    assert clock.wall_ms() == WALL_ORIGIN_MS + clock.now_ms()


def test_a_change_of_drift_never_makes_the_clock_jump_or_go_back():
    """Only its pace changes."""
    world = World(1)
    clock = VirtualClock(world)
    seen = []
    for ppm in (DRIFT_PPM_MAX, -DRIFT_PPM_MAX, 0, 17, -DRIFT_PPM_MAX):
        for _ in range(50):
            world.run(333)
            seen.append(clock.now_us())
        clock.drift(ppm)
        assert clock.drift_ppm == ppm
    steps = [b - a for a, b in itertools.pairwise(seen)]
    assert min(steps) >= 299
    assert max(steps) <= 367


def test_only_the_wall_clock_jumps():
    """Forward and back; what decides elections does not notice."""
    world = World(1)
    clock = VirtualClock(world)
    clock.jump(500)
    world.run(SECOND_US)
    clock.jump(3_600_000)
    assert clock.now_ms() == 1_000
    assert clock.wall_ms() == WALL_ORIGIN_MS + 1_500 + 3_600_000
    clock.jump(-7_200_000)
    assert clock.now_ms() == 1_000
    assert clock.wall_ms() == WALL_ORIGIN_MS + 1_500 - 3_600_000


def test_a_wall_clock_is_wrong_for_as_long_as_stated():
    """Errors with a duration add up and pass; one without stays until the clock is corrected."""
    world = World(1)
    clock = VirtualClock(world)
    clock.jump(3_600_000, 5 * SECOND_US)
    clock.jump(-1_000, 2 * SECOND_US)
    clock.jump(7)
    seen = []
    for _ in range(7):
        seen.append(clock.error_ms)
        world.run(SECOND_US)
    assert seen == [3_599_007, 3_599_007, 3_600_007, 3_600_007, 3_600_007, 7, 7]
    clock.jump(-400 * 86_400_000, 5 * SECOND_US)
    clock.correct()
    assert clock.error_ms == 0


def test_a_corrected_clock_shows_the_true_time_whatever_it_missed():
    """Also what drift has added up."""
    world = World(1)
    clock = VirtualClock(world)
    clock.drift(DRIFT_PPM_MAX)
    clock.jump(-30)
    world.run(10 * SECOND_US)
    assert clock.error_ms == 970
    clock.drift(0)
    clock.correct()
    world.run(SECOND_US)
    assert clock.wall_ms() == WALL_ORIGIN_MS + 11_000


def test_a_disk_takes_its_time_more_when_slow_and_for_ever_when_stalled():
    """Healthy, slow, stalled, healthy again."""
    world = World(1)
    timing = DiskTiming(world, (100, 103))
    assert {timing.next_us() for _ in range(100)} == {100, 101, 102, 103}
    timing.slow(1_000)
    assert {timing.next_us() for _ in range(100)} == {100_000, 101_000, 102_000, 103_000}
    timing.slow(1)
    timing.stall(SECOND_US)
    assert all(SECOND_US + 100 <= timing.next_us() <= SECOND_US + 103 for _ in range(10))
    world.run(SECOND_US - 10)
    assert timing.next_us() >= 110
    timing.calm()
    assert timing.next_us() <= 103
