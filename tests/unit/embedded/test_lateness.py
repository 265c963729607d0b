"""When a member in a busy program transfers leadership."""

from itertools import pairwise

import pytest

from quorate.embedded.lateness import SAMPLE_MS, Lateness

ON_TIME, BUSY = (0.5, 1, 0), (5, 1, 100)


def transfers_ms(samples):
    lateness, found = Lateness(), []
    for number, sample in enumerate(samples, 1):
        lateness.observe(*sample)
        if lateness.is_transfer_due(number * SAMPLE_MS):
            lateness.transferred(number * SAMPLE_MS)
            found.append(number * SAMPLE_MS)
    return found


@pytest.mark.parametrize(
    "samples",
    [[(400, 1, 500), *[ON_TIME] * 5], [(20, 90, 30)], [(20, 0.2, 1)], [(0.5, 1, 100)]],
    ids=["single pauses", "the node's own load", "a busy machine", "threads without the GIL"],
)
def test_only_a_program_that_keeps_delaying_the_loop_causes_a_transfer(samples):
    """Another leader would not help in these cases."""
    assert transfers_ms(samples * 50) == []
    assert len(transfers_ms(samples * 50 + [BUSY] * 6)) == 1


def test_leadership_circles_ever_more_slowly_among_busy_members():
    """The pause doubles up to ten minutes, and a quiet time resets it."""
    times = transfers_ms([BUSY] * 20_000 + [ON_TIME] * 12_000 + [BUSY] * 200)
    pauses = [(later - earlier) // 1000 for earlier, later in pairwise(times)]
    assert pauses[:8] == [10, 20, 40, 80, 160, 320, 600, 600]
    assert pauses[-1] == 10
