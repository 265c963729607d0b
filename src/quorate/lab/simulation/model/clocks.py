"""Virtual clocks and disk latency of one node.

All values are computed from the world's time; nothing is scheduled here. ``Host`` does the pausing.

Invariants:
    * a monotonic clock never goes back while its node is up, whatever its drift does
    * only the wall clock jumps; it can also be set wrong for a stated time
"""

from quorate.lab.simulation.world import World

WALL_ORIGIN_MS = 1_700_000_000_000
"""Where the wall clocks of a simulated world begin (November 2023)."""

DRIFT_PPM_MAX = 100_000
"""10 %: far worse than any quartz, as a virtual machine's clock may be."""

_MILLION = 1_000_000


class VirtualClock:
    """The two clocks of one node; ``drift_ppm`` is how much faster they run, in millionths."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.drift_ppm = 0
        self._since_us = world.now_us  # when the drift last changed
        self._local_us = world.now_us  # what the monotonic clock showed then
        self._wall_offset_ms = WALL_ORIGIN_MS
        self._passing: list[tuple[int, int]] = []  # (until when in true time, by how many ms)

    def now_us(self) -> int:
        """Monotonic time in microseconds."""
        elapsed_us = self._world.now_us - self._since_us
        return self._local_us + elapsed_us * (_MILLION + self.drift_ppm) // _MILLION

    def now_ms(self) -> int:
        """Monotonic time in milliseconds."""
        return self.now_us() // 1000

    def true_us(self, duration_us: int) -> int:
        """How long it takes until this clock has advanced by a duration."""
        return -(-duration_us * _MILLION // (_MILLION + self.drift_ppm))

    def wall_ms(self) -> int:
        """The wall clock: milliseconds since 1970. It drifts as the monotonic one, and may jump."""
        wall_ms = self._wall_offset_ms + self.now_ms()
        if self._passing:
            now_us = self._world.now_us
            self._passing = [each for each in self._passing if each[0] > now_us]
            wall_ms += sum(ms for _, ms in self._passing)
        return wall_ms

    @property
    def error_ms(self) -> int:
        """How far the wall clock is ahead of the true time."""
        return self.wall_ms() - WALL_ORIGIN_MS - self._world.now_ms

    def drift(self, ppm: int) -> None:
        """Run faster or slower from now on; what the clock shows does not jump."""
        assert -DRIFT_PPM_MAX <= ppm <= DRIFT_PPM_MAX
        self._local_us, self._since_us = self.now_us(), self._world.now_us
        self.drift_ppm = ppm
        self._world.drift_ppm = max(self._world.drift_ppm, abs(ppm))

    def jump(self, ms: int, duration_us: int = 0) -> None:
        """Step the wall clock, back if negative; a duration makes the step temporary."""
        if duration_us:
            self._passing.append((self._world.now_us + duration_us, ms))
        else:
            self._wall_offset_ms += ms

    def correct(self) -> None:
        """Set the wall clock to the true time."""
        self._passing.clear()
        self._wall_offset_ms -= self.error_ms


class DiskTiming:
    """Latency model of one disk.

    Args:
        range_us: shortest and longest sync of the healthy disk.

    Attributes:
        busy_until_us: when the stalled operations that have started will end, even after ``calm``.
    """

    def __init__(self, world: World, range_us: tuple[int, int] = (100, 1_000)) -> None:
        assert 0 <= range_us[0] <= range_us[1]
        self._world = world
        self._range_us = range_us
        self._factor = 1
        self._stalled_until_us = self.busy_until_us = 0

    def slow(self, factor: int) -> None:
        """Take this many times as long from now on; 1: healthy."""
        assert factor >= 1
        self._factor = factor

    def stall(self, until_us: int) -> None:
        """Delay all new operations until this virtual time."""
        self._stalled_until_us = until_us

    def calm(self) -> None:
        """Restore normal latency."""
        self._factor, self._stalled_until_us = 1, 0

    def next_us(self) -> int:
        """Draw the duration of the next operation."""
        low_us, high_us = self._range_us
        duration_us = (low_us + self._world.draw(high_us - low_us + 1)) * self._factor
        self.busy_until_us = max(self.busy_until_us, self._stalled_until_us)
        return max(0, self._stalled_until_us - self._world.now_us) + duration_us
