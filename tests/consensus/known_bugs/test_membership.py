"""Known bugs 31 to 42, and 65 again: membership. The list is docs/internals/known-bugs.md.

Some scenarios ask for changes as a user would; where that cannot lead to the situation in which
others failed, they put configuration entries into logs by hand.
"""

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import ChangeOutcome, Received
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft import election, engine, leader, membership, voting
from quorate.consensus.raft.codec import encode_hard_state
from quorate.consensus.raft.leader_state import LeaderState, Round
from quorate.consensus.raft.messages import Append, AppendReply, VoteReply, VoteRequest
from quorate.consensus.raft.state import RaftState, Role
from quorate.consensus.settings import EngineSettings
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import (
    batch,
    configuration_entry,
    offer,
    sent,
    settle_with_disks,
)
from support.mutants import catches
from support.raft_cluster import RaftCluster, add, remove, replace

THREE = Configuration.of([1, 2, 3])
FOUR = Configuration.of([1, 2, 3, 4])
JOINT = Configuration((1, 2), (), (1, 2, 3))
"""On the way from three voters to two: node 3 counts in the outgoing half only."""


def started_with(node: int, *entries: Entry) -> RaftCluster:
    """A cluster of three in which one node holds these entries, none known to be committed."""
    cluster = RaftCluster(3)
    cluster.crash(node)
    cluster.nodes[node].disk.entries = list(entries)
    cluster.nodes[node].disk.hard_state = encode_hard_state(entries[-1].epoch, 0)
    cluster.start(node)
    return cluster


def forced_candidate(cluster: RaftCluster, node: int) -> None:
    """Make the node a candidate of the next term whose own vote is on disk."""
    cluster.nodes[node].state.timer.deadline_ms = 0
    cluster.campaign(node)
    term = cluster.nodes[node].state.term + 1
    for voter in cluster.nodes[node].state.configuration.members:
        if voter != node:
            reply = VoteReply(term - 1, term, is_pre_vote=True, is_granted=True)
            cluster.step(node, Received(voter, reply))
    assert cluster.nodes[node].state.role is Role.CANDIDATE


@catches("counts-by-the-committed-configuration")
def test_kb_32_a_configuration_counts_from_the_log_not_from_apply() -> None:
    """Two nodes that hold the same log count alike, whatever each of them has applied so far."""
    cluster = RaftCluster(3)
    offer(cluster, 1, 0, configuration_entry(1, 1, FOUR))
    state = cluster.nodes[2].state
    assert state.commit_index == 0
    assert state.configuration == FOUR
    assert state.quorum.committed({1: 1, 2: 1}) == 0, "two of four are no majority"


def learners_do_not_vote(patches: Patches) -> None:
    answer = voting.on_vote_request

    def only_voters(state: RaftState, sender: int, message: VoteRequest) -> None:
        if state.configuration.is_voter(state.node_id):
            answer(state, sender, message)

    patches.put_item(engine._ON_MESSAGE, VoteRequest, only_voters)


@catches(learners_do_not_vote)
def test_kb_33_a_learner_votes_when_asked() -> None:
    """A promoted node may not know it yet; refusing would leave nobody to elect."""
    cluster = RaftCluster(2, learners=1)
    for candidate, granted in ((1, True), (2, False)):
        cluster.network.clear()
        request = VoteRequest(1, 0, 0, is_pre_vote=False, is_forced=False)
        cluster.step(3, Received(candidate, request))
        reply = VoteReply(1, 1, is_pre_vote=False, is_granted=granted, is_in_doubt=not granted)
        assert sent(cluster, 3) == [reply]


def loses_the_outgoing_half_on_disk(patches: Patches) -> None:
    decode = Configuration.decode.__func__

    def simple(cls: type[Configuration], data: bytes) -> Configuration:
        return Configuration(decode(cls, data).voters)

    patches.put(Configuration, "decode", classmethod(simple))


@catches(loses_the_outgoing_half_on_disk)
def test_kb_35_a_restart_restores_both_halves_of_a_joint_configuration() -> None:
    """What decided before the restart decides after it: a majority of each half."""
    cluster = RaftCluster(3)
    offer(cluster, 1, 0, configuration_entry(1, 1, JOINT))
    cluster.crash(2)
    cluster.start(2)
    state = cluster.nodes[2].state
    assert state.configuration == JOINT
    assert state.quorum.committed({2: 1, 3: 1}) == 0, "the incoming half lacks node 1"
    assert state.quorum.committed({1: 1, 2: 1}) == 1


def only_incoming_voters_campaign(patches: Patches) -> None:
    patches.put(Configuration, "is_voter", lambda self, node_id: node_id in self.voters)


@catches(only_incoming_voters_campaign)
def test_kb_36_a_member_of_the_outgoing_half_counts_its_own_vote() -> None:
    """A leader on its way out may be the only one who can lead: it votes for itself and wins."""
    cluster = RaftCluster(configuration=JOINT)
    cluster.prepare(3, [1, 1])
    cluster.campaign(3)
    while cluster.network and cluster.nodes[3].state.role is not Role.LEADER:
        cluster.deliver_one()
    assert cluster.nodes[3].state.role is Role.LEADER
    cluster.crash(2)
    cluster.settle()
    assert not cluster.leader(), "one of two is no majority of the incoming half"
    cluster.start(2)
    cluster.run(1000)
    assert "n3 leads, established t2" in cluster.notes


def only_voters_in_force_campaign(patches: Patches) -> None:
    patches.put(election, "may_campaign", lambda state: state.configuration.is_voter(state.node_id))


@catches(only_voters_in_force_campaign)
def test_kb_37_a_voter_of_the_committed_configuration_may_campaign() -> None:
    """A removal that never commits must not silence the removed; once committed, it does."""
    cluster = RaftCluster(3)
    offer(cluster, 1, 0, configuration_entry(1, 1, Configuration.of([1, 3])))
    cluster.campaign(2)
    assert cluster.nodes[2].state.role is Role.PRE_CANDIDATE
    offer(cluster, 1, 1, commit=1)
    cluster.campaign(2)
    assert cluster.nodes[2].state.role is Role.FOLLOWER


def leads_by_the_bootstrap_configuration(patches: Patches) -> None:
    become_leader = leader.become_leader

    def forget_and_lead(state: RaftState) -> None:
        del state.configurations[1:]
        become_leader(state)

    patches.put(leader, "become_leader", forget_and_lead)


@catches(leads_by_the_bootstrap_configuration)
def test_kb_38_a_new_leader_counts_by_its_predecessors_uncommitted_configuration() -> None:
    """An inherited configuration is in force from the first moment of the new leadership."""
    cluster = started_with(1, batch(1, 1), configuration_entry(2, 1, FOUR))
    forced_candidate(cluster, 1)
    cluster.step(1, Received(2, VoteReply(2, 2, is_pre_vote=False, is_granted=True)))
    assert cluster.nodes[1].state.role is Role.CANDIDATE, "two of four elect nobody"
    cluster.step(1, Received(3, VoteReply(2, 2, is_pre_vote=False, is_granted=True)))
    state = cluster.nodes[1].state
    assert state.role is Role.LEADER
    assert sorted(state.leading.progress) == [2, 3, 4]
    assert not state.leading.change.leaving
    cluster.step(1, Received(2, AppendReply(2, 3)))
    assert state.commit_index == 0, "two of four commit nothing"
    cluster.step(1, Received(4, AppendReply(2, 3)))
    assert state.commit_index == 3


@catches("keeps-a-truncated-configuration")
def test_kb_39_an_overwritten_change_gives_back_index_and_configuration() -> None:
    """What replaces a configuration entry sits at its index, and the old configuration is back."""
    cluster = RaftCluster(3)
    offer(cluster, 1, 0, batch(1, 1), configuration_entry(2, 1, FOUR), batch(3, 1))
    offer(cluster, 2, 1, batch(2, 2), batch(3, 2))
    state = cluster.nodes[2].state
    assert [(entry.index, entry.epoch) for entry in state.log.entries] == [(1, 1), (2, 2), (3, 2)]
    assert (state.configuration, state.quorum.configuration) == (THREE, THREE)


@catches("keeps-a-truncated-configuration")
def test_kb_40_truncation_takes_the_configuration_with_it() -> None:
    """With its entry goes the change; a later change goes, an earlier one stays."""
    cluster = RaftCluster(3)
    offer(cluster, 1, 0, configuration_entry(1, 1, FOUR), configuration_entry(2, 1, JOINT))
    offer(cluster, 2, 1, batch(2, 2))
    assert cluster.nodes[2].state.configuration == FOUR
    assert cluster.nodes[2].state.quorum.configuration == FOUR
    cluster.crash(2)
    cluster.start(2)
    assert cluster.nodes[2].state.configuration == FOUR


@catches("keeps-a-truncated-configuration")
def test_kb_41_a_rollback_reaches_a_configuration_that_is_compacted() -> None:
    """The configuration to go back to may live in the snapshot alone."""
    cluster = RaftCluster(3, settings=EngineSettings(log_keep_entries=0))
    offer(cluster, 1, 0, configuration_entry(1, 1, FOUR), batch(2, 1), commit=2)
    cluster.take_snapshot(2)
    offer(cluster, 1, 2, configuration_entry(3, 1, JOINT))
    for restart in (False, True):
        if restart:
            cluster.crash(2)
            cluster.start(2)
        assert cluster.nodes[2].state.log.base_index == 2
        assert cluster.nodes[2].state.configuration == JOINT
    offer(cluster, 2, 2, batch(3, 2))
    assert cluster.nodes[2].state.configuration == FOUR


# ---- asked for as a user would -----------------------------------------------------------------


@catches("changes-members-before-its-term-is-committed")
def test_kb_31_no_change_before_an_entry_of_the_own_term_is_committed() -> None:
    """A leader that does not know yet what its predecessors committed changes nothing."""
    cluster = RaftCluster(3)
    cluster.drop_if = lambda letter: isinstance(letter.message, Append)
    cluster.campaign(1)
    cluster.settle()
    assert cluster.nodes[1].state.role is Role.LEADER
    cluster.change(1, "early", remove(3))
    assert cluster.outcome("early") is ChangeOutcome.REFUSED
    assert cluster.nodes[1].state.configuration == THREE
    cluster.drop_if = lambda _: False
    cluster.run(200)
    assert cluster.run_change(1, remove(3)) is ChangeOutcome.DONE, "a moment later it may"


def drops_who_is_left_with_the_leaders_own_commit(patches: Patches) -> None:
    def leave(state: RaftState, leading: LeaderState) -> None:
        state.become_follower(state.term, 0)

    follow = membership.follow_members

    def follow_and_leave(state: RaftState, leading: LeaderState) -> None:
        follow(state, leading)
        if not state.configuration.is_voter(state.node_id):
            leave(state, leading)

    patches.put(membership, "follow_members", follow_and_leave)


@catches(drops_who_is_left_with_the_leaders_own_commit)
def test_kb_34_removing_the_leader_of_two_strands_nobody() -> None:
    """It stays until the other one has its removal; the other one leads alone, at once."""
    cluster = RaftCluster(2)
    cluster.elect(1)
    assert cluster.run_change(1, remove(1)) is ChangeOutcome.DONE
    cluster.settle()
    cluster.crash(1)
    cluster.run(100)
    assert cluster.leader() == 2
    cluster.propose(2, "alone")
    assert cluster.nodes[2].applied == ["alone"]


def leaves_the_joint_state_at_every_commit(patches: Patches) -> None:
    on_commit = membership.on_commit

    def again(state: RaftState, leading: LeaderState) -> None:
        on_commit(state, leading)
        leading.change.is_open = True
        if not state.configuration.is_changing:
            membership.append(state, leading, state.configuration)

    patches.put(membership, "on_commit", again)


@catches(leaves_the_joint_state_at_every_commit)
def test_kb_35_the_joint_configuration_is_left_once() -> None:
    """However many commits follow, and whoever leads: one entry ends it."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.change(1, "less", remove(3))
    for number in range(10):
        cluster.propose(1, f"{number}")
        cluster.settle(200)
    cluster.transfer(1, 2)
    cluster.run(500)
    kinds = [entry.kind for entry in cluster.nodes[2].state.log.entries]
    assert kinds.count(EntryKind.CONFIGURATION) == 3, "the first of all, joint, settled"


def promotes_at_once(patches: Patches) -> None:
    def ready(state: RaftState, leading: LeaderState, _peer: object, turn: Round) -> str:
        turn.is_ready = state.role is Role.LEADER
        return ""

    patches.put(membership, "_check_catch_up", ready)


@catches(promotes_at_once)
def test_kb_42_who_counts_as_a_voter_has_stored_that_it_belongs() -> None:
    """Whatever it votes after that survives a restart, with the knowledge that it may vote."""
    cluster = RaftCluster(3, instant_disk=False)
    cluster.campaign(1)
    settle_with_disks(cluster, 1, 2, 3)
    cluster.join(4)
    cluster.change(1, "swap", replace(3, 4))
    for _ in range(60):
        cluster.advance(10)
        settle_with_disks(cluster, 1, 2, 3)  # the disk of the new one stands still
        assert not cluster.nodes[1].state.configuration.is_voter(4)
    for _ in range(10):
        cluster.advance(10)
        settle_with_disks(cluster, 1, 2, 3, 4)
    assert cluster.outcome("swap") is ChangeOutcome.DONE
    cluster.crash(4)
    cluster.start(4)
    assert cluster.nodes[4].state.configuration.is_voter(4)


@catches("decides-with-the-new-majority-alone")
def test_kb_65_a_minority_cannot_make_itself_a_cluster() -> None:
    """A leader that was cut off removes the others: that needs a majority of them, and fails."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    cluster.isolate([1], [2, 3])
    cluster.change(1, "alone", remove(2, 3))
    cluster.propose(1, "lost")
    cluster.settle()
    assert cluster.nodes[1].applied == []
    cluster.run(3000)
    leader_now = cluster.leader()
    assert leader_now in (2, 3)
    cluster.propose(leader_now, "kept")
    cluster.heal()
    cluster.run(2000)
    assert [cluster.nodes[node].applied for node in (1, 2, 3)] == [["kept"]] * 3
    assert cluster.nodes[1].state.configuration == THREE


def test_kb_65_a_node_that_comes_back_is_brought_up_to_date_first() -> None:
    """Removed and added again on its old disk, it has no vote before it has the log."""
    cluster = RaftCluster(3)
    cluster.elect(1)
    assert cluster.run_change(1, remove(3)) is ChangeOutcome.DONE
    cluster.run(2000)
    cluster.crash(3)
    cluster.propose(1, "a", "b")
    cluster.settle()
    cluster.start(3)
    assert cluster.run_change(1, add(3)) is ChangeOutcome.DONE
    assert cluster.nodes[3].applied == ["a", "b"]
