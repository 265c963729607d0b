"""Membership changes by joint consensus (Raft §6, dissertation ch. 4).

``consensus/member_change.py`` computes each configuration; this module decides when to append it::

    asked --(leading, own term committed, no change pending)--> first configuration in the log
    planned, committed --(new voters caught up)--> joint        --(aborted)--> as before
    joint, committed --> settled, committed --> done

The configuration in force is the latest in the log (``state.py``), so every step takes effect when
it is appended, and the next one waits for its commit. A leader that finds an unfinished change in
its log resumes it as soon as an entry of its own term is committed.

Catching up goes in rounds (§4.2.1): a round ends when the member has what was in our log at its
beginning; the member is ready after a round shorter than an election timeout, and too slow after
ROUNDS_MAX rounds. If it makes no progress for ``catch_up_patience_ms``, the change is aborted.

A removed member receives the log until it learns that its removal is committed, for at most two
election timeouts. If it misses that and campaigns, voters send it a RemovalNotice and it stops.

Invariants:
    * one change at a time, and none before an entry of this term is committed (raft-dev, 2015)
    * members that left count nowhere, from the moment their removal is in the log
    * progress exists exactly for the members other than us, and for those who are leaving
"""

from collections.abc import Hashable

from quorate.consensus import member_change
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import (
    CatchUp,
    ChangeMembership,
    ChangeOutcome,
    MembershipAnswer,
    MembershipStatistics,
)
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.progress import Progress
from quorate.consensus.raft import reads, sending, transfer
from quorate.consensus.raft.configurations import configuration_at
from quorate.consensus.raft.leader_state import ChangeState, LeaderState, Round
from quorate.consensus.raft.messages import RemovalNotice
from quorate.consensus.raft.state import RaftState, Role

ROUNDS_MAX = 10
LEAVING_TIMEOUTS = 2

# ---- requests ---------------------------------------------------------------------------------


def on_change(state: RaftState, event: ChangeMembership) -> None:
    """Start a requested membership change, or refuse it with a reason."""
    token, change, leading = event.token, event.change, state.leading
    if leading is not None and _aborts_plan(state, change):
        gone = ", ".join(map(str, change.remove))
        give_up(state, leading, f"node {gone} was removed before it had caught up")
        _accept(state, leading, token)
        return
    reason = refusal_reason(state)
    if reason or leading is None:
        _refuse(state, token, reason)
        return
    current = state.configuration
    try:
        target = member_change.requested(current, change)
    except member_change.ChangeRefused as error:
        _refuse(state, token, str(error))
        return
    leading.change.last_failure = ""
    append(state, leading, member_change.first_step(current, target))
    _accept(state, leading, token)


def refusal_reason(state: RaftState) -> str:
    """Why this node cannot start a change now; empty if it can."""
    leading = state.leading
    if leading is None:
        return (
            f"this node does not lead: ask node {state.leader}"
            if state.leader
            else ("this node does not lead, and knows no leader; try again")
        )
    if not leading.is_term_committed:
        return "this node has just become leader and has committed nothing yet; try again"
    if leading.transfer.target:
        return "leadership is being transferred; ask the next leader"
    if state.configuration.is_changing or not is_committed(state):
        return f"another change is under way: {describe(state) or 'its last step'}"
    return ""


def _aborts_plan(state: RaftState, change: member_change.Change) -> bool:
    """Whether ``change`` only removes members that the planned change would add."""
    configuration = state.configuration
    if not state.is_established or not configuration.is_planned:
        return False
    if not is_committed(state):
        return False  # one step at a time
    kept = {*configuration.voters, *configuration.learners}
    added = set(configuration.members) - kept
    only_removes = change == member_change.Change(remove=change.remove)
    return only_removes and bool(change.remove) and set(change.remove) <= added


def _accept(state: RaftState, leading: LeaderState, token: Hashable) -> None:
    index = state.configurations[-1][0]
    leading.change.tokens.append((token, ChangeOutcome.DONE, ""))
    state.out.membership += (MembershipAnswer(token, ChangeOutcome.ACCEPTED, index),)


def _refuse(state: RaftState, token: Hashable, reason: str) -> None:
    state.ignore("change of membership refused")
    answer = MembershipAnswer(token, ChangeOutcome.REFUSED, reason=reason)
    state.out.membership += (answer,)


# ---- step by step ------------------------------------------------------------------------------


def append(state: RaftState, leading: LeaderState, configuration: Configuration) -> None:
    """Put the next configuration into the log: from here on it is in force."""
    index = state.log.last_index + 1
    state.append_entry(Entry(index, state.term, EntryKind.CONFIGURATION, configuration.encode()))
    leading.change.is_open = True
    leading.change.catching_up.clear()
    follow_members(state, leading)


def is_committed(state: RaftState) -> bool:
    """Whether the configuration in force is committed."""
    return state.configurations[-1][0] <= state.commit_index


def take_over(state: RaftState, leading: LeaderState) -> None:
    """Set up a new leader's progress for all members, including those just removed."""
    leading.change.is_open = state.configuration.is_changing or not is_committed(state)
    follow_members(state, leading)
    _track_removed(state, leading)


def _track_removed(state: RaftState, leading: LeaderState) -> None:
    """Replicate to members of older configurations, so that they learn of their removal."""
    if is_committed(state):
        return
    next_index = state.log.last_index + 1
    members = set(state.configuration.members)
    for _, configuration in state.configurations:
        for node in configuration.members:
            if node not in members and node != state.node_id and node not in leading.progress:
                sending.add_member(state, leading, node, next_index)
                leading.progress[node].is_witness = node in configuration.witnesses
                leading.change.leaving[node] = 0


def on_commit(state: RaftState, leading: LeaderState) -> None:
    """Take the next step of an open change if the current one is committed."""
    assert leading.is_term_committed, "nothing is decided before an entry of our own term"
    if not is_committed(state):
        return
    if leading.transfer.is_ordered:
        return  # a longer log here would be a reason not to vote for our successor
    configuration = state.configuration
    if configuration.is_joint:
        append(state, leading, member_change.settled(configuration))
    elif configuration.is_planned:
        _begin_catching_up(state, leading)
    else:
        _finish(state, leading)


def _finish(state: RaftState, leading: LeaderState) -> None:
    index, configuration = state.configurations[-1]
    leading.change.is_open = False
    state.out.membership += leading.change.answers(index)
    until_ms = state.now_ms + LEAVING_TIMEOUTS * state.settings.election_timeout_ms
    for node in leading.change.leaving:
        leading.change.leaving[node] = until_ms
    if not configuration.is_voter(state.node_id):
        transfer.begin_resigning(state, leading)


# ---- members come and go -----------------------------------------------------------------------


def follow_members(state: RaftState, leading: LeaderState) -> None:
    """Track progress for all members, and for removed ones that still receive the log."""
    members = set(state.configuration.members)
    leaving = leading.change.leaving
    next_index = state.log.last_index + 1
    for node in sorted(members - {state.node_id}):
        leaving.pop(node, None)
        if node not in leading.progress:
            sending.add_member(state, leading, node, next_index)
    for node in leading.progress:
        if node not in members:
            leaving.setdefault(node, 0)
    for peer in leading.peers:
        if peer.node_id in members:  # removed members keep their role
            peer.is_witness = peer.node_id in state.configuration.witnesses
    target = leading.transfer.target
    if target and target not in state.configuration.voters and not leading.transfer.is_ordered:
        transfer.abort_transfer(state, leading)
    reads.release_confirmed(state, leading)  # fewer voters may be needed now


def _drop_removed(state: RaftState, leading: LeaderState) -> None:
    """Stop tracking removed members that know of their removal or whose deadline has passed."""
    index = state.configurations[-1][0]
    for node, until_ms in list(leading.change.leaving.items()):
        peer = leading.progress[node]
        knows = min(peer.match_index, peer.sent_commit) >= index
        if until_ms and (knows or state.now_ms >= until_ms):
            del leading.change.leaving[node]
            del leading.progress[node], leading.matches[node], leading.rounds[node]
            del leading.actives[node]
            leading.peers.remove(peer)


# ---- catching up -------------------------------------------------------------------------------


def _begin_catching_up(state: RaftState, leading: LeaderState) -> None:
    """Start the first catch-up round, once the planned configuration is committed."""
    catching_up = leading.change.catching_up
    if catching_up:
        return
    now, last = state.now_ms, state.log.last_index
    for node in member_change.new_voters(state.configuration):
        catching_up[node] = Round(1, last, now, marked_ms=now)


def on_tick(state: RaftState, leading: LeaderState) -> None:
    """Check catch-up progress and drop removed members."""
    if leading.change.leaving:
        _drop_removed(state, leading)
    if leading.change.is_open and leading.is_term_committed:
        on_commit(state, leading)  # a step may have waited for a transfer to end
    catching_up = leading.change.catching_up
    if not catching_up or state.is_stalled:
        return
    for node, turn in catching_up.items():
        if node == state.node_id:  # elected as a voter of an older configuration (§4.2.2)
            turn.is_ready = True
            continue
        failure = _check_catch_up(state, leading, leading.progress[node], turn)
        if failure:
            give_up(state, leading, failure)
            return
    if all(turn.is_ready for turn in catching_up.values()):
        plan = state.configuration
        append(
            state,
            leading,
            member_change.joint(member_change.given_up(plan), member_change.target_of(plan)),
        )


def _check_catch_up(state: RaftState, leading: LeaderState, peer: Progress, turn: Round) -> str:
    """Update a member's catch-up round; return the reason to abort the change, or ""."""
    now, timeout_ms = state.now_ms, state.settings.election_timeout_ms
    node = peer.node_id
    mark = (peer.match_index, peer.snapshot_offset)
    if mark != turn.mark or peer.match_index >= state.log.last_index:
        turn.mark, turn.marked_ms = mark, now
    patience_ms = state.settings.catch_up_patience_ms
    if now - turn.marked_ms >= patience_ms:
        is_silent = now - leading.actives[node] >= patience_ms
        what = "cannot be reached" if is_silent else "stores nothing of what it is sent"
        return f"node {node} {what} (for {patience_ms} ms)"
    if turn.is_ready or peer.match_index < turn.target_index:
        return ""
    if now - turn.started_ms < timeout_ms:
        turn.is_ready = True
        return ""
    if turn.number >= ROUNDS_MAX:
        return (
            f"node {node} is too slow: after {ROUNDS_MAX} rounds it still needed "
            f"{now - turn.started_ms} ms for what was written meanwhile, more than the election "
            f"timeout of {timeout_ms} ms"
        )
    turn.number += 1
    turn.target_index, turn.started_ms = state.log.last_index, now
    return ""


def give_up(state: RaftState, leading: LeaderState, reason: str) -> None:
    """Abort the planned change and drop its new members."""
    change = leading.change
    change.last_failure = reason
    change.tokens = [(token, ChangeOutcome.GIVEN_UP, reason) for token, _, _ in change.tokens]
    append(state, leading, member_change.given_up(state.configuration))


# ---- removed members ---------------------------------------------------------------------------


def may_vote(state: RaftState) -> bool:
    """Whether this node belongs to a configuration that it knows of.

    Every request is answered (§4.1), but a node that starts empty (new, or with a lost disk) must
    not vote before it learns that it is a member.
    """
    node = state.node_id
    if node in state.configuration.members:
        return True
    return any(node in configuration.members for _, configuration in state.configurations)


def tell_removed(state: RaftState, sender: int) -> None:
    """Notify a removed node that asks for votes, so that it stops campaigning."""
    if sender in state.configuration.members:
        return
    index, configuration = configuration_at(state.configurations, state.commit_index)
    if index and sender not in configuration.members:
        state.send(sender, RemovalNotice(state.term, index))


def on_removal_notice(state: RaftState, sender: int, message: RemovalNotice) -> None:
    """Another node knows of a committed configuration without us.

    If ours is older we need not campaign: any possible winner has that configuration, or a later
    one.
    """
    del sender
    if message.index <= state.configurations[-1][0] or state.role is Role.LEADER:
        state.ignore("notice of a removal that we know better")
        return
    state.removed_index = max(state.removed_index, message.index)
    if state.role is not Role.FOLLOWER:
        state.become_follower(state.term, state.leader)


# ---- status ------------------------------------------------------------------------------------


def standing(state: RaftState) -> str:
    """What this node is: its role, or "joining", "removed", "outside" (it cannot tell)."""
    node = state.node_id
    if state.is_told_removed:
        return "removed"
    if node in state.configuration.members:
        return state.configuration.role(node)
    if not state.configuration.members or state.commit_index == 0:
        return "joining"
    if any(node in configuration.members for _, configuration in state.configurations):
        return "removed"
    return "joining" if state.leader else "outside"


def describe(state: RaftState) -> str:
    """Describe the change in progress; empty if there is none."""
    configuration = state.configuration
    if configuration.is_joint:
        return (
            f"voters {_ids(configuration.outgoing)} -> {_ids(configuration.voters)}: "
            "a majority of both decides until all know"
        )
    if not configuration.is_planned:
        return "" if is_committed(state) else "its last step is not committed yet"
    waiting = member_change.new_voters(configuration)
    voters = f"voters {_ids(configuration.voters)} -> {_ids(configuration.next_voters)}"
    return f"{voters}: {_ids(waiting)} catching up"


def _ids(nodes: tuple[int, ...]) -> str:
    return ",".join(map(str, nodes))


def statistics(state: RaftState) -> MembershipStatistics:
    change = state.leading.change if state.leading is not None else ChangeState()
    return MembershipStatistics(
        index=state.configurations[-1][0],
        is_committed=is_committed(state),
        standing=standing(state),
        in_progress=describe(state),
        catching_up=tuple(
            CatchUp(node, turn.number, turn.target_index, turn.started_ms)
            for node, turn in sorted(change.catching_up.items())
        ),
        last_failure=change.last_failure,
    )
