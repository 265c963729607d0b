"""When a link to a silent peer is reset."""

import pytest

from quorate.replication.backlog import BACKLOG_BYTES_MAX, RESETS_MAX, WINDOW_MS, Backlog, Silence
from quorate.replication.origins import AppliedBatches

MUCH = BACKLOG_BYTES_MAX + 1
UNDER_WAY = [(1, 1, 5), (2, 1, 7)]


def batches(rows):
    table = AppliedBatches()
    for row in rows:
        table.advance(*row)
    return table


def silence(held_index=10, applied_index=10, applied=(), linked=((2, 1),), under_way=UNDER_WAY):
    tables = batches(applied), batches([*under_way, *applied])
    return Silence(2, held_index, applied_index, *tables, dict(linked))


def test_a_short_queue_is_kept():
    """It does not count as a reset either."""
    backlog = Backlog()
    assert not backlog.discard(BACKLOG_BYTES_MAX, 0, silence())
    assert backlog.discard(MUCH, 0, silence())


@pytest.mark.parametrize(
    ("after_ms", "later", "is_reset"),
    [
        (1, silence(10, 11, UNDER_WAY), True),
        (1, silence(10, 11, [(1, 1, 5), (2, 2, 1)], {2: 2}), True),  # node 2 has restarted
        (1, silence(10, 11, [(1, 1, 5)], {2: 2}, []), True),  # and has written nothing since
        (1, silence(10, 11, [(1, 1, 5)], {}, []), True),  # it is down
        (1, silence(10, 11, [(1, 1, 5)], {}), False),  # but its batch is under way again
        (1, silence(9, 11, UNDER_WAY), False),
        (1, silence(10, 10, UNDER_WAY), False),
        (1, silence(99, 99, [(1, 1, 5), (2, 1, 6), (3, 1, 80)]), False),
        (WINDOW_MS - 1, silence(), False),
        (WINDOW_MS, silence(), True),
    ],
)
def test_a_second_reset_needs_progress_or_time(after_ms, later, is_reset):
    """The writes of other nodes are no sign that the discarded ones got through."""
    backlog = Backlog()
    assert backlog.discard(MUCH, 500, silence())
    assert backlog.discard(MUCH, 500 + after_ms, later) == is_reset
    assert not backlog.discard(MUCH, 500 + after_ms, later)


def test_resets_are_bounded_whatever_the_progress():
    """So the rest of each window is free of them."""
    backlog, times = Backlog(), range(0, 2 * WINDOW_MS, 1_000)
    resets = [ms for ms in times if backlog.discard(MUCH, ms, silence(ms, ms, UNDER_WAY))]
    assert resets == [ms for ms in times if ms % WINDOW_MS < 1_000 * RESETS_MAX]
