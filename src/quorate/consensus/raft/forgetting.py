"""Finding and repairing a member whose data directory was reverted to an earlier state.

Nothing in such a directory is damaged, so only other nodes can tell. They know a *mark* for each
member: a committed entry that it has acknowledged (``replication/marks.py``). No truncation removes
that entry, so a log that ends before its mark has forgotten. The member itself compares.

Who tells it:

* Any node, when its link to the member opens. A node that starts waits for that
  (``start_wait.py``).
* A candidate, in its request for a vote. That is enough for elections: a voter that knows a later
  mark has the longer log, and refuses the candidate anyway.
* A leader, which also knows its own match index. It sends no entries to a member that denies an
  acknowledgement, or the member would pass its mark while it still lacks later entries.

The member then stops, records the loss, and starts under repair (``repair.py``). It has also
forgotten terms and votes, so it might follow a leader that it has helped to depose. It therefore
follows nobody until a leader has heard from *every* other voter in its own term:

* A candidate's term is durable before it asks for a vote. So no voter holds a forgotten vote for a
  later term. A majority would not do: a candidate outside it could still win with that vote.
* Voters that have forgotten too are no candidates any more, and their terms prove nothing. They
  count as heard unless they are a quorum, which could have elected a leader by itself.
* In that term it cannot vote twice: once repaired it holds an entry of the term, which rivals lack.

The leader asks, because the member may have forgotten who the voters are.
"""

from zlib import crc32

from quorate.consensus.engine import NO_MARK, Denial, Mark, Marks
from quorate.consensus.progress import Progress
from quorate.consensus.quorum import VoteResult
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import (
    AppendRejected,
    Heartbeat,
    RaftMessage,
    Reminder,
    RemovalNotice,
    TermAnswer,
    TermQuery,
    VoteRequest,
)
from quorate.consensus.raft.state import RaftState


def on_marks(state: RaftState, event: Marks) -> None:
    """Keep each member's latest mark: a replay of the log brings older ones."""
    for node, mark in event.marks:
        state.marks[node] = max(mark, state.marks.get(node, NO_MARK))


# ---- the member that may have forgotten ----------------------------------------------------------


def has_forgotten(state: RaftState, mark: Mark) -> bool:
    """Whether this node lacks what it has acknowledged, and has not known it."""
    repair, doubt, log = state.repair, state.doubt, state.log
    if repair is not None:  # its log may be short, but damage leaves the term
        return not repair.is_term_lost and state.term < mark.epoch
    if doubt is not None and mark.epoch <= doubt.term and mark.last <= doubt.index:
        return False  # the group that it cut may have held that entry
    return log.last_index < mark.last or log.last_epoch < mark.epoch


def is_found_out(state: RaftState, sender: int, mark: Mark) -> bool:
    """Compare with a mark; if this node has forgotten, tell the driver to stop it."""
    if not has_forgotten(state, mark):
        return False
    state.out.denial = Denial(state.node_id, sender, mark.last, state.log.last_index)
    return True


def on_reminder(state: RaftState, sender: int, message: Reminder) -> None:
    """Compare with a mark, unless a later leader may have replaced that entry."""
    if message.term >= state.term:
        is_found_out(state, sender, Mark(message.epoch, message.index))


def is_held_back(state: RaftState, sender: int, message: RaftMessage) -> bool:
    """While the term is lost, answer a leader's heartbeats with a query, and drop the rest."""
    repair = state.repair
    if repair is None or not repair.is_term_lost:
        return False
    if isinstance(message, Heartbeat) and message.round:
        state.send(sender, TermQuery(state.term, repair.number, message.round))
    return not isinstance(message, TermAnswer | VoteRequest | RemovalNotice)


def on_term_answer(state: RaftState, _sender: int, message: TermAnswer) -> None:
    """No voter has a later term: from now on this is an ordinary repair."""
    repair = state.repair
    if repair is None or not repair.is_term_lost or message.number != repair.number:
        state.ignore("answer to a question about the term that is not ours any more")
        return
    repair.is_term_lost = False


# ---- any node ------------------------------------------------------------------------------------


def greet(state: RaftState, node: int) -> None:
    """Tell a peer whose link has opened its mark, or that there is none: it may be waiting."""
    leading = state.leading
    peer = leading.progress.get(node) if leading is not None else None
    mark = state.marks.get(node, NO_MARK)
    if leading is not None and peer is not None:
        mark = mark_of(state, leading, peer)
    if mark.last or (state.term and state.settings.start_wait_ms):
        _tell(state, node, mark)


def setup_of(state: RaftState) -> int:
    """The checksum of this node's configuration, and of the length of its lease promises."""
    return crc32(b"%d " % state.promise.length_ms + state.configuration.encode())


def _tell(state: RaftState, node: int, mark: Mark) -> None:
    is_current = state.repair is None and (state.leading is not None or not state.timer.is_fresh)
    state.send(node, Reminder(state.term, mark.epoch, mark.last, setup_of(state), is_current))


# ---- the leader ----------------------------------------------------------------------------------


def mark_of(state: RaftState, leading: LeaderState, peer: Progress) -> Mark:
    """What a member must hold. Without any marks, it may be of a release that knows none."""
    if not state.marks or peer.is_repairing:
        return NO_MARK
    if peer.match_index >= leading.term_start_index:
        return Mark(state.term, peer.match_index)
    return state.marks.get(peer.node_id, NO_MARK)


def remind(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Tell a member its mark, if it has one."""
    mark = mark_of(state, leading, peer)
    if mark.last:
        _tell(state, peer.node_id, mark)


def is_denial(
    state: RaftState, leading: LeaderState, peer: Progress, message: AppendRejected
) -> bool:
    """Whether a rejection contradicts the member's mark; then the member is only reminded.

    A delayed rejection may look the same, but that member answers the next message.
    """
    held = mark_of(state, leading, peer).last
    end = message.rejected_index - 1 if message.conflict_term else message.conflict_index - 1
    is_denied = end < held
    if is_denied or peer.has_lost(message.rejected_index):
        is_awaited = message.rejected_index == peer.next_index - 1
        if is_awaited and not peer.has_denied and not peer.is_repairing:
            peer.has_denied = True
            state.out.denial = Denial(peer.node_id, state.node_id, held or peer.match_index, end)
    if is_denied:
        remind(state, leading, peer)
    return is_denied


def on_term_query(state: RaftState, sender: int, message: TermQuery) -> None:
    """Answer once every other voter has been heard in a round that began after the first query."""
    leading = state.leading
    peer = leading.progress.get(sender) if leading is not None else None
    if leading is None or peer is None:
        state.ignore("question about the term from a non-member or while not leading")
        return
    peer.is_repairing = True
    peer.asked_round = max(peer.asked_round, message.round)
    if peer.term_query[0] != message.number:
        peer.term_query = (message.number, state.round + 1)
        peer.lost(state.log.last_index)
        leading.matches[sender] = 0
    if leading.is_term_committed and is_term_latest(state, leading, peer.term_query[1]):
        state.send(sender, TermAnswer(state.term, message.number))


def is_term_latest(state: RaftState, leading: LeaderState, round_: int) -> bool:
    """Whether all voters have answered this round, and those that forgot are no quorum."""
    forgetful: dict[int, bool] = {}
    for peer in leading.peers:
        if peer.asked_round >= round_:
            forgetful[peer.node_id] = True
        elif state.configuration.is_voter(peer.node_id) and leading.rounds[peer.node_id] < round_:
            return False
    return state.quorum.vote_result(forgetful) is not VoteResult.WON
