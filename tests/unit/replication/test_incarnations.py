"""Numbers of starts: which comes after which, and what people see of them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.errors import UsageError
from quorate.replication.incarnations import (
    ERA_MAX,
    INCARNATION_MAX,
    are_of_one_directory,
    before_era_after,
    closing_incarnation,
    era_of,
    first_incarnation,
    is_closing,
    start_of,
)

eras = st.integers(0, ERA_MAX)
directories = st.binary(min_size=16, max_size=16)
starts = st.integers(0, (1 << 24) - 2)


@given(eras, directories, starts)
def test_a_directory_counts_its_starts_within_its_era(
    era: int, directory: bytes, restarts: int
) -> None:
    """However often it is started: below what closes the id, exact in JSON, small for people."""
    incarnation = first_incarnation(era, directory) + restarts
    assert era_of(incarnation) == era
    assert start_of(incarnation) == 1 + restarts
    assert are_of_one_directory(first_incarnation(era, directory), incarnation)
    assert incarnation < closing_incarnation(era) <= INCARNATION_MAX < 1 << 53
    assert not is_closing(incarnation)
    assert is_closing(closing_incarnation(era))


@given(st.integers(1, INCARNATION_MAX >> 1), directories)
def test_the_next_era_is_above_everything_before(used: int, directory: bytes) -> None:
    """Members that are made from one source begin alike, and later ones in the same era."""
    before = before_era_after(used)
    assert before > used
    assert era_of(before) == era_of(used) + 1
    assert start_of(before + 1) == 1
    assert first_incarnation(era_of(before), directory) > before + 1


def test_numbers_of_earlier_releases_are_of_the_first_era() -> None:
    """They counted from 1, or from the time of day at a recovery."""
    assert era_of(1) == era_of(1_800_000_000) == 0
    assert not are_of_one_directory(1, first_incarnation(0, bytes(16)))


def test_eras_come_to_an_end_with_a_reason() -> None:
    """Nothing is given that would not fit."""
    assert era_of(before_era_after(closing_incarnation(ERA_MAX - 1))) == ERA_MAX
    with pytest.raises(UsageError, match="quorate import"):
        before_era_after(INCARNATION_MAX)
