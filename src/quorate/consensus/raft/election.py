"""Leader election, as the candidate sees it. The voter's side is ``voting.py``.

    FOLLOWER --timeout, closed connection--> PRE_CANDIDATE --quorum would vote--> CANDIDATE
    CANDIDATE --quorum voted--> LEADER          any --newer term, live leader--> FOLLOWER

A pre-vote (dissertation §9.6) asks whether an election could be won, and changes nothing anywhere.
With the voters' stickiness, it keeps a returning or a half-connected node from deposing a leader
that works.

``PeerClosed`` is a hint that makes losing a leader *process* cost milliseconds: the followers start
a pre-vote after a few random milliseconds instead of an election timeout, and stop refusing on
behalf of that leader. A wrong hint costs one pre-vote round and never safety. Two nodes that start
at once would split the vote, so one of them yields, and a lost round is retried with a short random
backoff. The same applies after a timeout, for fewer rounds: waiting a whole timeout again, as the
paper does, is what makes split votes expensive (Fig. 16).

Invariants:
    * our own vote is durable before it counts, and before another node learns of it
    * votes are kept per voter and per term: a duplicate reply counts once
"""

from quorate.consensus.engine import NO_LEADER, NO_MARK
from quorate.consensus.member_change import new_voters
from quorate.consensus.quorum import VoteResult
from quorate.consensus.raft import doubt, leader, timers
from quorate.consensus.raft.follower_state import Campaign
from quorate.consensus.raft.messages import TimeoutNow, VoteReply, VoteRequest
from quorate.consensus.raft.state import RaftState, Role

# ---- starting ----------------------------------------------------------------------------------


def may_campaign(state: RaftState) -> bool:
    """Whether this node may ask for votes.

    A voter of the committed configuration may, even when the one in force excludes it (dissertation
    §4.2.2): otherwise a removal that never commits could leave no eligible leader. A witness
    campaigns only as a stand-in, and a node that was notified of its removal never does.
    """
    if state.installing is not None or state.is_told_removed or state.repair is not None:
        return False  # the log is about to be replaced, outdated, or damaged
    node, configurations = state.node_id, state.possible_configurations()
    if state.timer.is_needed:
        return any(each.is_voter(node) for each in configurations)
    return any(each.may_lead(node) for each in configurations)


def on_election_timeout(state: RaftState) -> None:
    """Start a pre-vote, if allowed, because the election timer expired."""
    assert state.role is not Role.LEADER, "a leader has no election timer"
    if timers.on_timeout(state, may_campaign=may_campaign(state)):
        start_pre_vote(state)


def start_pre_vote(state: RaftState) -> None:
    """Ask whether an election could be won, without touching term or vote."""
    assert state.role is not Role.LEADER, "a leader does not campaign"
    if state.role is Role.FOLLOWER:
        state.note_role("candidate", state.timer.cause)
    state.role = Role.PRE_CANDIDATE
    state.set_leader(NO_LEADER)
    state.campaign = Campaign()
    timers.arm_retry(state)
    record_vote(state, state.node_id, granted=True)  # costs nothing, so it counts at once
    _ask_for_votes(state)
    _tally(state)


def campaign(state: RaftState, *, forced: bool) -> None:
    """Begin a new term and ask for votes; our own vote counts once it is durable."""
    assert state.installing is None, "the log is being replaced"
    assert forced or not state.promise.is_kept(state.now_ms), "a promise binds our own vote too"
    state.become_candidate(state.term + 1, is_forced=forced)
    timers.arm_retry(state)
    _ask_for_votes(state)


def _ask_for_votes(state: RaftState) -> None:
    if doubt.is_uncovered(state, state.log.last_index, state.log.last_epoch):
        state.campaign.in_doubt.add(state.node_id)
    for member in state.configuration.members:
        if member != state.node_id and state.configuration.is_voter(member):
            _ask(state, member)


def _ask(state: RaftState, member: int) -> None:
    is_pre_vote = state.role is Role.PRE_CANDIDATE
    term = state.term + 1 if is_pre_vote else state.term
    log = state.log
    forced, mark = state.campaign.is_forced, state.marks.get(member, NO_MARK)
    state.send(member, VoteRequest(term, log.last_index, log.last_epoch, is_pre_vote, forced, mark))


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
    if message.is_in_doubt and sender not in state.campaign.votes:
        state.campaign.in_doubt.add(sender)
    record_vote(state, sender, granted=message.is_granted)
    _tally(state)


def record_vote(state: RaftState, voter: int, *, granted: bool) -> None:
    """Keep a voter's first answer."""
    state.campaign.votes.setdefault(voter, granted)


def vote_result(state: RaftState) -> VoteResult:
    """The outcome of the current vote so far."""
    return state.quorum.vote_result(state.campaign.votes)


def _tally(state: RaftState) -> None:
    result = vote_result(state)
    if result is VoteResult.PENDING:
        return
    if result is VoteResult.LOST:
        # The timer keeps running: the next attempt comes when this round would have ended.
        state.become_follower(state.term, NO_LEADER)
    elif not doubt.is_decisive(state, state.campaign.votes):
        state.ignore("majority not enough: a voter may have lost entries")
        for member in new_voters(state.configuration):
            if member not in state.campaign.votes:
                _ask(state, member)
    elif state.role is Role.PRE_CANDIDATE:
        campaign(state, forced=False)
    elif state.disk.is_hard_durable:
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
        granted.is_in_doubt = state.doubt is not None
        state.send(state.voted_for, granted)


# ---- hints and orders --------------------------------------------------------------------------


def on_leader_closed(state: RaftState) -> None:
    """The leader's connection was closed: its process is probably gone."""
    assert state.role is not Role.LEADER, "we are not following"
    state.timer.is_leader_gone = True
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
        if state.timer.is_fresh and state.leader == NO_LEADER:
            _begin_fast_retries(state, "cold start")
    elif state.role is not Role.LEADER and peer not in state.campaign.votes:
        _ask(state, peer)


def on_timeout_now(state: RaftState, sender: int, message: TimeoutNow) -> None:
    """The leader transfers leadership to us: campaign at once, without pre-vote (§3.10)."""
    assert message.term == state.term, "terms are settled before"
    if sender != state.leader or not may_campaign(state):
        state.ignore("order to campaign that does not fit")
        return
    if state.disk.is_full:  # we would only transfer it again
        state.ignore("order to campaign while the disk is full")
        return
    state.timer.cause = "leadership handed over"
    state.note_role("candidate", state.timer.cause)
    campaign(state, forced=True)
