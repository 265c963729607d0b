"""Known bugs F1 to F9: rollbacks, acknowledgements, transfers. The list is known-bugs.md."""

from quorate.consensus.engine import Received
from quorate.consensus.entry import SnapshotMeta
from quorate.consensus.raft import engine, follower, voting
from quorate.consensus.raft.messages import (
    Append,
    AppendReply,
    Heartbeat,
    InstallChunk,
    InstallReply,
    TermNotice,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from quorate.consensus.raft.state import RaftState
from quorate.consensus.settings import EngineSettings
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import (
    batch,
    batches,
    carry_over,
    persist_all,
    sent,
)
from support.mutants import catches
from support.raft_cluster import RaftCluster


def rolls_back_to_the_commit_index_when_stepping_down(patches: Patches) -> None:
    become_follower = RaftState.become_follower

    def roll_back(self: RaftState, term: int, leader: int) -> None:
        become_follower(self, term, leader)
        if self.log.last_index > self.commit_index:
            self.truncate(self.commit_index + 1)

    patches.put(RaftState, "become_follower", roll_back)


@catches(rolls_back_to_the_commit_index_when_stepping_down)
def test_kb_f1_stepping_down_removes_nothing() -> None:
    """A newer term says nothing about the log: an acknowledged suffix of old terms stays."""
    cluster = RaftCluster(3)
    cluster.prepare(2, [1, 1, 2])
    cluster.step(2, Received(3, TermNotice(7)))
    assert cluster.terms(2) == [1, 1, 2]

    cluster = RaftCluster(3)
    cluster.prepare(1, [1, 1, 2])
    cluster.elect(1)
    cluster.isolate([1], [2, 3])
    cluster.propose(1, "x")
    cluster.step(1, Received(3, TermNotice(20)))
    assert cluster.terms(1) == [1, 1, 2, 3, 3]
    assert len(cluster.nodes[1].disk.entries) == 5


@catches("acknowledges-what-no-leader-verified")
def test_kb_f2_only_what_an_append_described_is_acknowledged() -> None:
    """A suffix behind the described entries may be somebody else's, however durable it is."""
    cluster = RaftCluster(3)
    cluster.prepare(2, [1, 1, 1, 1, 1])
    cluster.step(2, Received(1, Append(2, 1, 1, 0, [batch(2, 1)])))
    assert sent(cluster, 2) == [AppendReply(2, 2)]
    cluster.step(2, Received(1, Append(2, 2, 1, 0, [])))
    assert sent(cluster, 2)[-1] == AppendReply(2, 2)


def rolls_back_before_it_looks(patches: Patches) -> None:
    on_append = follower.on_append

    def eager(state: RaftState, sender: int, message: Append) -> None:
        start = max(message.prev_index, state.log.base_index) + 1
        if start <= state.log.last_index:
            state.log.truncate_from(start)
        on_append(state, sender, message)

    patches.put_item(engine._ON_MESSAGE, Append, eager)


@catches(rolls_back_before_it_looks)
def test_kb_f3_an_append_that_only_overlaps_rolls_nothing_back() -> None:
    """A leader led too far back by a stale rejection repeats old entries; they change nothing."""
    cluster = RaftCluster(3)
    cluster.step(2, Received(1, Append(1, 0, 0, 4, batches(1, 5, 1))))
    for previous in range(5):
        message = Append(1, previous, min(previous, 1), 4, batches(previous + 1, previous + 1, 1))
        cluster.step(2, Received(1, message))
        assert cluster.nodes[2].state.log.last_index == 5
    assert cluster.nodes[2].applied == ["1.1", "1.2", "1.3", "1.4"]


def remembers_a_transfer_beyond_the_leadership(patches: Patches) -> None:
    carry_over(patches, "transfer")


@catches(remembers_a_transfer_beyond_the_leadership)
def test_kb_f4_a_transfer_that_ended_with_the_leadership_is_over() -> None:
    """Deposed in the middle of a transfer and elected again, a leader takes proposals."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.drop_if = lambda letter: letter.to == 3
    cluster.propose(1, "a")
    cluster.transfer(1, 3)
    cluster.settle()
    assert not cluster.nodes[1].leadership.established
    cluster.step(1, Received(2, TermNotice(5)))
    cluster.drop_if = lambda _: False
    cluster.settle()
    cluster.elect(1)
    cluster.propose(1, "b")
    cluster.settle()
    assert cluster.nodes[2].applied == ["a", "b"]
    assert not sent(cluster, 1, TimeoutNow)


@catches(rolls_back_before_it_looks)
def test_kb_f5_an_append_from_the_very_beginning_adds_nothing_to_a_compacted_log() -> None:
    """Previous index 0 matches everything; the entries that are compacted must be passed over."""
    cluster = RaftCluster(3, settings=EngineSettings(log_keep_entries=0))
    cluster.step(2, Received(1, Append(1, 0, 0, 4, batches(1, 5, 1))))
    cluster.take_snapshot(2)
    before = cluster.nodes[2].state.log.describe()
    for count in (1, 3, 5):
        cluster.step(2, Received(1, Append(1, 0, 0, 4, batches(1, count, 1))))
        assert cluster.nodes[2].state.log.describe() == before == "(4:t1) t1[5]"


def answers_a_candidate_once(patches: Patches) -> None:
    patches.put(
        voting,
        "can_vote_for",
        lambda state, candidate, term: term == state.term and state.voted_for == 0,
    )


@catches(answers_a_candidate_once)
def test_kb_f6_a_candidate_that_asks_again_gets_its_vote_again() -> None:
    """The first answer may be lost; refusing the second one would lose the election for nothing."""
    cluster = RaftCluster(3)
    request = VoteRequest(1, 0, 0, is_pre_vote=False, is_forced=False)
    for _ in range(2):
        cluster.network.clear()
        cluster.step(2, Received(1, request))
        assert sent(cluster, 2) == [VoteReply(1, 1, is_pre_vote=False, is_granted=True)]


@catches("takes-the-state-back-to-an-older-snapshot")
def test_kb_f7_a_snapshot_older_than_what_is_applied_changes_nothing() -> None:
    """Applied state never goes back, and the entries after the snapshot are not applied again."""
    cluster = RaftCluster(3)
    cluster.step(2, Received(1, Append(1, 0, 0, 4, batches(1, 4, 1))))
    meta = SnapshotMeta(2, 1, cluster.configuration.encode())
    cluster.step(2, Received(1, InstallChunk(1, meta, 0, b'["other"]', is_last=True)))
    assert cluster.nodes[2].applied == ["1.1", "1.2", "1.3", "1.4"]
    assert cluster.nodes[2].disk.snapshot is None
    assert sent(cluster, 2)[-1] == InstallReply(1, 2, 0, is_done=True)


def follows_appends_while_a_snapshot_is_stored(patches: Patches) -> None:
    on_append = follower.on_append

    def follow(state: RaftState, sender: int, message: Append) -> None:
        installing, state.installing = state.installing, None
        on_append(state, sender, message)
        state.installing = installing

    patches.put_item(engine._ON_MESSAGE, Append, follow)


@catches(follows_appends_while_a_snapshot_is_stored)
def test_kb_f8_a_heartbeat_commits_nothing_while_a_snapshot_is_stored() -> None:
    """Between the last chunk and its confirmation the old log stands still."""
    cluster = RaftCluster(3, instant_disk=False)
    cluster.step(2, Received(1, Append(1, 0, 0, 0, batches(1, 3, 1))))
    persist_all(cluster, 2)
    meta = SnapshotMeta(9, 1, cluster.configuration.encode())
    cluster.step(2, Received(1, InstallChunk(1, meta, 0, b'["state"]', is_last=True)))
    cluster.step(2, Received(1, Heartbeat(1, 9, 0)))
    cluster.step(2, Received(1, Append(1, 3, 1, 9, [batch(4, 1)])))
    assert cluster.nodes[2].state.commit_index == 0
    assert cluster.nodes[2].applied == []
    persist_all(cluster, 2)
    assert cluster.nodes[2].state.commit_index == 9
    assert cluster.nodes[2].applied == ["state"]


@catches("takes-the-state-back-to-an-older-snapshot")
def test_kb_f9_a_snapshot_whose_last_answer_was_lost_is_not_waited_for_for_ever() -> None:
    """The leader repeats the last chunk; the receiver, already beyond it, says that it is done."""
    cluster = RaftCluster(3, settings=EngineSettings(log_keep_entries=0, snapshot_chunk_bytes=8))
    cluster.elect(1)
    cluster.crash(3)
    cluster.propose(1, "a", "b", "c")
    cluster.settle()
    cluster.take_snapshot(1)
    cluster.start(3)
    cluster.drop_if = lambda letter: (
        isinstance(letter.message, InstallReply | AppendReply)
        and (letter.sender == 3 and getattr(letter.message, "is_done", True))
    )
    cluster.tell_opened(1, 3)
    cluster.settle()
    assert cluster.nodes[3].applied == ["a", "b", "c"]
    assert cluster.nodes[1].state.leading.progress[3].match_index == 1, (
        "the snapshot at 4 is not counted"
    )
    cluster.drop_if = lambda _: False
    cluster.run(1500)
    cluster.propose(1, "d")
    cluster.settle()
    assert cluster.leader() == 1
    assert cluster.nodes[3].applied == ["a", "b", "c", "d"]
