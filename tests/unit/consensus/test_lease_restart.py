"""Who waits at its start because of what it may have promised, and who need not."""

from functools import partial

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Damage, Entry, EntryKind, Recovered, SnapshotMeta
from quorate.consensus.raft.codec import encode_hard_state
from quorate.consensus.raft.state import RaftState
from quorate.consensus.settings import EngineSettings
from support.raft_cluster import RaftCluster

TIMEOUT_MS = 500
LEASES = EngineSettings(election_timeout_ms=TIMEOUT_MS, lease_reads=True)
ALONE, BOTH = Configuration.of([1]), Configuration.of([1, 2])
LEAVING = Configuration((1,), outgoing=(1, 2))


def wait_ms(cluster: RaftCluster) -> int:
    """How long node 1 takes to lead."""
    begin_ms = cluster.now_ms
    while not cluster.nodes[1].leadership.established:
        cluster.advance(10)
        assert cluster.now_ms < begin_ms + 10 * TIMEOUT_MS
    return cluster.now_ms - begin_ms


def restart(cluster: RaftCluster) -> int:
    """How long node 1 takes to lead again."""
    cluster.crash(1)
    cluster.start(1)
    return wait_ms(cluster)


def test_a_node_that_was_always_alone_waits_for_nothing() -> None:
    """At its first start as at every later one: its disk shows that nobody else ever led."""
    cluster = RaftCluster(1, settings=LEASES)
    assert wait_ms(cluster) == 10
    for text in "abc":
        cluster.propose(1, text)
        assert restart(cluster) == 10


def test_a_lone_node_does_not_wait_after_a_snapshot() -> None:
    """No other node can hold a lease."""
    cluster = RaftCluster(1, settings=LEASES)
    wait_ms(cluster)
    cluster.propose(1, "a")
    cluster.take_snapshot(1)
    assert restart(cluster) == 10


@pytest.mark.parametrize(("settings", "expected_ms"), [(LEASES, TIMEOUT_MS), (None, 0)])
def test_a_sole_voter_with_a_learner_waits_if_it_grants_leases(settings, expected_ms) -> None:
    """The learner may hold one."""
    cluster = RaftCluster(1, learners=1, settings=settings)
    assert wait_ms(cluster) == 10, "it has never had a term"
    assert expected_ms <= restart(cluster) <= expected_ms + 50


def test_the_wait_does_not_grow_with_the_election_timeout() -> None:
    """No promise is that long, so a failover soon after a restart stays quick."""
    settings = EngineSettings(election_timeout_ms=60_000, lease_reads=True)
    cluster = RaftCluster(1, learners=1, settings=settings)
    wait_ms(cluster)
    assert restart(cluster) <= TIMEOUT_MS + 50


def configured(index: int, epoch: int, configuration: Configuration) -> Entry:
    return Entry(index, epoch, EntryKind.CONFIGURATION, configuration.encode())


FOUNDED_BY_BOTH = [configured(1, 1, BOTH), configured(2, 1, LEAVING), configured(3, 1, ALONE)]
SNAPSHOT = SnapshotMeta(3, 1, ALONE.encode())


@pytest.mark.parametrize(
    ("entries", "snapshot", "expected"),
    [
        (FOUNDED_BY_BOTH, None, True),  # node 2 may not know yet that it is removed
        ([], SNAPSHOT, False),  # that is committed, so node 2 has no lease
        ([Entry(4, 1, EntryKind.NOOP, b"")], SNAPSHOT, False),
    ],
)
def test_a_node_that_was_left_alone_waits_until_a_snapshot_covers_that(
    entries: list[Entry], snapshot: SnapshotMeta | None, expected: bool
) -> None:
    """A damaged log proves nothing."""
    recovered = Recovered(encode_hard_state(1, 1), snapshot, entries)
    start = partial(
        RaftState, node_id=1, configuration=BOTH, settings=LEASES, draw=lambda _: 0, now_ms=0
    )
    state = start(recovered=recovered)
    assert state.configuration == ALONE
    assert state.promise.is_kept(0) is expected
    recovered.damage = Damage(is_hard_state_known=True, reason="a record is gone")
    assert start(recovered=recovered).promise.is_kept(0), "the lost entries may show otherwise"
