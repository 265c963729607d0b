"""Mutants of elections: granting, counting and persisting votes."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Recovered
from quorate.consensus.log import Log
from quorate.consensus.quorum import Quorum, VoteResult
from quorate.consensus.raft import election, engine, voting
from quorate.consensus.raft.disk_state import DiskState
from quorate.consensus.raft.messages import Append, Heartbeat, VoteReply
from quorate.consensus.raft.state import RaftState, Role
from quorate.lab.mutants.mutant import Group, replacing

GROUP = Group("elections")


def _result(state: RaftState) -> VoteResult:
    needed = len(state.configuration.voters) // 2 + 1
    won = sum(state.campaign.votes.values()) >= needed
    return VoteResult.WON if won else VoteResult.PENDING


@GROUP.mutant(
    election,
    "record_vote",
    "Raft §5.2; known bug of PySyncObj",
    faults=("ambush:told-twice",),
    also=[replacing(election, "vote_result", _result)],
)
def counts_answers_instead_of_voters(state: RaftState, voter: int, *, granted: bool) -> None:
    """A voter counts once, however often its answer arrives."""
    state.campaign.votes[voter + 1000 * len(state.campaign.votes)] = granted


@GROUP.mutant(Quorum, "vote_result", "Raft §5.2")
def wins_with_less_than_a_majority(self: Quorum, votes: Mapping[int, bool]) -> VoteResult:
    """More than half of the voters elect a leader, not half of them."""
    voters = self.configuration.voters
    granted = sum(votes.get(voter, False) for voter in voters)
    return VoteResult.WON if granted >= len(voters) // 2 else VoteResult.PENDING


def _set_vote(self: RaftState, term: int, voted_for: int) -> None:
    self.term, self.voted_for, self.disk.is_hard_dirty = term, voted_for, True


@GROUP.mutant(
    voting, "can_vote_for", "Raft §5.2", also=[replacing(RaftState, "set_vote", _set_vote)]
)
def votes_for_everybody(state: RaftState, _candidate: int, term: int) -> bool:
    """A node gives one vote in a term."""
    return term == state.term and state.role not in (Role.CANDIDATE, Role.LEADER)


@GROUP.mutant(voting, "is_log_acceptable", "Raft §5.4.1")
def votes_for_outdated_logs(_state: RaftState, _message: Any) -> bool:
    """A node votes only for a log that is at least as up to date as its own."""
    return True


@GROUP.mutant(Log, "is_up_to_date", "Raft §5.4.1", faults=("ambush:overwritten",))
def prefers_long_logs_to_new_ones(self: Log, last_index: int, last_epoch: int) -> bool:
    """Of two logs the one with the later last term is more up to date, however short it is."""
    return (last_index, last_epoch) >= (self.last_index, self.last_epoch)


@GROUP.mutant(Log, "is_up_to_date", "Raft §5.4.1; known bug of openraft")
def takes_one_good_coordinate_for_enough(self: Log, last_index: int, last_epoch: int) -> bool:
    """Last term and last index are compared lexicographically, not independently."""
    return last_index >= self.last_index or last_epoch >= self.last_epoch


@GROUP.mutant(
    Log, "is_up_to_date", "Raft §5.4.1; known bug of hashicorp/raft", faults=("ambush:last-two",)
)
def refuses_logs_that_are_shorter_or_older(self: Log, last_index: int, last_epoch: int) -> bool:
    """A shorter log with a later last term gets the vote; otherwise no candidate may win."""
    return last_index >= self.last_index and last_epoch >= self.last_epoch


@GROUP.mutant(RaftState, "set_vote", "Raft Fig. 2; known bug of PySyncObj")
def loses_the_vote_on_restart(self: RaftState, term: int, voted_for: int) -> None:
    """Term and vote are on disk and come back after a restart."""
    self.term, self.voted_for = term, voted_for


@GROUP.mutant(RaftState, "_recover", "Raft Fig. 2", faults=("ambush:rivals",))
def forgets_whom_it_voted_for(original: Any, self: RaftState, recovered: Recovered) -> None:
    """The vote comes back after a restart, not only the term."""
    original(self, recovered)
    self.voted_for = 0


@GROUP.mutant(
    RaftState, "send", "Raft Fig. 2; known bug of sofa-jraft", faults=("ambush:rivals",), clients=1
)
def answers_before_the_vote_is_durable(self: RaftState, to: int, message: Any) -> None:
    """No message reveals a term or vote that is not yet on disk."""
    self.out.messages.append((to, message))


@GROUP.mutant(
    election,
    "campaign",
    "Raft Fig. 2; dissertation §3.8",
    faults=("ambush:rivals",),
    also=[replacing(DiskState, "is_hard_durable", lambda _self: True)],
)
def leads_before_its_own_vote_is_durable(original: Any, state: RaftState, *, forced: bool) -> None:
    """A candidate persists its own vote before counting it or requesting other votes."""
    held = len(state.out.messages_after_persist)
    original(state, forced=forced)
    state.out.messages += state.out.messages_after_persist[held:]
    del state.out.messages_after_persist[held:]
    election.record_vote(state, state.node_id, granted=True)


@GROUP.mutant(engine._ON_MESSAGE, VoteReply, "dissertation §9.6")
def counts_answers_to_other_votes(state: RaftState, sender: int, message: VoteReply) -> None:
    """A reply counts only for the term it was requested in, and a pre-vote is not a vote."""
    if message.term > state.term:
        state.become_follower(message.term, NO_LEADER)
    elif state.role is Role.CANDIDATE or state.role is Role.PRE_CANDIDATE:
        election.record_vote(state, sender, granted=message.is_granted)
        election._tally(state)


@GROUP.mutant(engine, "_on_older_term", "Raft §5.1")
def obeys_leaders_of_older_terms(
    original: Any, state: RaftState, sender: int, message: Any
) -> None:
    """Messages from a leader of an older term are rejected."""
    if isinstance(message, Append | Heartbeat) and state.role is Role.FOLLOWER:
        known, state.leader = state.leader, sender
        engine._ON_MESSAGE[type(message)](state, sender, replace(message, term=state.term))
        state.leader = known
    else:
        original(state, sender, message)
