"""The papers assume that a disk keeps what was acknowledged. Damage that looks torn breaks that."""

import pytest

from quorate.consensus.engine import Received
from quorate.consensus.progress import Progress
from quorate.consensus.raft import sending
from quorate.consensus.raft.messages import AppendRejected
from quorate.lab.mutants.mutant import Patches
from support.mutants import catches
from support.raft_cluster import RaftCluster
from support.study_cluster import led_by_1, propose_to

pytestmark = pytest.mark.parametrize("engine", ["raft", "paxos", "zab"])


def restart_without_the_last_entry(cluster, node):
    cluster.crash(node)
    cluster.nodes[node].disk.entries.pop()
    cluster.start(node)


def ignores_rejections_of_acknowledged_entries(patches: Patches) -> None:
    patches.put(Progress, "has_lost", lambda _self, _index: False)


def counts_a_lost_copy(patches: Patches) -> None:
    patches.put(sending, "forget_match", lambda _leading, peer, index: peer.lost(index))


@pytest.mark.sampled
@pytest.mark.parametrize("source", ["memory", "disk", "snapshot", "pipeline"])
@catches(ignores_rejections_of_acknowledged_entries)
def test_the_same_leader_sends_a_lost_entry_again(engine, source):
    """Wherever the leader has the entry, and also if it hears of no new connection."""
    memory = {"log_memory_bytes": 1} if source == "disk" else {}
    cluster = led_by_1(engine, log_keep_entries=0, **memory)
    term = cluster.nodes[1].state.term
    cluster.propose(1, "a", "b")
    cluster.run(100)
    if source == "snapshot":
        cluster.take_snapshot(1)
    propose_to(cluster, [1, 2], "c", "d")
    cluster.run(100)
    restart_without_the_last_entry(cluster, 3)
    cluster.heal()
    if source != "pipeline":
        cluster.tell_opened(1, 3)
    cluster.run(1000)
    assert cluster.nodes[3].applied == ["a", "b", "c", "d"]
    assert (cluster.leader(), cluster.nodes[1].state.term) == (1, term)


@catches(counts_a_lost_copy)
def test_a_lost_copy_does_not_count_for_a_commit(engine):
    """Of five nodes, three have acknowledged the entry, but only two hold it."""
    cluster = RaftCluster(5, engine=engine)
    cluster.elect(1)
    propose_to(cluster, [1, 2], "a")
    restart_without_the_last_entry(cluster, 2)
    cluster.tell_opened(1, 2)
    cluster.drop_if = lambda letter: letter.to == 2 and bool(getattr(letter.message, "entries", 0))
    cluster.settle()
    cluster.isolate([1, 3])
    cluster.tell_opened(1, 3)
    cluster.settle()
    assert cluster.terms(3) == cluster.terms(1)
    assert cluster.nodes[1].applied == []


def test_a_delayed_rejection_that_looks_like_a_loss_takes_nothing_back(engine):
    """The commit index and the follower's log stay, and one answer restores the match index."""
    cluster = led_by_1(engine)
    cluster.propose(1, "a", "b")
    cluster.run(100)
    leader = cluster.nodes[1].state
    cluster.crash(2)
    cluster.tell_opened(1, 3)
    cluster.network.clear()
    cluster.step(1, Received(3, AppendRejected(leader.term, 3, 0, 1)))
    assert (leader.commit_index, leader.leading.matches[3]) == (3, 0)
    cluster.settle()
    assert leader.leading.matches[3] == 3
    assert cluster.nodes[3].applied == ["a", "b"]
