"""What a node whose disk is full does, rule by rule (``raft/space.py``)."""

import pytest

from quorate.consensus.engine import DiskSpace, HardStatePersisted, Received
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft import engine
from quorate.consensus.raft.messages import (
    Append,
    AppendRejected,
    AppendReply,
    VoteReply,
    VoteRequest,
)
from quorate.consensus.raft.state import RaftState, Role
from quorate.lab.mutants.mutant import Patches
from quorate.storage import space
from support.mutants import catches
from support.raft_cluster import RaftCluster


def filled(*nodes: int) -> RaftCluster:
    """Three nodes, n1 leads one entry; the disks of these are full."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.propose(1, "before")
    cluster.settle()
    for node in nodes:
        cluster.step(node, DiskSpace(is_full=True))
    return cluster


def writes(cluster: RaftCluster, count: int = 20) -> int:
    """Propose whenever somebody leads; how much was committed by that."""
    before = max(node.state.commit_index for node in cluster.nodes.values())
    for number in range(count):
        if cluster.leader():
            cluster.propose(cluster.leader(), f"{number}")
        cluster.run(50)
    return max(node.state.commit_index for node in cluster.nodes.values()) - before


def test_a_leader_with_a_full_disk_transfers_leadership_and_no_time_is_lost() -> None:
    """By a transfer, within a tick: no election timeout passes."""
    cluster = filled(1)
    cluster.run(50)
    assert cluster.leader() in (2, 3)
    assert cluster.nodes[1].state.term == 2
    assert writes(cluster) >= 20


def test_a_full_leader_asks_one_voter_after_the_other() -> None:
    """Whoever is full as well declines, which nobody says; the third has space and leads."""
    for full in (2, 3):
        cluster = filled(1, full)
        cluster.run(4_000)
        assert cluster.leader() == 5 - full


def test_a_full_follower_stores_no_batches_and_acknowledges_none() -> None:
    """The others are a majority and go on; it stays where it was."""
    cluster = filled(3)
    last = cluster.nodes[3].state.log.last_index
    assert writes(cluster) >= 20
    state = cluster.nodes[3].state
    assert state.log.last_index == last
    assert cluster.nodes[cluster.leader()].state.leading.matches[3] <= last


def test_with_a_majority_full_nothing_is_committed_and_nothing_is_lost() -> None:
    """The leader keeps what it has; with space again it is committed."""
    cluster = filled(2, 3)
    cluster.propose(1, "waits")
    cluster.run(2_000)
    assert cluster.leader() == 1, "it is followed, and has space"
    state = cluster.nodes[1].state
    assert state.commit_index < state.log.last_index
    cluster.step(2, DiskSpace(is_full=False))
    cluster.run(500)
    assert state.commit_index == state.log.last_index


def test_full_nodes_elect_a_leader() -> None:
    """A vote, and the first entry of a leader, are small: what is kept free is for them."""
    cluster = filled(1, 2, 3)
    cluster.crash(1)
    cluster.run(3_000)
    leader = cluster.leader()
    assert leader in (2, 3)
    assert cluster.nodes[leader].leadership.established
    before = cluster.nodes[leader].state.log.last_index
    cluster.propose(leader, "refused")
    assert cluster.nodes[leader].state.log.last_index == before


def test_a_follower_with_space_again_has_everything_at_once() -> None:
    """It asks for what it lacks as soon as it may, not when the next write comes."""
    cluster = filled(3)
    writes(cluster)
    cluster.step(3, DiskSpace(is_full=False))
    cluster.run(500)
    last = cluster.nodes[cluster.leader()].state.log.last_index
    assert cluster.nodes[3].state.disk.durable_index == last


@pytest.mark.long
def test_a_full_follower_is_not_sent_the_same_entries_all_the_time() -> None:
    """Once in four election timeouts it asks; a leader's window is not sent with each heartbeat."""
    cluster = filled(3)
    writes(cluster)
    sent = 0

    def count(letter: object) -> bool:
        nonlocal sent
        message, to = letter.message, letter.to  # type: ignore[attr-defined]
        sent += len(getattr(message, "entries", ())) if to == 3 else 0
        return False

    cluster.drop_if = count
    cluster.run(10_000)
    assert sent < 500, "twenty entries, ten seconds"


def test_a_full_follower_rarely_rejects_a_conflict_that_it_cannot_replace() -> None:
    """Each rejection makes the leader probe and send its window again, without any pause."""
    cluster = RaftCluster(3)
    old = [Entry(index, 1, EntryKind.BATCH, b"old") for index in (1, 2)]
    cluster.step(3, Received(1, Append(1, 0, 0, 0, old)))
    cluster.step(3, DiskSpace(is_full=True))
    cluster.network.clear()
    for _ in range(10):
        cluster.step(3, Received(2, Append(3, 2, 2, 0, [Entry(3, 3, EntryKind.BATCH, b"new")])))
        cluster.step(3, Received(2, Append(3, 1, 1, 0, [Entry(2, 2, EntryKind.BATCH, b"new")])))
    rejections = [each for each in cluster.network if isinstance(each.message, AppendRejected)]
    assert len(rejections) == 2, "one to find where the logs agree, and one for the next while"


# ---- votes that are written ahead of entries -----------------------------------------------------


def stuck(voters: int = 3) -> RaftCluster:
    """Node 2 was sent an entry for which its disk has no space."""
    cluster = RaftCluster(voters, instant_disk=False)
    cluster.step(2, Received(1, Append(1, 0, 0, 0, [Entry(1, 1, EntryKind.BATCH, b"x")])))
    cluster.persist_without_space(2)
    cluster.network.clear()
    return cluster


def take_sent(cluster: RaftCluster) -> list[object]:
    """What node 2 has sent since."""
    letters, cluster.network = cluster.network, []
    return [letter.message for letter in letters if letter.sender == 2]


@catches("takes-entries-for-durable-with-the-vote")
def test_a_vote_is_told_when_it_is_durable_though_entries_before_it_are_not() -> None:
    """The entries are acknowledged only when they are durable too."""
    cluster = stuck()
    ask = VoteRequest(2, 1, 1, is_pre_vote=False, is_forced=True)
    cluster.step(2, Received(3, ask))
    assert take_sent(cluster) == [], "it is not durable yet"
    cluster.persist_without_space(2)
    assert take_sent(cluster) == [VoteReply(2, 2, is_pre_vote=False, is_granted=True)]
    cluster.step(2, Received(3, Append(2, 1, 1, 0, [])))
    assert take_sent(cluster) == []
    assert cluster.nodes[2].state.disk.durable_index == 0
    while cluster.persist(2):
        pass
    assert AppendReply(2, 1) in take_sent(cluster)


@catches("takes-entries-for-durable-with-the-vote")
def test_a_candidate_wins_though_its_own_entries_wait_for_space() -> None:
    """It asks again, and leads; its own copy counts for nothing until it is durable."""
    cluster = stuck()
    cluster.campaign(2)
    cluster.step(2, Received(3, VoteReply(1, 2, is_pre_vote=True, is_granted=True)))
    take_sent(cluster)
    cluster.persist_without_space(2)
    assert take_sent(cluster).count(VoteRequest(2, 1, 1, is_pre_vote=False, is_forced=False)) == 2
    cluster.step(2, Received(3, VoteReply(2, 2, is_pre_vote=False, is_granted=True)))
    state = cluster.nodes[2].state
    assert (state.role, state.disk.durable_index, state.leading.matches[2]) == (Role.LEADER, 0, 0)


def takes_an_older_vote_for_the_newest(patches: Patches) -> None:
    on_event = engine._ON_EVENT[HardStatePersisted]

    def on_persisted(state: RaftState, _event: HardStatePersisted) -> None:
        on_event(state, HardStatePersisted(state.disk.hard_sequence))

    patches.put_item(engine._ON_EVENT, HardStatePersisted, on_persisted)


@catches(takes_an_older_vote_for_the_newest)
def test_an_older_vote_that_became_durable_allows_nothing() -> None:
    """Only the newest term and vote may be told."""
    cluster = stuck()
    for term, candidate in ((2, 3), (3, 1)):
        ask = VoteRequest(term, 1, 1, is_pre_vote=False, is_forced=True)
        cluster.step(2, Received(candidate, ask))
    first, second = [
        pending.persist.sequence
        for pending in cluster.nodes[2].pending
        if pending.persist.hard_state is not None
    ]
    cluster.step(2, HardStatePersisted(first))
    assert take_sent(cluster) == []
    cluster.step(2, HardStatePersisted(second))
    assert take_sent(cluster) == [VoteReply(3, 3, is_pre_vote=False, is_granted=True)]


def writes_older_votes_behind_newer_ones(patches: Patches) -> None:
    patches.put(space, "replace", lambda step, **_changes: step)


@catches(writes_older_votes_behind_newer_ones)
def test_the_disk_keeps_the_newest_vote_whatever_is_written_later() -> None:
    """An older one that waited with its entries does not come back behind it."""
    cluster = RaftCluster(3, instant_disk=False)
    cluster.step(2, Received(1, Append(1, 0, 0, 0, [Entry(1, 1, EntryKind.BATCH, b"x")])))
    cluster.step(2, Received(3, VoteRequest(2, 1, 1, is_pre_vote=False, is_forced=True)))
    cluster.persist_without_space(2)
    vote = cluster.nodes[2].disk.hard_state
    assert vote is not None
    cluster.crash(2, keep=1)
    assert (cluster.nodes[2].disk.hard_state, len(cluster.nodes[2].disk.entries)) == (vote, 1)
    cluster.start(2)
    state = cluster.nodes[2].state
    assert (state.term, state.voted_for) == (2, 3)


# ---- these rules, taken away ---------------------------------------------------------------------
