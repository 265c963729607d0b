"""The date that jobs and workers go by: their machine's, unless it is far from the cluster's."""

from typing import Final

_TRUSTED_MS: Final = 100


class ClusterDate:
    """Carries a reading of the cluster's date forward on the monotonic clock ``now_ms``.

    Attributes:
        read_ms: when the latest reading has arrived; None before the first.
        is_skewed: the wall clock was wrong at the latest ``judge``.
        trusted: readings of the wall clock so close to a right one that they need no ``date_ms``.
    """

    def __init__(self, skew_max_ms: int) -> None:
        self.read_ms: int | None = None
        self.is_skewed, self.trusted = False, range(0)
        self._skew_max_ms, self._offset_ms, self._delay_ms = skew_max_ms, 0, 0

    def note(self, cluster_ms: int, asked_ms: int, read_ms: int) -> None:
        """Take the date of a write that happened between two times, unless a later one is known."""
        if self.read_ms is None or read_ms >= self.read_ms:
            self.read_ms, self._delay_ms = read_ms, read_ms - asked_ms
            self._offset_ms, self.trusted = cluster_ms - read_ms, range(0)

    def date_ms(self, wall_ms: int, now_ms: int) -> int:
        """The date to go by. A jump of the wall clock shows at once, without a new reading."""
        ahead_ms, limit_ms = wall_ms - now_ms - self._offset_ms, self._skew_max_ms
        is_right = self.read_ms is None or -limit_ms <= ahead_ms <= limit_ms + self._delay_ms
        self.trusted = range(wall_ms, wall_ms + _TRUSTED_MS * is_right)
        return wall_ms if is_right else wall_ms - ahead_ms

    def judge(self, wall_ms: int, now_ms: int) -> str:
        """A warning if the wall clock has become wrong; else ""."""
        ahead_ms = wall_ms - self.date_ms(wall_ms, now_ms)
        was_skewed, self.is_skewed = self.is_skewed, bool(ahead_ms)
        if was_skewed or not ahead_ms:
            return ""
        return (
            f"this machine's clock differs from the cluster's by {ahead_ms // 1000:+} s; "
            "going by the cluster's"
        )
