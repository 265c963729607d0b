"""The log in memory is bounded; a member that lags further is served from the leader's disk."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from quorate.consensus.engine import LogRead, SnapshotRead
from quorate.consensus.entry import Entry
from quorate.consensus.progress import ProgressState
from quorate.consensus.raft.engine import RaftEngine
from quorate.consensus.raft.messages import Append, InstallChunk
from quorate.consensus.settings import EngineSettings
from support.raft_cluster import RaftCluster

SMALL = EngineSettings(log_memory_bytes=60, append_bytes_max=20, log_keep_entries=2)


def lagging(count: int = 30) -> tuple[RaftCluster, int, int]:
    """A leader whose memory holds little of what a member missed."""
    cluster = RaftCluster(3, settings=SMALL)
    cluster.campaign(1)
    cluster.settle()
    cluster.isolate([1, 2], [3])
    cluster.propose(1, *(f"p{number:03}" for number in range(count)))
    cluster.run(30)
    return cluster, 1, 3


def test_memory_is_bounded_and_the_disk_keeps_everything() -> None:
    """Nothing is compacted, for there is no snapshot."""
    cluster, leader, _ = lagging()
    for node in (leader, 2):
        state = cluster.nodes[node].state
        assert state.log.size_bytes <= 60
        assert state.log.base_index > 10
        assert state.compacted_index == 0
        assert len(cluster.nodes[node].disk.entries) == state.log.last_index
    assert cluster.nodes[leader].engine.statistics().first_index == 1


def test_only_a_leader_with_a_lagging_member_uses_the_whole_bound() -> None:
    """A follower keeps a quarter, and so does the leader once all members have the entries."""
    cluster, leader, _ = lagging()
    assert cluster.nodes[2].state.log.size_bytes <= 15 < cluster.nodes[leader].state.log.size_bytes
    cluster.heal()
    cluster.run(300)
    assert cluster.nodes[leader].state.log.size_bytes <= 15


def test_a_member_that_lags_is_sent_entries_from_the_disk_chunk_by_chunk() -> None:
    """No snapshot, no more than one chunk at a time, and in the end it is as any other."""
    cluster, leader, late = lagging()
    cluster.heal()
    cluster.run(300)
    assert cluster.nodes[late].applied == cluster.nodes[leader].applied
    assert cluster.entries_read >= 15
    assert not any(isinstance(message, InstallChunk) for message in cluster.delivered)
    peer = cluster.nodes[leader].state.leading.progress[late]
    assert peer.state is ProgressState.REPLICATE


def test_what_was_compacted_meanwhile_comes_as_a_snapshot() -> None:
    """The disk has forgotten the entries: reading them gives nothing."""
    cluster, leader, late = lagging()
    cluster.take_snapshot(leader)
    cluster.propose(leader, *(f"q{number:03}" for number in range(30)))
    cluster.run(30)
    cluster.heal()
    cluster.run(300)
    assert cluster.nodes[late].applied == cluster.nodes[leader].applied
    assert any(isinstance(message, InstallChunk) for message in cluster.delivered)
    assert cluster.entries_read > 5  # behind the snapshot, and not in memory


def of_another_epoch(entries: list[Entry]) -> list[Entry]:
    return [replace(entry, epoch=entry.epoch + 1) for entry in entries]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "misread",
    [
        lambda entries: entries[1:],
        lambda entries: entries[:1] + entries[2:],
        lambda entries: entries[::-1],
        of_another_epoch,
        lambda entries: [],
    ],
    ids=["too late", "with a gap", "backwards", "of another epoch", "nothing"],
)
def test_a_wrong_answer_of_the_disk_is_never_sent(
    misread: Callable[[list[Entry]], list[Entry]],
) -> None:
    """It is refused and tried again; when the disk reads well again the member catches up."""
    cluster, leader, late = lagging()
    cluster.misread = misread
    cluster.heal()
    cluster.run(1200)
    assert cluster.nodes[late].applied == []
    assert any("from the disk" in reason for reason in cluster.nodes[leader].state.ignored)
    cluster.misread = lambda entries: entries
    cluster.run(1200)
    assert cluster.nodes[late].applied == cluster.nodes[leader].applied


def test_a_member_catches_up_where_one_entry_uses_up_the_budget() -> None:
    """The entry before is read for its epoch; after the wait for the budget it is still known."""
    settings = replace(SMALL, append_bytes_max=1, snapshot_send_bytes_per_second=10)
    cluster = RaftCluster(3, settings=settings)
    cluster.campaign(1)
    cluster.settle()
    # The member has the first entries, so that the epoch of what is before has to be read.
    cluster.propose(1, *(f"o{number:03}" for number in range(5)))
    cluster.run(30)
    cluster.isolate([1, 2], [3])
    cluster.propose(1, *(f"p{number:03}" for number in range(30)))
    cluster.run(30)
    cluster.heal()
    cluster.run(2000)
    assert cluster.nodes[3].applied == cluster.nodes[1].applied


@pytest.mark.parametrize("read", [LogRead, SnapshotRead])
def test_a_chunk_that_a_stalled_disk_returns_many_times_is_sent_once(read, monkeypatch) -> None:
    """The leader repeats its request after each timeout, and the disk answers all at once."""

    def chunks_sent(answers: int) -> int:
        def step(engine, event):
            for _ in range(answers if isinstance(event, read) else 1):
                real_step(engine, event)

        cluster, leader, late = lagging()
        if read is SnapshotRead:
            cluster.take_snapshot(leader)
        monkeypatch.setattr(RaftEngine, "step", step)
        cluster.heal()
        cluster.run(300)
        assert cluster.nodes[late].applied == cluster.nodes[leader].applied
        return sum(isinstance(message, Append | InstallChunk) for message in cluster.delivered)

    real_step = RaftEngine.step
    assert chunks_sent(1) == chunks_sent(3)
