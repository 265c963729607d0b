"""A node that starts again takes no part until running peers could have told it of a revert."""

from copy import deepcopy
from dataclasses import replace

import pytest

from quorate.consensus.engine import Mark, Marks, PeerOpened, Received
from quorate.consensus.entry import Damage
from quorate.consensus.member_change import Change, MemberRole, NewMember
from quorate.consensus.raft import forgetting, start_wait
from quorate.consensus.raft.messages import Reminder
from quorate.consensus.settings import EngineSettings
from support.mutants import catches
from support.raft_cluster import ClusterHistory, RaftCluster

WAIT_MS = 2_500


def led(voters=3, **settings):
    cluster = RaftCluster(voters, settings=EngineSettings(start_wait_ms=WAIT_MS, **settings))
    cluster.elect(1)
    cluster.run(100)
    return cluster


def restart(cluster, *nodes, disk=None):
    for node in nodes:
        if cluster.nodes[node].is_up:
            cluster.crash(node)
        if disk is not None:
            cluster.nodes[node].disk = disk
            cluster.history = ClusterHistory()  # it would report the fault itself
        cluster.start(node)


def link(cluster, node, *others):
    for other in others:
        cluster.tell_opened(node, other)
    cluster.settle()


def grow(cluster, add, remove):
    cluster.join(add)
    cluster.run_change(1, Change(add=(NewMember(add, MemberRole.VOTER),), remove=(remove,)))
    assert sorted(cluster.nodes[1].state.configuration.members).count(add) == 1


def waits(cluster, node):
    return cluster.nodes[node].state.start_wait is not None


def greets_only_as_leader(patches):
    greet = forgetting.greet
    patches.put(forgetting, "greet", lambda state, node: state.leading and greet(state, node))


@pytest.mark.long
@catches("takes-part-at-once", "waits-without-listening", greets_only_as_leader)
def test_a_reverted_node_elects_nobody_with_a_removed_node():
    """The current members dial it late, are unknown to it, and have no leader."""
    cluster = led()
    copy = deepcopy(cluster.nodes[1].disk)
    cluster.crash(2)
    grow(cluster, 4, 2)
    cluster.crash(3)
    grow(cluster, 5, 3)
    state = cluster.nodes[1].state
    cluster.step(4, Marks(((1, Mark(state.term, state.commit_index)),)))
    cluster.crash(1)
    cluster.crash(5)
    cluster.isolate([1, 2], [4])
    restart(cluster, 2)
    cluster.run(2 * WAIT_MS)
    restart(cluster, 1, disk=copy)
    link(cluster, 1, 2)
    cluster.run(WAIT_MS - 100)
    assert cluster.leader() == 0
    cluster.heal()
    cluster.step(4, PeerOpened(1))
    reminders = [each.message for each in cluster.network if isinstance(each.message, Reminder)]
    assert reminders
    engine = cluster.nodes[1].engine
    engine.step(Received(4, reminders[0]))
    assert engine.take().denial is not None


@catches("takes-part-at-once", "trusts-the-first-peer")
def test_a_waiting_node_acknowledges_nothing():
    """The leader that it reaches first may be one that it has helped to depose."""
    cluster = led()
    copy = deepcopy(cluster.nodes[2].disk)
    restart(cluster, 2, disk=copy)
    cluster.isolate([1, 2], [3])
    link(cluster, 2, 1)
    committed = cluster.nodes[1].state.commit_index
    cluster.propose(1, "a")
    cluster.run(300)
    assert cluster.nodes[1].state.commit_index == committed


@catches("trusts-peers-that-start-too")
def test_members_that_were_all_reverted_do_not_end_each_others_wait():
    """They look like a cluster after a power failure, and know none of the later members."""
    cluster = led()
    copies = {node: deepcopy(cluster.nodes[node].disk) for node in (1, 2, 3)}
    grow(cluster, 4, 3)
    cluster.isolate([1, 2, 3], [4])
    for node, copy in copies.items():
        restart(cluster, node, disk=copy)
    link(cluster, 1, 2, 3)
    link(cluster, 2, 3)
    cluster.run(WAIT_MS - 100)
    assert all(waits(cluster, node) for node in copies)


@catches("trusts-peers-that-start-too")
@pytest.mark.parametrize("is_told", [False, True], ids=["unaware", "under repair"])
def test_a_reverted_member_whose_wait_is_over_does_not_end_another_ones(is_told):
    """The third is a removed node that has heard no leader since the copies were made."""
    cluster = led()
    copies = {node: deepcopy(cluster.nodes[node].disk) for node in (1, 2)}
    cluster.isolate([3], [1, 2, 4])
    grow(cluster, 4, 3)
    cluster.crash(1)
    if is_told:
        copies[2].damage = Damage(is_hard_state_known=True, reason="told", is_reverted=True)
    restart(cluster, 2, disk=copies[2])
    cluster.isolate([1], [2], [3], [4])
    cluster.run(2 * WAIT_MS)
    cluster.nodes[2].state.timer.is_fresh = not is_told  # a node under repair may follow a leader
    cluster.heal()
    cluster.isolate([1, 2, 3], [4])
    restart(cluster, 1, disk=copies[1])
    link(cluster, 1, 2, 3)
    assert waits(cluster, 1)


@pytest.mark.parametrize(("running", "waited_ms"), [((1, 2, 3), WAIT_MS), ((1, 2), 12_000)])
def test_a_long_election_timeout_counts_only_while_a_member_is_silent(running, waited_ms):
    """That member may be a leader with a lease."""
    cluster = led(election_timeout_ms=10_000)
    cluster.crash(3)
    restart(cluster, *running)
    link(cluster, *running)
    link(cluster, *running[1:])
    cluster.run(waited_ms - 100)
    assert waits(cluster, 1)
    cluster.run(200)
    assert cluster.leader() != 0


def test_the_wait_ends_when_every_other_member_has_spoken():
    """So a rolling restart takes no longer."""
    cluster = led()
    leader = cluster.leader()
    follower = 1 + leader % 3
    restart(cluster, follower)
    link(cluster, follower, leader, 6 - leader - follower)
    cluster.run(cluster.settings.heartbeat_ms + 10)
    state = cluster.nodes[follower].state
    assert state.leader == leader
    assert not any(state.role_changes.values())


def test_a_majority_elects_a_leader_as_soon_as_the_wait_is_over():
    """A member that is down costs the wait, and no election timeout after it."""
    cluster = led()
    cluster.crash(3)
    restart(cluster, 1, 2)
    link(cluster, 1, 2)
    cluster.run(WAIT_MS)
    assert cluster.leader() == 0
    cluster.run(100)
    assert cluster.leader() != 0


def ignores_the_setup(patches):
    patches.put(forgetting, "setup_of", lambda _: 0)


@catches(ignores_the_setup)
def test_a_member_with_another_configuration_does_not_end_the_wait():
    """It may have no record yet, while a member that this node does not know has one."""
    cluster = led()
    copy = deepcopy(cluster.nodes[2].disk)
    grow(cluster, 4, 3)
    cluster.isolate([1, 2, 3], [4])
    restart(cluster, 2, disk=copy)
    cluster.nodes[2].state.start_wait.unheard.discard(3)
    cluster.nodes[1].state.leading.progress[2].match_index = 0
    link(cluster, 2, 1)
    assert waits(cluster, 2)


@pytest.mark.long
@catches(ignores_the_setup, "takes-part-at-once")
def test_a_lease_promise_outlives_a_restart_without_leases():
    """The other follower has no leases any more either, and would win with that vote."""
    cluster = RaftCluster(
        settings=EngineSettings(start_wait_ms=WAIT_MS, lease_reads=True, promise_ms=500)
    )
    cluster.run(2 * WAIT_MS)
    leader = cluster.leader()
    one, other = (node for node in cluster.nodes if node != leader)
    cluster.settings = replace(cluster.settings, lease_reads=False)
    restart(cluster, other)
    cluster.run(2 * WAIT_MS)
    cluster.get_lease(leader)
    restart(cluster, one)
    cluster.step(leader, PeerOpened(one))
    del cluster.network[1:]  # its reminder arrives, but no heartbeat
    cluster.settle()
    cluster.isolate([leader], [one, other])
    link(cluster, one, other)
    cluster.tell_closed(leader)
    until_ms = cluster.nodes[leader].engine.statistics().lease_until_ms
    assert until_ms > cluster.now_ms + 200
    cluster.run(until_ms - cluster.now_ms - 10)
    assert cluster.leader() == leader


def counts_a_pause(patches):
    patches.put(start_wait, "_STEPS_MIN", 1)


@catches(counts_a_pause)
@pytest.mark.parametrize("ticks_before", [0, 1])
def test_a_process_that_stands_still_keeps_waiting(ticks_before):
    """It has heard nobody while it loaded a large snapshot, or was paused."""
    cluster = led()
    restart(cluster, 2)
    cluster.advance(10 * ticks_before, only=[2])
    cluster.advance(4 * WAIT_MS, only=[2], step_ms=2 * WAIT_MS)
    assert waits(cluster, 2)


@catches("takes-part-at-once")
def test_a_sole_voter_that_starts_again_waits():
    """Its copy may be from before the cluster grew, whatever a learner says. A new one does not."""
    cluster = RaftCluster(1, learners=1, settings=EngineSettings(start_wait_ms=WAIT_MS))
    cluster.run(20)
    assert cluster.leader() == 1
    restart(cluster, 1)
    link(cluster, 1, 2)
    cluster.run(WAIT_MS)
    assert cluster.leader() == 0
    engine = cluster.nodes[1].engine
    engine.step(Received(3, Reminder(1, 1, 9, 0)))  # from a member that it does not know
    assert engine.take().denial is not None
    cluster.run(50)
    assert cluster.leader() == 1


def test_a_leader_names_the_mark_of_a_member_that_it_has_repaired_before():
    """While that repair lasted, it expected nothing of the member."""
    cluster = led()
    mark = Mark(cluster.nodes[1].state.term, cluster.nodes[1].state.commit_index)
    cluster.step(1, Marks(((2, mark),)))
    cluster.nodes[1].state.leading.progress[2].is_repairing = True
    cluster.step(1, PeerOpened(2))
    [reminder] = [each.message for each in cluster.network if isinstance(each.message, Reminder)]
    assert (reminder.epoch, reminder.index) == mark
