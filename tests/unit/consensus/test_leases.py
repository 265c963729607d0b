"""Promises and leases as numbers: how long they last, and from when."""

from hypothesis import given
from hypothesis import strategies as st

from quorate.consensus.raft.lease_state import Promise
from quorate.consensus.raft.leases import ROUNDING_MS, lease_ms


def test_a_shorter_promise_does_not_shorten_an_earlier_one():
    """Leaders ask for different lengths."""
    promise = Promise(100, 0)
    promise.give(100)
    promise.tick(0)
    promise.give(10)
    promise.tick(50)
    assert promise.until_ms(50) == 100


def test_a_promise_counts_from_the_first_tick_after_it_was_given():
    """A process that stood still before it promised has only an old time in its hands."""
    promise = Promise(100, 1_000)
    assert not promise.is_kept(1_000)
    promise.give(100)
    assert promise.is_kept(9_999), "no tick since: nobody knows how late it is"
    promise.tick(5_000)
    assert promise.is_kept(5_099)
    assert not promise.is_kept(5_100)
    assert promise.until_ms(5_050) == 5_100


@given(
    timeout_ms=st.integers(30, 5_000),
    percent=st.integers(100, 200),
    leader_speed=st.integers(900_000, 1_100_000),
    echo_us=st.integers(0, 2_000_000),
    offsets=st.tuples(st.integers(0, 999), st.integers(0, 999)),
)
def test_a_lease_ends_before_the_promise_while_clocks_keep_to_the_bound(
    timeout_ms, percent, leader_speed, echo_us, offsets
):
    """By arithmetic: the first moment a voter may vote is after the last of the lease."""
    voter_speed = leader_speed * percent // 100  # as fast as the bound allows
    million = 1_000_000

    def leader_ms(at_us):
        return (at_us * leader_speed // million + offsets[0]) // 1000

    def voter_ms(at_us):
        return (at_us * voter_speed // million + offsets[1]) // 1000

    length_ms = lease_ms(timeout_ms, percent)
    promised_ms = voter_ms(echo_us)
    free_us = echo_us  # the first time at which the voter's clock says that it may vote
    step = timeout_ms * 1000 * million // voter_speed
    free_us += max(0, step - 2_000)
    while voter_ms(free_us) - promised_ms < timeout_ms:
        free_us += 50
    assert leader_ms(free_us) - leader_ms(echo_us) >= length_ms, "sent no later than echoed"
    assert length_ms >= timeout_ms / 2 - ROUNDING_MS - 1
