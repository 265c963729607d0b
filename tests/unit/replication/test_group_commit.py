"""When the next entry waits for clients that are about to come back."""

import pytest

from quorate.replication.group_commit import (
    ROUND_BYTES_MAX,
    ROUNDS_MAX,
    ROUNDS_MIN,
    GroupCommitDelay,
)


def play_round(gathering: GroupCommitDelay, arrivals: list[int]) -> list[int]:
    """One round of clients that ask again after each answer, in groups that arrive one by one.

    Returns the sizes of the entries that were proposed; the moment passes when nobody comes.
    """
    entries: list[int] = []
    gathered = 0
    for size in arrivals:
        gathered += size
        if gathering.is_enough(gathered, is_round_over=not entries):
            gathering.proposed(gathered)
            entries.append(gathered)
            gathered = 0
        elif not entries and not gathering.waiting:
            gathering.wait()
    if gathered and not entries:
        gathering.give_up(gathering.waiting)
        assert gathering.is_enough(gathered, is_round_over=True)
        gathering.proposed(gathered)
        entries.append(gathered)
        gathered = 0
    gathering.committed(sum(entries), gathered)
    gathering.round_over()
    if gathered:  # came while an entry was on its way: the next round begins with it
        entries += play_round(gathering, [gathered])
    return entries


def test_clients_that_come_back_together_share_an_entry() -> None:
    """After a trial everybody who takes turns is in one entry, and stays there."""
    gathering = GroupCommitDelay()
    crowd = [5 * 160, 5 * 160, 6 * 160]
    for _ in range(2 * ROUNDS_MIN):
        before = play_round(gathering, crowd)
    assert before == [sum(crowd)]
    assert all(play_round(gathering, crowd) == [sum(crowd)] for _ in range(100))


def test_a_lone_client_never_waits() -> None:
    """What one client asks is all there is to wait for."""
    gathering = GroupCommitDelay()
    for _ in range(10 * ROUNDS_MIN):
        assert gathering.is_enough(160, is_round_over=True)
        assert not gathering.waiting
        gathering.proposed(160)
        gathering.committed(160, 0)
        gathering.round_over()


def test_who_comes_back_within_a_round_is_counted_once() -> None:
    """Two halves of a crowd take turns; one is back before the other's entry is committed."""
    gathering = GroupCommitDelay()
    half = 8 * 160
    gathering.proposed(half)
    for _ in range(ROUNDS_MIN):
        gathering.proposed(half)
        gathering.committed(half, 0)
    gathering.committed(half, half)
    gathering.round_over()
    assert not gathering.is_enough(half, is_round_over=True)
    assert gathering.is_enough(2 * half, is_round_over=True)


def test_writes_without_a_rhythm_hardly_ever_wait() -> None:
    """Waits in vain get rare: of hundreds of writes one waits."""
    gathering = GroupCommitDelay()
    waits = 0
    for number in range(20_000):
        size = 160 if number % 2 else 320  # never as much as the round before and what came then
        if not gathering.is_enough(size, is_round_over=True):
            gathering.give_up(gathering.wait())
            waits += 1
            assert gathering.is_enough(size, is_round_over=True)
        gathering.proposed(size)
        gathering.committed(size, 160)
        gathering.round_over()
    assert 1 <= waits <= 20_000 // ROUNDS_MAX + 5
    assert gathering._rounds == ROUNDS_MAX


def test_large_rounds_never_wait() -> None:
    """Where entries are large anyway the next one may go while the last is on its way."""
    gathering = GroupCommitDelay()
    for _ in range(10 * ROUNDS_MIN):
        gathering.proposed(ROUND_BYTES_MAX + 1)
        assert gathering.is_enough(1, is_round_over=False)
        gathering.committed(ROUND_BYTES_MAX + 1, 0)
        gathering.round_over()


def test_a_late_call_ends_no_later_wait() -> None:
    """The call that was asked for one wait may come when the next one has begun."""
    gathering = GroupCommitDelay()
    first = gathering.wait()
    gathering.proposed(160)
    second = gathering.wait()
    gathering.give_up(first)
    assert gathering.waiting == second != first


@pytest.mark.parametrize("size", [160, 1_500])
def test_a_new_leadership_starts_without_waiting(size: int) -> None:
    """What clients of an earlier leadership did says nothing."""
    gathering = GroupCommitDelay()
    for _ in range(ROUNDS_MIN):
        gathering.proposed(160)
        gathering.committed(160, 10 * size)
    gathering.round_over()
    assert not gathering.is_enough(160, is_round_over=True)
    gathering.begin()
    assert gathering.is_enough(160, is_round_over=True)


@pytest.mark.parametrize(("queued_bytes", "periods"), [(100, 1), (3_500, 3), (1 << 20, 8)])
def test_a_hold_ends_after_a_few_periods_and_is_not_repeated(
    queued_bytes: int, periods: int
) -> None:
    """Until the queue has been proposed; else a stream of commands could keep it for ever."""
    delay = GroupCommitDelay()
    for _ in range(2):
        delay.hold(queued_bytes)
        for _ in range(periods):
            assert delay.is_held
            delay.give_up(delay.wait())
        delay.hold(queued_bytes)
        assert not delay.is_held
        delay.proposed(queued_bytes)


def test_a_release_shares_an_entry_with_the_former_holders_next_create() -> None:
    """The leader waits for the holder that it has woken, and not for a contender that it blocks."""
    gathering, create, delete = GroupCommitDelay(), 150, 130
    for _ in range(ROUNDS_MIN):
        play_round(gathering, [delete])
    gathering.expect_holders(1)
    assert play_round(gathering, [create, delete]) == [create + delete]
    gathering.expect_holders(-1)
    assert gathering.is_enough(delete, is_round_over=True)
