"""A cold start and the death of a leader's process cost no election timeout, in any engine."""

import random

import pytest

from quorate.consensus.engine import PeerClosed, PeerOpened, Received
from quorate.consensus.raft.messages import TermNotice
from quorate.consensus.raft.state import NEWER_EPOCH, Role
from quorate.consensus.registry import ENGINES
from quorate.consensus.settings import EngineSettings
from quorate.consensus.study.paxos.messages import Prepare
from support.raft_cluster import RaftCluster

PATIENT = EngineSettings(election_timeout_ms=60_000, heartbeat_ms=6_000)
STEP_MS = 5
BUSY_MS = 500


@pytest.fixture(params=ENGINES)
def engine(request):
    return request.param


def elects_on_a_busy_machine(cluster, rng, hints):
    """Give the hints in random order while links and disks lag; whether all follow within 10 s."""
    cluster.instant_disk = False
    link_chance, disk_chance = rng.choice((0.1, 0.2, 0.5)), rng.choice((0.1, 0.3, 0.9))
    due = [(rng.randrange(0, 25, STEP_MS), node, hint) for node, hint in hints]
    up = [node for node in cluster.nodes.values() if node.is_up]
    for passed_ms in range(0, 10_000, STEP_MS):
        for due_ms, node_id, hint in due:
            if due_ms == passed_ms:
                cluster.step(node_id, hint)
        cluster.advance(STEP_MS)
        is_calm = passed_ms >= BUSY_MS
        for node in up:
            while node.pending and (is_calm or rng.random() < disk_chance):
                cluster.persist(node.node_id)
        for link in sorted({(letter.sender, letter.to) for letter in cluster.network}):
            if is_calm or rng.random() < link_chance:
                for letter in [each for each in cluster.network if (each.sender, each.to) == link]:
                    cluster.deliver_one(cluster.network.index(letter))
        is_quiet = not cluster.network and not any(node.pending for node in up)
        if is_quiet and {node.state.leader for node in up} == {cluster.leader()} != {0}:
            return True
    return False


@pytest.mark.sampled
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("first", range(0, 250, 5))
def test_a_cold_start_waits_for_no_timeout(engine, size, first):
    """However the candidates' rounds overlap, one of them leads long before a timeout."""
    for seed in range(first, first + 5):
        cluster = RaftCluster(size, seed=seed, settings=PATIENT, engine=engine)
        hints = [(a, PeerOpened(b)) for a in cluster.nodes for b in cluster.nodes if a != b]
        is_led = elects_on_a_busy_machine(cluster, random.Random(seed), hints)
        assert is_led, f"seed {seed}:\n{cluster.describe()}"


@pytest.mark.sampled
@pytest.mark.parametrize("first", range(0, 250, 5))
def test_a_failover_waits_for_no_timeout(engine, first):
    """With four survivors, a winner can be deposed by a node whose vote it did not need."""
    for seed in range(first, first + 5):
        cluster = RaftCluster(5, seed=seed, settings=PATIENT, engine=engine)
        cluster.elect(1)
        cluster.crash(1)
        hints = [(node, PeerClosed(1)) for node in range(2, 6)]
        is_led = elects_on_a_busy_machine(cluster, random.Random(seed), hints)
        assert is_led, f"seed {seed}:\n{cluster.describe()}"


def test_a_leader_that_is_deposed_by_a_loser_leads_again(engine):
    """Node 3 has a newer epoch and a shorter log, and node 2 is loyal: only node 1 can win."""
    cluster = RaftCluster(settings=PATIENT, engine=engine)
    cluster.isolate([1, 2], [3])
    cluster.elect(1)
    cluster.step(3, Received(2, TermNotice(cluster.nodes[1].state.term + 1)))
    cluster.heal()
    cluster.tell_opened(1, 3)
    cluster.run(200)
    assert cluster.leader() == 1
    assert cluster.nodes[1].state.role_changes["leader", NEWER_EPOCH] == 1


def test_a_deposed_leader_does_not_disturb_its_successor(engine):
    """It hears of the newer epoch before it hears the new leader, and its pre-vote is refused."""
    cluster = RaftCluster(settings=PATIENT, engine=engine)
    cluster.elect(1)
    cluster.isolate([1], [2, 3])
    cluster.tell_closed(1)
    cluster.run(200)
    successor = cluster.leader()
    epoch = cluster.nodes[successor].state.term
    cluster.heal()
    cluster.step(1, Received(successor, TermNotice(epoch)))
    cluster.run(3_000)
    assert cluster.nodes[1].state.role_changes["candidate", NEWER_EPOCH]
    assert (cluster.leader(), cluster.nodes[successor].state.term) == (successor, epoch)


def test_a_leader_that_transfers_leadership_does_not_compete_with_its_target(engine):
    """The target's epoch may reach it by another way than the request for its vote."""
    cluster = RaftCluster(settings=PATIENT, engine=engine)
    cluster.elect(1)
    cluster.transfer(1, 3)
    cluster.step(1, Received(2, TermNotice(cluster.nodes[1].state.term + 1)))
    cluster.advance(200, only=[1])
    assert cluster.nodes[1].state.role is Role.FOLLOWER


def test_a_promise_to_a_candidate_that_gives_up_costs_no_timeout():
    """Paxos promises whatever the log, but node 1 gets no support for a second attempt."""
    cluster = RaftCluster(settings=PATIENT, engine="paxos")
    cluster.isolate([1], [2, 3])
    cluster.elect(2)
    cluster.propose(2, "chosen")
    cluster.run(200)
    cluster.crash(2)
    cluster.tell_closed(2)
    cluster.step(3, Received(1, Prepare(ballot=10, is_forced=False)))
    cluster.heal()
    cluster.campaign(1)
    cluster.run(300)
    assert cluster.leader() == 3
