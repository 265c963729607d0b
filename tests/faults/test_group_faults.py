"""A short run of group_faults.py, and its check."""

from collections import Counter, defaultdict

import pytest

from faults.group_faults import TOTAL, check, running


@pytest.mark.process
def test_transfers_keep_their_sum_while_nodes_and_programs_fail(tmp_path):
    """No transfer is lost, repeated or halved, and kazoo in a healthy group sees no error."""
    pytest.importorskip("kazoo")
    with running(tmp_path, 2) as run:
        for _ in range(4):
            run.inject()
        assert run.finish() == []


@pytest.mark.parametrize(
    ("caller", "told", "count", "expected"),
    [
        ("asyncio-7-0", "done done", 2, ""),
        ("asyncio-7-0", "done unknown failed", 2, ""),
        ("asyncio-8-0", "done", 2, ""),
        ("asyncio-7-0", "done failed", 2, "more were applied"),
        ("asyncio-8-0", "done", 3, "more were applied"),
        ("asyncio-7-0", "done done", 1, "are lost"),
        ("audit", str(TOTAL), 0, ""),
        ("audit", str(TOTAL - 1), 0, "an audit saw"),
        ("snapshot", str(TOTAL - 1), 0, "an audit saw"),
        ("kazoo-1", "error-SUSPENDED", 0, ""),
        ("kazoo-1", "error-NoNodeError", 0, "NoNodeError"),
        ("kazoo-2", "error-SUSPENDED", 0, "SUSPENDED"),
    ],
)
def test_the_check_allows_only_unknown_transfers_and_lost_connections(
    caller, told, count, expected
):
    """Only a killed caller may have one more transfer; the spared kazoo may see nothing at all."""
    outcomes = defaultdict(Counter, {caller: Counter(told.split())})
    problems = check(outcomes, {caller: count} if count else {}, "kazoo-2", {"7"})
    assert [expected in problem for problem in problems] == ([True] if expected else [])
