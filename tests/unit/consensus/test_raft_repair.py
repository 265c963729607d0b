"""A node whose disk lost something: what it holds back, and how it gets everything back.

The rules and the argument are in ``consensus/raft/repair.py``.
"""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Damage, Recovered
from quorate.consensus.raft import repair, voting
from quorate.consensus.raft.messages import (
    AppendReply,
    RepairAnswer,
    VoteReply,
    VoteRequest,
)
from quorate.consensus.raft.state import Role
from quorate.consensus.registry import create_engine
from quorate.consensus.settings import EngineSettings
from quorate.errors import CorruptData
from support.mutants import catches
from support.raft_cluster import RaftCluster


def led_by_1(voters: int = 3, *, proposals: int = 5) -> RaftCluster:
    """A cluster that node 1 leads, with some entries everywhere."""
    cluster = RaftCluster(voters)
    cluster.elect(1)
    for number in range(proposals):
        cluster.propose(1, f"p{number}")
    cluster.run(200)
    return cluster


def damage(cluster: RaftCluster, node: int, entries: int) -> None:
    """Crash a node, take from its disk, start it again."""
    if cluster.nodes[node].is_up:
        cluster.crash(node)
    cluster.nodes[node].disk.lose(entries)
    cluster.start(node)


def is_whole(cluster: RaftCluster, node: int) -> bool:
    return cluster.nodes[node].disk.damage is None and cluster.nodes[node].state.repair is None


@catches("trusts-what-a-damaged-node-acknowledged")
def test_what_was_lost_comes_back_from_the_leader():
    """The leader believed that node 3 has it all; being asked, it forgets that and sends again."""
    cluster = led_by_1()
    before = cluster.terms(3)
    damage(cluster, 3, 2)
    assert cluster.nodes[3].engine.statistics().role == "repairing"
    cluster.run(1000)
    assert cluster.terms(3) == before
    assert is_whole(cluster, 3)
    assert cluster.leader() == 1
    assert cluster.nodes[3].applied == cluster.nodes[1].applied


def test_what_was_lost_and_compacted_comes_back_as_a_snapshot():
    """Not even the beginning is left."""
    cluster = RaftCluster(3, settings=EngineSettings(log_keep_entries=0))
    cluster.elect(1)
    for number in range(5):
        cluster.propose(1, f"p{number}")
    cluster.run(200)
    cluster.take_snapshot(1)
    damage(cluster, 3, 0)
    cluster.run(2000)
    assert is_whole(cluster, 3)
    assert cluster.nodes[3].applied == cluster.nodes[1].applied


@pytest.mark.long
def test_it_neither_votes_nor_campaigns_until_then():
    """Its old vote and log would matter; so without a leader nothing happens, for however long."""
    cluster = led_by_1()
    cluster.crash(1)
    damage(cluster, 3, 2)
    cluster.run(20_000)
    assert cluster.leader() == 0
    assert cluster.nodes[3].state.role is Role.FOLLOWER
    assert not is_whole(cluster, 3)
    cluster.start(1)
    cluster.run(5_000)
    assert cluster.leader() in (1, 2)
    assert is_whole(cluster, 3)


def test_it_refuses_pre_votes_and_forced_votes_too():
    """No way around it."""
    cluster = led_by_1()
    cluster.isolate([1, 2], [3])
    damage(cluster, 3, 2)
    node = cluster.nodes[3].state
    for is_pre_vote, is_forced in [(True, False), (False, False), (False, True)]:
        request = VoteRequest(99, 100, 99, is_pre_vote, is_forced)
        voting.on_vote_request(node, 2, request)
    replies = [message for _, message in node.out.messages if isinstance(message, VoteReply)]
    assert [reply.is_granted for reply in replies] == [False] * 3
    assert node.voted_for != 2


def test_it_counts_for_commits_while_it_is_repaired():
    """What it stores again is stored: leader and damaged node are a majority."""
    cluster = led_by_1()
    damage(cluster, 3, 2)
    cluster.crash(2)
    cluster.propose(1, "with n3 only")
    cluster.run(1000)
    assert cluster.nodes[1].applied[-1] == "with n3 only"
    assert is_whole(cluster, 3)


def test_the_leaders_commit_index_is_not_enough():
    """An acknowledgement of its earlier life, still on its way, commits what it has lost.

    Node 3 acknowledged entry 8, then lost it; the reply arrives late. Had node 3 been
    content with what was committed when it came back, it could help elect a node without entry 8.
    """
    cluster = led_by_1()
    cluster.crash(2)
    cluster.propose(1, "late")
    while not any(isinstance(letter.message, AppendReply) for letter in cluster.network):
        cluster.deliver_one()
    leader = cluster.nodes[1].state
    assert leader.commit_index < leader.log.last_index
    cluster.network.clear()  # it comes later
    damage(cluster, 3, 2)
    node = cluster.nodes[3].state
    cluster.drop_if = lambda letter: isinstance(letter.message, AppendReply)
    cluster.run(300)
    assert node.repair is None or node.repair.goal_index == leader.log.last_index
    assert leader.commit_index < leader.log.last_index == node.log.last_index


@pytest.mark.parametrize("engine", ["raft", "paxos", "zab"])
@catches("speaks-with-a-lost-vote")
def test_a_node_that_may_have_lost_its_vote_does_not_start(engine):
    """It could acknowledge to a leader that is older than the one it elected."""
    cluster = RaftCluster(3, engine=engine)
    cluster.crash(3)
    cluster.nodes[3].disk.damage = Damage(is_hard_state_known=False, reason="wal-1")
    with pytest.raises(CorruptData, match="Its last vote may be lost"):
        cluster.start(3)


def test_all_damaged_at_once_forget_nothing_and_elect_nobody():
    """What each has left stays as it is."""
    cluster = led_by_1()
    for node in (1, 2, 3):
        damage(cluster, node, node)
    cluster.run(10_000)
    assert cluster.leader() == 0
    assert [len(cluster.nodes[node].disk.entries) for node in (1, 2, 3)] == [1, 2, 3]


def test_answers_to_an_earlier_life_mean_nothing():
    """The number is drawn at each start."""
    cluster = led_by_1()
    cluster.isolate([1, 2], [3])
    damage(cluster, 3, 2)
    node = cluster.nodes[3].state
    repair.on_answer(node, 1, RepairAnswer(node.term, node.repair.number + 1, 1))
    assert node.repair.goal_index == 0
    assert any("not ours any more" in reason for reason in node.ignored)


def test_the_only_voter_refuses_to_begin_with_less():
    """Nobody else has it: a person must decide."""
    with pytest.raises(CorruptData, match="the only voter"):
        create_engine(
            "raft",
            node_id=1,
            configuration=Configuration.of([1]),
            recovered=Recovered(damage=Damage(is_hard_state_known=True, reason="wal-1")),
            settings=EngineSettings(),
            draw=lambda n: 0,
            now_ms=0,
        )


@catches("votes-with-a-damaged-disk", match="damaged_nodes_do_not_vote|Leader Completeness")
def test_it_does_not_elect_a_node_that_lacks_what_it_lost():
    """Nodes 1 and 3 alone commit an entry; then node 1 dies, and node 3 loses the entry."""
    cluster = led_by_1()
    cluster.isolate([1, 3], [2])
    cluster.propose(1, "committed")
    cluster.settle()
    assert cluster.nodes[1].applied[-1] == "committed"
    cluster.crash(1)
    damage(cluster, 3, 2)
    cluster.heal()
    cluster.run(5000)
    assert cluster.leader() == 0
