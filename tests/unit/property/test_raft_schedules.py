"""Random schedules: loss, delay, reordering, duplication, crashes, partitions, slow disks.

RA-1: the five properties of Fig. 3 hold after every step, and after the faults stop the cluster
elects a leader, commits and agrees. The seed is the whole identity of a run.
"""

import pytest

from support.mutants import must_fail
from support.raft_schedule import Schedule
from support.tiers import sweep

SEEDS = 100


@pytest.mark.parametrize("seed", range(SEEDS))
def test_ra_1_random_schedules_keep_fig_3_and_recover(seed: int) -> None:
    """RA-1: no fault schedule breaks Fig. 3, and once faults stop all nodes agree."""
    schedule = Schedule(seed)
    try:
        schedule.run()
    except AssertionError as error:
        last = "\n".join(schedule.cluster.events[-15:])
        raise AssertionError(f"seed {seed}: {error}\n{last}") from error


@pytest.mark.long
@pytest.mark.parametrize("log_memory_bytes", [0, 20])
def test_ra_1_random_schedules_with_next_to_no_log_in_memory(
    log_memory_bytes: int, pytestconfig: pytest.Config
) -> None:
    """RA-1, RA-6: whoever lags is served from the disk, and everything holds as before."""
    read = 0
    for seed in sweep(pytestconfig, range(1000, 1030), lambda: read > 100):  # noqa: B023
        schedule = Schedule(seed, log_memory_bytes=log_memory_bytes)
        schedule.run()
        read += schedule.cluster.entries_read
    assert read > 100


@pytest.mark.long
@pytest.mark.parametrize("no_space_percent", [50, 95])
@pytest.mark.parametrize("seed", range(2000, 2040))
def test_ra_1_random_schedules_with_votes_written_ahead_of_entries(
    seed: int, no_space_percent: int
) -> None:
    """RA-1: disks that often have space for terms and votes only."""
    Schedule(seed, no_space_percent=no_space_percent).run()


@pytest.mark.long
@pytest.mark.parametrize(
    "mutant",
    [
        "truncates-without-a-conflict",
        "acknowledges-before-the-disk",
        "loses-the-vote-on-restart",
        "skips-the-no-op",
        "trusts-confirmations-of-truncated-entries",
        "leader-counts-itself-before-its-disk",
    ],
)
def test_random_schedules_notice_a_missing_rule(mutant: str) -> None:
    """The schedules reach the situations in which these rules matter."""
    rare = 221  # an entry that was acknowledged and lost is usually resent before it is missed
    hint = 26 if mutant == "truncates-without-a-conflict" else rare
    must_fail(mutant, lambda: [Schedule(seed).run() for seed in (hint, *range(SEEDS))])
