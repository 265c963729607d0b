"""The papers assume that a disk never goes back to an earlier state. A reverted volume does."""

from copy import deepcopy

import pytest

from quorate.consensus.engine import Mark, Marks, Received
from quorate.consensus.entry import Damage
from quorate.consensus.raft import codec, forgetting
from quorate.consensus.raft.follower_state import Doubt, Repair
from quorate.consensus.raft.messages import AppendRejected, Reminder, VoteRequest
from quorate.errors import RemoteProtocolError
from support.mutants import catches
from support.raft_cluster import ClusterHistory, RaftCluster

REVERTED = Damage(is_hard_state_known=True, reason="planted revert", is_reverted=True)


def led(voters=3):
    cluster = RaftCluster(voters)
    cluster.elect(1)
    cluster.run(100)
    return cluster


def revert(cluster, node, copy, damage=None):
    cluster.crash(node)
    cluster.nodes[node].disk = copy
    copy.damage = damage
    cluster.history = ClusterHistory()  # it would report the fault itself
    cluster.start(node)


def told(cluster, node, sender, message):
    """The effects of one message, which are not carried out."""
    engine = cluster.nodes[node].engine
    engine.step(Received(sender, message))
    return engine.take()


def write_marks(cluster):
    state = cluster.nodes[1].state
    mark = Mark(state.term, state.commit_index)
    for node in cluster.nodes:
        cluster.step(node, Marks(tuple((each, mark) for each in cluster.nodes)))
    return mark


@catches("votes-below-its-mark")
def test_a_node_below_its_mark_gives_no_vote():
    """The candidate's request names the mark, so no lost message can let the vote through."""
    cluster = led()
    copy = deepcopy(cluster.nodes[2].disk)
    cluster.propose(1, "a")
    cluster.run(100)
    mark = write_marks(cluster)
    revert(cluster, 2, copy)
    cluster.campaign(3)
    [request] = [each.message for each in cluster.network if (each.sender, each.to) == (3, 2)]
    effects = told(cluster, 2, 3, codec.decode(codec.encode(request)))
    assert effects.denial == (2, 3, mark.last, mark.last - 1)
    assert not effects.messages


@catches("believes-a-denial")
def test_a_leader_sends_nothing_to_a_member_that_denies_an_acknowledgement():
    """It goes by the match index, which is later than the log's mark, and reports it once."""
    cluster = led()
    mark = write_marks(cluster)
    copy = deepcopy(cluster.nodes[2].disk)
    cluster.propose(1, "a")
    cluster.run(100)
    revert(cluster, 2, copy)
    cluster.tell_opened(1, 2)
    cluster.network.clear()
    rejection = AppendRejected(mark.epoch, mark.last + 1, 0, mark.last + 1)
    effects = told(cluster, 1, 2, rejection)
    setup = forgetting.setup_of(cluster.nodes[1].state)
    assert effects.messages == [(2, Reminder(mark.epoch, mark.epoch, mark.last + 1, setup))]
    assert effects.denial == (2, 1, mark.last + 1, mark.last)
    assert told(cluster, 1, 2, rejection).denial is None
    assert told(cluster, 2, 1, effects.messages[0][1]).denial.node == 2


def test_a_damaged_log_below_its_mark_is_repaired_as_before():
    """The node has reported the loss and kept its term, so it needs no other voter."""
    cluster = led(5)
    cluster.propose(1, "a")
    cluster.run(100)
    mark = write_marks(cluster)
    cluster.crash(5)
    cluster.crash(2)
    cluster.nodes[2].disk.lose(1)
    cluster.start(2)
    assert told(cluster, 2, 1, Reminder(mark.epoch, *mark, 0)).denial is None
    cluster.tell_opened(1, 2)
    cluster.run(500)
    assert cluster.nodes[2].disk.damage is None


def test_a_cut_group_explains_only_the_entries_that_it_may_have_held():
    """A snapshot of a running node may look torn, too."""
    cluster = led()
    state = cluster.nodes[2].state
    last = state.log.last_index
    state.doubt = Doubt(state.term, last + 1, Repair(1))
    found = [forgetting.has_forgotten(state, Mark(state.term, last + more)) for more in (1, 2)]
    assert found == [False, True]


@catches("follows-with-a-lost-term")
def test_a_reverted_node_does_not_follow_a_leader_that_it_has_deposed():
    """Node 3 leads by its forgotten vote, so node 1 must commit nothing with it."""
    cluster = led()
    copy = deepcopy(cluster.nodes[2].disk)
    cluster.isolate([2, 3])
    for _ in range(200):
        cluster.advance(10, only=[2, 3])
        cluster.settle()
    assert cluster.leader() in (2, 3)
    revert(cluster, 2, copy, REVERTED)
    cluster.isolate([1, 2])
    before = cluster.nodes[1].state.commit_index
    cluster.propose(1, "a")
    cluster.run(200)
    assert cluster.nodes[1].state.commit_index == before
    cluster.heal()
    cluster.run(5_000)
    assert cluster.nodes[2].disk.damage is None


@catches("asks-a-majority-for-the-term")
def test_the_repair_waits_for_every_other_voter():
    """The absent one could be a candidate that holds the forgotten vote."""
    cluster = led(5)
    revert(cluster, 2, deepcopy(cluster.nodes[2].disk), REVERTED)
    cluster.isolate([1, 2, 3, 4])
    cluster.run(1_000)
    assert cluster.nodes[2].engine.statistics().role == "repairing"
    cluster.heal()
    cluster.run(500)
    assert cluster.nodes[2].engine.statistics().role == "follower"


@pytest.mark.parametrize(("voters", "is_repaired"), [(3, False), (5, True)])
def test_two_reverted_nodes_are_repaired_only_as_a_minority(voters, is_repaired):
    """As a quorum they could have elected a later leader that nobody else knows."""
    cluster = led(voters)
    for node in (2, 3):
        revert(cluster, node, deepcopy(cluster.nodes[node].disk), REVERTED)
    cluster.run(1_000)
    assert [cluster.nodes[node].disk.damage is None for node in (2, 3)] == [is_repaired] * 2


def test_a_request_without_a_mark_keeps_its_released_bytes():
    """One with a mark has a kind of its own, which nothing else may follow."""
    plain = codec.encode(VoteRequest(2, 5, 1, False, False))
    marked = codec.encode(VoteRequest(2, 5, 1, False, False, Mark(1, 4)))
    assert (len(plain), plain[0]) == (27, 1)
    for bad in (
        marked[:17],
        marked[:17] + marked,
        marked[:17] + codec.encode(Reminder(1, 1, 1, 0)),
    ):
        with pytest.raises(RemoteProtocolError):
            codec.decode(bad)
