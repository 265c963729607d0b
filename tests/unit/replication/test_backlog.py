"""When a node discards what it has queued for a silent peer."""

import pytest

from quorate.replication.backlog import REPEATED_MS_MAX, Backlog
from quorate.replication.origins import AppliedBatches


def batches(*rows):
    table = AppliedBatches()
    for row in rows:
        table.advance(*row)
    return table


@pytest.mark.parametrize(
    ("after_ms", "index", "applied", "is_discarded"),
    [
        (1, 11, [(1, 1, 5), (2, 1, 7)], True),
        (1, 11, [(1, 1, 5), (2, 2, 1)], True),  # node 2 has restarted, and forgotten its batches
        (1, 10, [(1, 1, 5), (2, 1, 7)], False),
        (1, 99, [(1, 1, 5), (2, 1, 6), (3, 1, 80)], False),
        (REPEATED_MS_MAX - 1, 10, [], False),
        (REPEATED_MS_MAX, 10, [], True),
    ],
)
def test_a_second_discard_needs_progress_or_time(after_ms, index, applied, is_discarded):
    """The writes of other nodes are no sign that the discarded ones got through."""
    backlog, under_way = Backlog(), batches((1, 1, 5), (2, 1, 7))
    assert backlog.discard(500, 10, batches(), under_way)
    assert backlog.discard(500 + after_ms, index, batches(*applied), under_way) == is_discarded
    assert not backlog.discard(500 + after_ms, index, batches(*applied), under_way)
