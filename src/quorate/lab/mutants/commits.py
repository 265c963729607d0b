"""Mutants of commitment and delivery: when an entry is committed and when it is applied."""

from collections.abc import Mapping
from typing import Any

from quorate.consensus.quorum import Quorum
from quorate.consensus.raft import follower, leader
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState, Role
from quorate.lab.mutants.mutant import Group, replacing

GROUP = Group("commits")


@GROUP.mutant(Quorum, "committed", "Raft §5.3; known bug of hashicorp/raft")
def commits_with_less_than_a_majority(self: Quorum, acks: Mapping[int, int]) -> int:
    """More than half of the voters have an entry on disk before it is committed."""
    values = sorted(acks.get(voter, 0) for voter in self.configuration.voters)
    return values[(len(values) + 1) // 2]


@GROUP.mutant(
    leader,
    "advance_commit",
    "Raft §5.4.2, Fig. 8; known bug of LogCabin",
    faults=("ambush:overwritten",),
)
def commits_old_terms_by_counting(state: RaftState, leading: LeaderState) -> None:
    """Only entries of the leader's own term are committed by counting."""
    index = min(state.quorum.committed(leading.matches), state.log.last_index)
    if index > state.commit_index:
        state.commit_index = index
        leading.is_term_committed |= index >= leading.term_start_index


@GROUP.mutant(follower, "advance_commit", "Raft §5.3; known bugs of ra, cowsql/raft and openraft")
def commits_beyond_what_is_verified(state: RaftState) -> None:
    """A follower commits only what it is known to share with the leader that commits it."""
    index = min(state.following.leader_commit, state.log.last_index)
    state.commit_index = max(state.commit_index, index)


@GROUP.mutant(follower, "advance_commit", "Raft Fig. 2; known bug of PySyncObj")
def lets_the_commit_index_fall(state: RaftState) -> None:
    """The commit index never falls, whatever a new leader knows so far."""
    state.commit_index = min(state.following.leader_commit, state.following.verified_index)


@GROUP.mutant(follower, "advance_commit", "Raft §5.3; ZooKeeper's dirty reads")
def delivers_what_is_only_verified(state: RaftState) -> None:
    """A follower applies what is committed, not all that its leader sent."""
    state.commit_index = max(state.commit_index, state.following.verified_index)


@GROUP.mutant(leader, "become_leader", "Raft Fig. 3, State Machine Safety")
def delivers_twice(original: Any, state: RaftState) -> None:
    """Each entry is delivered once, also across a change of leader."""
    original(state)
    state.delivered_index = max(state.log.base_index, state.delivered_index - 1)


@GROUP.mutant(
    leader,
    "append_first_entry",
    "Raft §8; ZAB, primary integrity",
    also=[
        replacing(
            RaftState,
            "is_established",
            lambda state: state.role is Role.LEADER and not state.leading.transfer.target,
        )
    ],
)
def proposes_before_its_term_is_committed(
    original: Any, state: RaftState, leading: LeaderState
) -> None:
    """Nothing is proposed before the term's first entry is committed, and with it all before it."""
    original(state, leading)
    leading.is_term_committed = True


@GROUP.mutant(leader, "append_first_entry", "Raft §8; known bug of redisraft")
def skips_the_no_op(_state: RaftState, leading: LeaderState) -> None:
    """A leader begins its term with an entry, which alone can commit those before it."""
    leading.is_term_committed = True
