"""When a link to a silent peer is reset."""

from types import SimpleNamespace

import pytest

from quorate.cluster.backlog import BACKLOG_BYTES_MAX, REPEATED_MS_MAX, Backlog

MEGABYTE = 1_000_000


def progress(applied_bytes=7 * MEGABYTE, snapshots=3):
    return SimpleNamespace(bytes_applied=applied_bytes, snapshots_installed=snapshots)


def test_a_short_queue_is_kept():
    """It does not count as a reset either."""
    backlog = Backlog()
    assert not backlog.discard(BACKLOG_BYTES_MAX, 0, progress())
    assert backlog.discard(BACKLOG_BYTES_MAX + 1, 0, progress())


@pytest.mark.parametrize(
    ("after_ms", "later", "is_reset"),
    [
        (REPEATED_MS_MAX - 1, progress(), False),
        (REPEATED_MS_MAX, progress(), True),
        (1, progress(8 * MEGABYTE - 1), False),
        (1, progress(8 * MEGABYTE), True),
        (1, progress(snapshots=4), True),
    ],
)
def test_a_second_reset_needs_progress_or_time(after_ms, later, is_reset):
    """A few small writes between two elections are no sign that the large one got through."""
    backlog = Backlog()
    assert backlog.discard(2 * MEGABYTE, 500, progress())
    assert backlog.discard(2 * MEGABYTE, 500 + after_ms, later) == is_reset
    assert not backlog.discard(2 * MEGABYTE, 500 + after_ms, later)
