"""Leader election: pre-vote, vote, stickiness, and fast failover when a leader's process dies.

    FOLLOWER --timeout, closed connection--> PRE_CANDIDATE --quorum would vote--> CANDIDATE
    CANDIDATE --quorum voted--> LEADER          any --newer term, live leader--> FOLLOWER

A pre-vote (dissertation §9.6) asks whether an election could be won, and changes nothing anywhere.
A voter that heard its leader within the minimum election timeout refuses (stickiness, §4.2.3):
together they keep a returning or a half-connected node from deposing a leader that works.

``PeerClosed`` is a hint that makes losing a leader *process* cost milliseconds: the followers start
a pre-vote after a few random milliseconds instead of an election timeout, and stop refusing on
behalf of that leader. A wrong hint costs one pre-vote round and never safety. Two nodes that start
at once would split the vote, so one of them yields, and a lost round is retried with a short random
backoff. The same applies after a timeout, for fewer rounds: waiting a whole timeout again, as the
paper does, is what makes split votes expensive (Fig. 16).

With leases (``leases.py``), a voter grants no vote, even to itself or after a hint, until its
promise expires; only the leader's own order to campaign overrides it.

Invariants:
    * one vote per term, durable before another node learns of it, our own included
    * votes are kept per voter and per term: a duplicate reply counts once
    * refusing a vote changes nothing, granting a pre-vote changes neither term nor vote
"""

from __future__ import annotations

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.quorum import VoteResult
from quorate.consensus.raft import leader, membership, timers
from quorate.consensus.raft.messages import TimeoutNow, VoteReply, VoteRequest
from quorate.consensus.raft.state import RaftState, Role
from quorate.consensus.raft.timers import has_live_leader

# ---- starting ----------------------------------------------------------------------------------


def may_campaign(state: RaftState) -> bool:
    """Whether this node may ask for votes.

    A voter of the committed configuration may, even when the one in force excludes it (dissertation
    §4.2.2): otherwise a removal that never commits could leave no eligible leader. Witnesses have
    no data and never campaign, nor does a node that was notified of its removal.
    """
    if state.installing is not None or state.is_told_removed or state.repair is not None:
        return False  # the log is about to be replaced, outdated, or damaged
    if state.configuration.may_lead(state.node_id):
        return True
    return state.configuration_at(state.commit_index).may_lead(state.node_id)


def on_election_timeout(state: RaftState) -> None:
    """Start a pre-vote, if allowed, because the election timer expired."""
    assert state.role is not Role.LEADER, "a leader has no election timer"
    if timers.on_timeout(state, may_campaign=may_campaign(state)):
        start_pre_vote(state)


def start_pre_vote(state: RaftState) -> None:
    """Ask whether an election could be won, without touching term or vote."""
    assert state.role is not Role.LEADER, "a leader does not campaign"
    if state.role is Role.FOLLOWER:
        state.note_role("candidate", state.campaign_cause)
    state.role = Role.PRE_CANDIDATE
    state.set_leader(NO_LEADER)
    state.votes.clear()
    state.is_campaign_forced = False
    timers.arm_retry(state)
    record_vote(state, state.node_id, granted=True)  # costs nothing, so it counts at once
    _ask_for_votes(state)
    _tally(state)


def campaign(state: RaftState, *, forced: bool) -> None:
    """Begin a new term and ask for votes; our own vote counts once it is durable."""
    assert state.role is not Role.LEADER, "a leader does not campaign"
    assert state.installing is None, "the log is being replaced"
    assert forced or not state.promise.is_kept(state.now_ms), "a promise binds our own vote too"
    state.set_vote(state.term + 1, state.node_id)
    state.reset_follower_state()
    state.role = Role.CANDIDATE
    state.set_leader(NO_LEADER)
    state.votes.clear()
    state.is_campaign_forced = forced
    timers.arm_retry(state)
    _ask_for_votes(state)


def _ask_for_votes(state: RaftState) -> None:
    for member in state.configuration.members:
        if member != state.node_id and state.configuration.is_voter(member):
            _ask(state, member)


def _ask(state: RaftState, member: int) -> None:
    is_pre_vote = state.role is Role.PRE_CANDIDATE
    term = state.term + 1 if is_pre_vote else state.term
    log = state.log
    forced = state.is_campaign_forced
    state.send(member, VoteRequest(term, log.last_index, log.last_epoch, is_pre_vote, forced))


# ---- voting ------------------------------------------------------------------------------------


def on_vote_request(state: RaftState, sender: int, message: VoteRequest) -> None:
    """Answer a vote or pre-vote request, even from a non-member (dissertation §4.1)."""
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
        if granted and state.role is Role.PRE_CANDIDATE and state.fast_retries_left:
            _maybe_yield(state, sender, message)
    else:
        if message.term > state.term:
            state.become_follower(message.term, NO_LEADER)
        _vote(state, sender, message)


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


def _vote(state: RaftState, sender: int, message: VoteRequest) -> None:
    granted = can_vote_for(state, sender, message.term) and is_log_acceptable(state, message)
    if granted:
        assert state.role is not Role.LEADER, "a leader voted for itself"
        if state.voted_for != sender:
            state.set_vote(state.term, sender)
        state.reset_election_timer()
    _answer(state, sender, message, granted=granted)


def _answer(state: RaftState, sender: int, message: VoteRequest, *, granted: bool) -> None:
    reply = VoteReply(state.term, message.term, message.is_pre_vote, granted)
    state.send(sender, reply)


# ---- counting ----------------------------------------------------------------------------------


def on_vote_reply(state: RaftState, sender: int, message: VoteReply) -> None:
    """Count a reply if it belongs to the current vote."""
    if message.term > state.term:
        timers.adopt_epoch(state, message.term)
        return
    if state.role is Role.CANDIDATE:
        expected = (state.term, False)
    elif state.role is Role.PRE_CANDIDATE:
        expected = (state.term + 1, True)
    else:
        state.ignore("vote reply while not campaigning")
        return
    if (message.request_term, message.is_pre_vote) != expected:
        state.ignore("vote reply for another vote")
        return
    record_vote(state, sender, granted=message.is_granted)
    _tally(state)


def record_vote(state: RaftState, voter: int, *, granted: bool) -> None:
    """Keep a voter's first answer."""
    state.votes.setdefault(voter, granted)


def vote_result(state: RaftState) -> VoteResult:
    """The outcome of the current vote so far."""
    return state.quorum.vote_result(state.votes)


def _tally(state: RaftState) -> None:
    result = vote_result(state)
    if result is VoteResult.PENDING:
        return
    if result is VoteResult.LOST:
        # The timer keeps running: the next attempt comes when this round would have ended.
        state.become_follower(state.term, NO_LEADER)
    elif state.role is Role.PRE_CANDIDATE:
        campaign(state, forced=False)
    elif state.is_hard_durable:
        leader.become_leader(state)


def on_hard_state_durable(state: RaftState) -> None:
    """Our own vote is on disk: now it counts."""
    assert state.role is Role.CANDIDATE, "only a candidate counts votes"
    assert state.voted_for == state.node_id, "a candidate voted for itself"
    record_vote(state, state.node_id, granted=True)
    _tally(state)


def on_hard_state_ahead(state: RaftState) -> None:
    """Term and vote are on disk, ahead of earlier steps for which it has no space.

    The messages that reveal them wait for these steps, perhaps for ever. So those that an election
    needs are sent again; a second copy changes nothing.
    """
    if state.role is Role.CANDIDATE:
        _ask_for_votes(state)
        on_hard_state_durable(state)
    elif state.voted_for not in (0, state.node_id):
        granted = VoteReply(state.term, state.term, is_pre_vote=False, is_granted=True)
        state.send(state.voted_for, granted)


# ---- hints and orders --------------------------------------------------------------------------


def on_leader_closed(state: RaftState) -> None:
    """The leader's connection was closed: its process is probably gone."""
    assert state.role is not Role.LEADER, "we are not following"
    state.is_leader_gone = True
    _begin_fast_retries(state, "connection of the leader closed")


def _begin_fast_retries(state: RaftState, cause: str) -> None:
    """Begin a pre-vote within milliseconds, and repeat it early."""
    if may_campaign(state):
        timers.begin_fast_retries(state, cause)


def on_voter_opened(state: RaftState, peer: int) -> None:
    """A voter connected: repeat our vote request, or campaign early on a cold start.

    A cold-starting cluster has no leader to wait for, so the first connections trigger the
    election. If a leader exists, the pre-vote is refused and changes nothing.
    """
    if peer == state.node_id or not state.configuration.is_voter(peer):
        return
    if state.role is Role.FOLLOWER:
        if state.is_fresh and state.leader == NO_LEADER:
            _begin_fast_retries(state, "cold start")
    elif state.role is not Role.LEADER and peer not in state.votes:
        _ask(state, peer)


def on_timeout_now(state: RaftState, sender: int, message: TimeoutNow) -> None:
    """The leader transfers leadership to us: campaign at once, without pre-vote (§3.10)."""
    assert message.term == state.term, "terms are settled before"
    if sender != state.leader or not may_campaign(state):
        state.ignore("order to campaign that does not fit")
        return
    if state.is_disk_full:  # we would only transfer it again
        state.ignore("order to campaign while the disk is full")
        return
    state.campaign_cause = "leadership handed over"
    state.note_role("candidate", state.campaign_cause)
    campaign(state, forced=True)
