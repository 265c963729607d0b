"""The benchmarks of Python programs refuse wrong answers."""

import pytest
from caller import check_counted
from feeds_reader import Tally
from keys import VALUE_BYTES
from libraries import replicated
from programs import check_exclusive


def test_two_holders_of_a_lock_end_the_run() -> None:
    """Holds may touch, in any order of reporting, but not overlap."""
    check_exclusive([[3.0, 4.0], [1.0, 2.0], [2.0, 3.0]])
    with pytest.raises(SystemExit, match="at the same time"):
        check_exclusive([[3.0, 4.0], [1.0, 2.0], [1.9, 2.5]])


@pytest.mark.parametrize("answers", [[5, 6, 6], [5, 7]], ids=["lost", "doubled"])
def test_a_command_that_does_not_count_once_ends_the_run(answers: list[int]) -> None:
    """The answers of a counter are consecutive, in any order."""
    check_counted([6, 5, 7])
    with pytest.raises(AssertionError, match="counter"):
        check_counted(answers)


@pytest.mark.parametrize("version", [8, 10], ids=["doubled", "lost"])
def test_a_reader_needs_each_change_once_and_a_reset_delivers_none(version: int) -> None:
    """After a reset, versions go on from those that it brought."""
    tally, value = Tally({"/a": 2}, is_timed=False), bytes(VALUE_BYTES)
    tally.reset({"/a": 7})
    tally.change("/a", value, 8)
    assert (tally.delivered, tally.skipped, tally.resets) == (1, 5, 1)
    with pytest.raises(AssertionError, match="missing or repeated"):
        tally.change("/a", value, version)


def test_a_write_to_redis_counts_only_with_a_replica() -> None:
    """A WAIT that times out returns 0, not an error."""
    assert replicated([b"OK", 1]) == b"OK"
    with pytest.raises(AssertionError, match="no replica"):
        replicated([b"OK", 0])
