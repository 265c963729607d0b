"""Witnesses: a write that one confirms is on a majority of disks, and comes back from there."""

import pytest

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import ChangeOutcome
from quorate.consensus.entry import WITHHELD_BODY, EntryKind
from quorate.consensus.member_change import Change, MemberRole, NewMember
from quorate.consensus.raft import doubt, sending, snapshots, witness
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState
from quorate.consensus.settings import EngineSettings
from quorate.errors import UsageError
from quorate.lab.mutants.mutant import Patches
from support.known_bugs import settle_with_disks
from support.mutants import catches
from support.raft_cluster import RaftCluster, add, remove


def with_witness(**settings: int) -> RaftCluster:
    """n1 and n2 keep data, n3 is a witness; n1 leads."""
    configuration = Configuration.of([1, 2, 3], witnesses=[3])
    cluster = RaftCluster(configuration=configuration, settings=EngineSettings(**settings))
    cluster.elect(1)
    return cluster


def without_n2(*writes: str, **settings: int) -> RaftCluster:
    """n2 is down, and has missed these writes."""
    cluster = with_witness(**settings)
    cluster.run(200)
    cluster.crash(2)
    for write in writes:
        cluster.propose(1, write)
        cluster.run(200)
    return cluster


def withholds_everything(patches: Patches) -> None:
    patches.put(witness, "safe_index", lambda state, _: state.log.last_index)


def tells_a_witness_every_commit(patches: Patches) -> None:
    patches.put(witness, "commit_told", lambda state, *_: state.commit_index)


def never_stands_in(patches: Patches) -> None:
    patches.put(witness, "can_supply", lambda *_: False)


@catches(withholds_everything, tells_a_witness_every_commit, never_stands_in)
def test_a_write_that_a_witness_confirmed_survives_the_leaders_disk() -> None:
    """The witness has taken a snapshot and restarted meanwhile."""
    cluster = without_n2("a", "b", log_keep_entries=0)
    assert cluster.nodes[1].applied == ["a", "b"]
    cluster.take_snapshot(3)
    cluster.crash(1)
    cluster.crash(3)
    cluster.start(2)
    cluster.start(3)
    cluster.run(3000)
    assert cluster.nodes[2].leadership.established
    assert cluster.nodes[2].applied == ["a", "b"]


def withholds_nothing(patches: Patches) -> None:
    patches.put(witness, "withheld", lambda entries, _: entries)


@catches(withholds_nothing)
def test_a_witness_is_not_sent_what_both_voters_have() -> None:
    """One that joins or returns gets only the places of old entries."""
    cluster = with_witness()
    cluster.crash(3)
    cluster.propose(1, "old")
    cluster.run(200)
    cluster.start(3)
    cluster.run(500)
    assert cluster.nodes[3].disk.entries[-1].kind == EntryKind.WITHHELD


def sends_what_it_lacks(patches: Patches) -> None:
    patches.put(sending, "_lacks_data_for", lambda *_: False)


@catches(sends_what_it_lacks)
def test_a_stand_in_sends_no_withheld_entry_to_a_member_with_data() -> None:
    """A learner that is far behind waits for the next leader."""
    configuration = Configuration.of([1, 2, 3], [4], witnesses=[3])
    cluster = RaftCluster(configuration=configuration)
    cluster.elect(1)
    cluster.crash(3)
    cluster.crash(4)
    cluster.propose(1, "withheld")
    cluster.run(200)
    cluster.start(3)
    cluster.run(500)
    cluster.crash(2)
    cluster.propose(1, "kept")
    cluster.run(200)
    cluster.crash(1)
    cluster.start(2)
    cluster.start(4)
    cluster.run(3000)
    assert cluster.nodes[4].applied == ["withheld", "kept"]


def lets_a_witness_stand_aside(patches: Patches) -> None:
    patches.put(doubt, "is_bystander", lambda state, _: witness.is_witness(state))


@catches(lets_a_witness_stand_aside)
def test_a_write_that_rots_on_the_leader_comes_back_from_the_witness() -> None:
    """The two voters do not agree to go on without it."""
    cluster = without_n2("last")
    cluster.crash(1)
    disk = cluster.nodes[1].disk
    disk.doubted_index = disk.entries.pop().index
    cluster.start(1)
    cluster.start(2)
    cluster.run(10_000)
    assert cluster.nodes[2].applied == ["last"]


def test_a_witness_gives_back_an_entry_that_only_it_has() -> None:
    """It would otherwise refuse its vote to everybody for ever."""
    configuration = Configuration.of([1, 2], witnesses=[2])
    cluster = RaftCluster(configuration=configuration, instant_disk=False)
    cluster.campaign(1)
    settle_with_disks(cluster, 1, 2)
    cluster.propose(1, "early")
    settle_with_disks(cluster, 2)
    cluster.crash(1)
    cluster.start(1)
    cluster.tell_opened(1, 2)
    for _ in range(200):
        cluster.advance(10)
        settle_with_disks(cluster, 1, 2)
    assert cluster.leader() == 1
    cluster.propose(1, "kept")
    settle_with_disks(cluster, 1, 2)
    assert cluster.nodes[1].applied == ["early", "kept"]


def lets_a_witness_lead(patches: Patches) -> None:
    patches.put(Configuration, "may_lead", Configuration.is_voter)


@catches(lets_a_witness_lead)
def test_a_witness_that_keeps_nothing_never_campaigns() -> None:
    """Whatever it hears or does not hear, it has nothing to lead with."""
    cluster = with_witness()
    cluster.crash(1)
    cluster.crash(2)
    cluster.tell_closed(1)
    cluster.run(5000)
    assert cluster.nodes[3].state.term == 1
    cluster.start(2)
    cluster.run(5000)
    assert cluster.leader() == 2, "but it votes"
    term = cluster.nodes[2].state.term
    cluster.transfer(2, 3)
    cluster.run(100)
    assert (cluster.leader(), cluster.nodes[2].state.term) == (2, term)


def sends_a_witness_the_whole_snapshot(patches: Patches) -> None:
    read_next = snapshots.read_next

    def read_all(state: RaftState, leading: LeaderState, peer) -> None:  # type: ignore[no-untyped-def]
        is_witness, peer.is_witness = peer.is_witness, False
        read_next(state, leading, peer)
        peer.is_witness = is_witness

    patches.put(snapshots, "read_next", read_all)


@catches(sends_a_witness_the_whole_snapshot)
def test_a_witness_that_is_far_behind_needs_no_snapshot() -> None:
    """It gets the position and the configuration; there is no body."""
    cluster = with_witness(log_keep_entries=0)
    cluster.crash(3)
    cluster.propose(1, *"abc")
    cluster.settle()
    cluster.take_snapshot(1)
    load = "_load"  # the state machine of this test bench cannot read an empty body
    setattr(cluster, load, lambda node, meta: setattr(node, "applied_index", meta.index))
    cluster.start(3)
    cluster.run(500)
    assert cluster.nodes[3].disk.snapshot_data == WITHHELD_BODY
    assert cluster.nodes[3].state.commit_index == cluster.nodes[1].state.commit_index


def test_witnesses_are_always_fewer_than_a_majority() -> None:
    """Else a majority could commit what nobody has."""
    with pytest.raises(UsageError, match="a majority could hold no data"):
        Configuration.of([1, 2, 3], witnesses=[2, 3])
    cluster = with_witness()
    assert cluster.run_change(1, add(4, role=MemberRole.WITNESS)) is ChangeOutcome.ACCEPTED
    cluster = with_witness()
    assert cluster.run_change(1, remove(2)) is ChangeOutcome.DONE, "one of two"
    assert cluster.run_change(1, remove(1)) is ChangeOutcome.REFUSED
    swap = Change(add=(NewMember(4, MemberRole.WITNESS),), remove=(1,))
    assert cluster.run_change(1, swap) is ChangeOutcome.REFUSED
