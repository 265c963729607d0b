"""Members that may not campaign forget a silent leader, and follow it again when it is heard."""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.raft.messages import RepairAnswer
from quorate.consensus.registry import ENGINES
from support.raft_cluster import RaftCluster

every_engine = pytest.mark.parametrize("engine", ENGINES)


def forgets_and_follows_again(cluster: RaftCluster, node: int) -> None:
    timeout_ms = cluster.settings.election_timeout_ms
    cluster.run(5 * timeout_ms)
    followed = cluster.nodes[node].leadership
    assert followed.leader == 1
    cluster.isolate([other for other in cluster.nodes if other != node], [node])
    cluster.run(timeout_ms // 2)
    assert cluster.nodes[node].leadership == followed
    cluster.run(2 * timeout_ms)
    assert cluster.nodes[node].leadership.leader == 0
    cluster.propose(1, "missed")
    cluster.heal()
    cluster.run(timeout_ms)
    assert cluster.nodes[node].leadership == followed, "without an election"
    assert cluster.nodes[node].state.commit_index == cluster.nodes[1].state.commit_index


@every_engine
def test_a_learner(engine: str) -> None:
    """It has no vote to ask for."""
    cluster = RaftCluster(learners=1, engine=engine)
    cluster.elect(1)
    forgets_and_follows_again(cluster, 4)


def test_a_witness() -> None:
    """It serves no clients, but its status names the leader."""
    cluster = RaftCluster(configuration=Configuration((1, 2, 3), witnesses=(3,)))
    cluster.elect(1)
    forgets_and_follows_again(cluster, 3)


@every_engine
def test_a_voter_under_repair(engine: str) -> None:
    """It serves clients before its repair has ended."""
    cluster = RaftCluster(engine=engine)
    cluster.elect(1)
    cluster.propose(1, "lost")
    cluster.crash(3)
    cluster.nodes[3].disk.lose(1)
    cluster.drop_if = lambda letter: isinstance(letter.message, RepairAnswer)
    cluster.start(3)
    forgets_and_follows_again(cluster, 3)
    assert cluster.nodes[3].state.repair is not None
