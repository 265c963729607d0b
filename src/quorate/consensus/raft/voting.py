"""Granting or refusing a vote or a pre-vote (RequestVote, §5.2, §5.4.1).

A voter that heard its leader within the minimum election timeout refuses (stickiness, dissertation
§4.2.3). With leases (``leases.py``), it grants no vote, even after a hint, until its promise
expires. Only the leader's own order to campaign overrides these two rules.

Invariants:
    * one vote per term, durable before another node learns of it
    * refusing a vote changes nothing, granting a pre-vote changes neither term nor vote
"""

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.raft import doubt, forgetting, membership, timers, witness
from quorate.consensus.raft.messages import VoteReply, VoteRequest
from quorate.consensus.raft.state import RaftState, Role
from quorate.consensus.raft.timers import has_live_leader


def on_vote_request(state: RaftState, sender: int, message: VoteRequest) -> None:
    """Answer a vote or pre-vote request, even from a non-member (dissertation §4.1)."""
    if forgetting.is_found_out(state, sender, message.mark):
        return
    if sender not in state.configuration.members:
        membership.tell_removed(state, sender)
    if state.repair is not None:
        state.ignore("vote refused: the disk lost something")
        _answer(state, sender, message, granted=False)
    elif not membership.may_vote(state):
        state.ignore("vote refused: we belong to no configuration")
        _answer(state, sender, message, granted=False)
    elif state.promise.is_kept(state.now_ms) and not message.is_forced:
        state.ignore("vote refused: a lease may run")
        _answer(state, sender, message, granted=False)
    elif message.term > state.term and not message.is_forced and has_live_leader(state, sender):
        state.ignore("vote refused: leader is alive")
        _answer(state, sender, message, granted=False)
    elif message.is_pre_vote:
        granted = message.term > state.term and is_log_acceptable(state, message)
        _answer(state, sender, message, granted=granted)
        _maybe_stand_in(state, message)
        if granted and state.role is Role.PRE_CANDIDATE and state.timer.fast_retries_left:
            _maybe_yield(state, sender, message)
    else:
        if message.term > state.term:
            state.become_follower(message.term, NO_LEADER)
        granted = can_vote_for(state, sender, message.term) and is_log_acceptable(state, message)
        if granted:
            grant_vote(state, sender)
        _answer(state, sender, message, granted=granted)


def _maybe_stand_in(state: RaftState, message: VoteRequest) -> None:
    """Campaign if this witness keeps what the candidate lacks: no other node may have it."""
    if state.timer.is_needed or is_log_acceptable(state, message):
        return
    if witness.can_supply(state, message.last_index):
        state.timer.is_needed = True
        timers.begin_fast_retries(state, "a candidate lacks entries that this witness keeps")


def _maybe_yield(state: RaftState, sender: int, message: VoteRequest) -> None:
    """Break a tie between simultaneous pre-candidates: the better log wins, then the lower id.

    Both would win their pre-votes and split the votes. Only during fast retries, which
    end soon: a rule of precedence must not be able to silence a node for good.
    """
    log = state.log
    is_equal = (message.last_term, message.last_index) == (log.last_epoch, log.last_index)
    if is_equal and state.node_id < sender:
        return
    state.become_follower(state.term, NO_LEADER)
    timers.arm_retry(state)


def is_log_acceptable(state: RaftState, message: VoteRequest) -> bool:
    """The candidate's log must be at least as up to date as ours (§5.4.1)."""
    return state.log.is_up_to_date(message.last_index, message.last_term)


def can_vote_for(state: RaftState, candidate: int, term: int) -> bool:
    """Whether our vote of ``term`` is still free, or already this candidate's."""
    return term == state.term and state.voted_for in (0, candidate)


def grant_vote(state: RaftState, candidate: int) -> None:
    """Vote for ``candidate`` in the current term, and give it a whole timeout to win."""
    assert state.role is not Role.LEADER, "a leader voted for itself"
    if state.voted_for != candidate:
        state.set_vote(state.term, candidate)
    state.reset_election_timer()


def _answer(state: RaftState, sender: int, message: VoteRequest, *, granted: bool) -> None:
    if granted:
        is_in_doubt = doubt.is_uncovered(state, message.last_index, message.last_term)
    elif state.repair is not None:
        is_in_doubt = is_log_acceptable(state, message)
    else:
        is_in_doubt = doubt.is_bystander(state, message.last_index)
    reply = VoteReply(state.term, message.term, message.is_pre_vote, granted, is_in_doubt)
    state.send(sender, reply)
