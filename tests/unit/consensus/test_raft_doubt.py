"""Elections with nodes that cut the last group of their log (``consensus/raft/doubt.py``)."""

import pytest

from quorate.consensus.raft import codec, doubt, election, voting
from quorate.consensus.raft.messages import RepairAnswer, VoteReply
from quorate.consensus.study.engine import StudyEngine
from quorate.consensus.study.messages import Abstain
from quorate.lab.mutants.mutant import Patches
from support.mutants import catches
from support.raft_cluster import RaftCluster, add, remove


def stopped(voters: int = 3, *, behind: tuple[int, ...] = ()) -> RaftCluster:
    """All nodes are down. The write "last" is committed, and on all of them but ``behind``."""
    cluster = RaftCluster(voters)
    cluster.elect(1)
    cluster.propose(1, "first")
    cluster.run(200)
    for node in behind:
        cluster.crash(node)
    cluster.propose(1, "last")
    cluster.run(200)
    assert cluster.nodes[1].applied[-1] == "last"
    for node in range(1, voters + 1):
        if node not in behind:
            cluster.crash(node)
    return cluster


def start(cluster: RaftCluster, *nodes: int) -> None:
    for node in nodes:
        cluster.start(node)
    cluster.run(10_000)


def tear(cluster: RaftCluster, *nodes: int) -> None:
    """These nodes find a begun write of one entry, which no log has."""
    for node in nodes:
        disk = cluster.nodes[node].disk
        disk.doubted_index = disk.entries[-1].index + 1


def rot(cluster: RaftCluster, node: int) -> None:
    """This node's last entry is damaged."""
    cluster.nodes[node].disk.entries.pop()
    tear(cluster, node)


def has_healed(cluster: RaftCluster, *nodes: int) -> bool:
    found = [cluster.nodes[node] for node in nodes]
    return all(each.applied[-1:] == ["last"] and not each.disk.doubted_index for each in found)


@pytest.mark.long
@catches("votes-as-if-nothing-was-cut", "counts-votes-in-doubt-fully")
def test_a_damaged_write_is_not_voted_away():
    """Nodes 2 and 3 lack it and wait, whichever campaigns, until node 1 brings it back."""
    cluster = stopped(behind=(3,))
    rot(cluster, 2)
    start(cluster, 2, 3)
    assert cluster.leader() == 0
    assert cluster.nodes[2].engine.statistics().role == "repairing"
    start(cluster, 1)
    assert has_healed(cluster, 1, 2, 3)


def test_a_log_that_covers_the_cut_needs_no_third_node():
    """Node 1 has the entry, so the vote of node 2 counts."""
    cluster = stopped(behind=(3,))
    rot(cluster, 2)
    start(cluster, 1, 2)
    assert cluster.leader() == 1
    assert has_healed(cluster, 1, 2)


@pytest.mark.long
@catches("waits-for-ever-after-torn-writes")
def test_torn_writes_on_all_nodes_heal_once_all_are_back():
    """No log covers any cut; the best one wins when all have answered."""
    cluster = stopped(behind=(3,))
    tear(cluster, 1, 2, 3)
    start(cluster, 2, 3)
    assert cluster.leader() == 0
    start(cluster, 1)
    assert has_healed(cluster, 1, 2, 3)


def test_a_single_node_heals():
    """It is all voters."""
    cluster = stopped(1)
    tear(cluster, 1)
    start(cluster, 1)
    assert has_healed(cluster, 1)


@pytest.mark.long
def test_a_majority_without_doubt_elects_alone():
    """Three of five suffice, with one torn and one away."""
    cluster = stopped(5)
    tear(cluster, 1)
    start(cluster, 1, 2, 3, 4)
    assert has_healed(cluster, 1, 2, 3, 4)


@pytest.mark.long
def test_a_voter_under_repair_counts_as_having_answered():
    """Otherwise it would wait for a leader, and the torn node for its vote."""
    cluster = stopped()
    tear(cluster, 1)
    cluster.nodes[3].disk.lose(1)
    start(cluster, 1, 2, 3)
    assert has_healed(cluster, 1, 2, 3)


def ends_a_doubt_on_hearing_a_leader(patches: Patches) -> None:
    patches.put(doubt, "on_tick", lambda state: state.leader and state.settle_doubt())


@pytest.mark.long
@catches(ends_a_doubt_on_hearing_a_leader)
def test_the_doubt_lasts_until_the_leaders_log_is_on_disk():
    """Knowing a leader is not having its entries."""
    cluster = stopped()
    rot(cluster, 2)
    start(cluster, 1, 3)
    cluster.start(2)
    state = cluster.nodes[2].state
    state.disk.is_full = True
    cluster.run(2_000)
    assert state.leader == cluster.leader()
    assert state.doubt is not None


def test_earlier_releases_take_a_vote_in_doubt_for_one_of_another_term():
    """It has their layout, so they neither count it nor close the link."""
    plain, marked = VoteReply(5, 5, False, True), VoteReply(5, 5, False, True, is_in_doubt=True)
    assert codec.decode(codec.encode(marked)) == marked
    one, other = codec.encode(plain), codec.encode(marked)
    assert (one[:9], one[17:]) == (other[:9], other[17:])
    assert one[9:17] != other[9:17]


def counts_a_better_log_under_repair_as_consent(patches) -> None:
    answer, abstain = voting._answer, StudyEngine._on_abstain

    def consents(state, sender, message, *, granted):
        answer(state, sender, message, granted=granted)
        reply = state.out.messages[-1][1] if state.out.messages else None
        if state.repair is not None and isinstance(reply, VoteReply):
            reply.is_in_doubt = True

    patches.put(voting, "_answer", consents)
    patches.put(StudyEngine, "_on_abstain", lambda it, node, _: abstain(it, node, Abstain(0, 0)))


@pytest.mark.sampled
@pytest.mark.parametrize("engine", ["raft", "paxos", "zab"])
@catches(counts_a_better_log_under_repair_as_consent)
def test_nobody_is_elected_past_the_only_copy_on_a_node_under_repair(engine) -> None:
    """That node has acknowledged the entry, and the leader's own copy is then damaged."""
    cluster = RaftCluster(3, engine=engine)
    cluster.elect(1)
    cluster.propose(1, "first")
    cluster.run(200)
    cluster.crash(2)
    cluster.nodes[2].disk.lose(1)
    cluster.crash(3)
    cluster.start(2)
    cluster.tell_opened(1, 2)
    for step in range(30):
        if step == 15:
            cluster.propose(1, "last")
        cluster.advance(10)
        while cluster.network:
            if isinstance(cluster.network[0].message, RepairAnswer):  # the repair does not end
                cluster.network.pop(0)
            else:
                cluster.deliver_one()
    cluster.crash(1)
    cluster.crash(2)
    disk = cluster.nodes[1].disk
    disk.doubted_index = disk.entries.pop().index
    for node in (1, 2, 3):
        cluster.start(node)
    cluster.run(10_000)
    assert not cluster.leader()


# ---- during a change of members ------------------------------------------------------------------


def forgets_that_it_was_a_voter(patches) -> None:
    original = election.may_campaign

    def may_campaign(state):
        known = state.configuration, state.configuration_at(state.commit_index)
        return original(state) and any(each.may_lead(state.node_id) for each in known)

    patches.put(election, "may_campaign", may_campaign)


@pytest.mark.long
@catches(forgets_that_it_was_a_voter)
def test_a_power_failure_while_the_leader_removes_itself_heals() -> None:
    """It joined after its snapshot, and it alone has the entry that the others were writing."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.propose(1, "last")
    cluster.join(4)
    cluster.run_change(1, add(4))
    cluster.transfer(1, 4)
    cluster.run(1_000)
    cluster.change(4, "leave", remove(4))
    while 4 in cluster.nodes[4].state.configuration.members:
        cluster.deliver_one() if cluster.network else cluster.advance(10)
    for node in (1, 2, 3, 4):
        cluster.crash(node)
    cluster.network.clear()
    tear(cluster, 1, 2)
    start(cluster, 1, 2, 3, 4)
    assert has_healed(cluster, 1, 2, 3)


def growing(until) -> RaftCluster:
    """Node 1 is adding nodes 2 and 3, and its configuration is as ``until`` wants it."""
    cluster = RaftCluster(1)
    cluster.run(500)
    cluster.propose(1, "last")
    cluster.join(2)
    cluster.join(3)
    cluster.change(1, "grow", add(2, 3))
    while not until(cluster.nodes[1].state.configuration):
        cluster.deliver_one() if cluster.network else cluster.advance(10)
    return cluster


def asks_only_the_voters_that_it_knows(patches) -> None:
    patches.put(doubt, "have_all_answered", lambda state, _: state.configuration.voters == (1,))


@pytest.mark.long
@catches(asks_only_the_voters_that_it_knows)
def test_a_single_node_that_has_cut_its_growth_does_not_lead_alone() -> None:
    """The others have gone on without it, so there would be two leaders."""
    cluster = growing(lambda configuration: configuration.is_joint)
    joint_index = cluster.nodes[1].state.configurations[-1][0]
    cluster.run(500)
    cluster.crash(1)
    disk = cluster.nodes[1].disk
    disk.doubted_index = disk.entries[-1].index
    disk.entries = [entry for entry in disk.entries if entry.index < joint_index]
    cluster.isolate([1], [2, 3])
    start(cluster, 1)
    assert not cluster.nodes[1].leadership.established
    cluster.heal()
    cluster.run(10_000)
    assert has_healed(cluster, 1, 2, 3)


def waits_for_those_that_cannot_lead(patches) -> None:
    patches.put(doubt, "is_bystander", lambda *_: False)


@pytest.mark.sampled
@pytest.mark.parametrize("joiners", ["empty", "ahead"])
@catches(waits_for_those_that_cannot_lead)
def test_a_single_node_that_is_torn_while_it_grows_heals(joiners) -> None:
    """The new nodes refuse their votes: they have no log yet, or the entry that was torn."""
    cluster = growing(lambda configuration: configuration.is_planned)
    if joiners == "ahead":
        cluster.isolate([3], [1, 2])
        cluster.run(200)
        cluster.instant_disk = False
        cluster.propose(1, "torn")
        cluster.settle()
        cluster.persist(2)
        assert cluster.nodes[2].disk.entries[-1].payload == b"torn"
        cluster.instant_disk = True
        cluster.heal()
    cluster.crash(1)
    cluster.network.clear()
    tear(cluster, 1)
    start(cluster, 1)
    assert has_healed(cluster, 1)
