"""Protocol-aware recovery of a node whose disk lost entries or its vote.

Storage reports the loss (``Damage``). From then on, across restarts, the node refrains from
whatever the loss makes unsafe, until a leader has restored its log:

    MUTE       term and vote may be lost     asks every other voter for its term; otherwise silent
    REPAIRING  entries may be lost           follows and acknowledges; neither votes nor campaigns
    healthy    holds the leader's log up to where it ended at some moment after this start

Why no committed entry is lost (after Alagappan et al., FAST '18):

* Votes. An election is safe if, for each committed entry, one of the winner's voters holds it (Raft
  §5.4.1). Damaged nodes do not vote, so every electing majority consists of nodes that still hold
  what they acknowledged and intersects every committing majority, however many nodes are damaged.
* New acknowledgements. As on any node, they cover only entries that are verified and durable. The
  term is exact, so none goes to a leader older than one of our votes.
* Completion. This node acknowledged entries only in terms up to its current one. If such an entry
  is committed, or will be because an old acknowledgement is in flight, this term's leader has it:
  since its election, or because it sent it. So it suffices to hold the leader's log up to where it
  ended at one moment after this start. The query for that index carries a nonce, so that no old
  reply matches. The leader's commit index would not do: an old acknowledgement may yet raise it.
* A lost vote may be from a term T above the one on disk, and its candidate may win with it, so
  following a leader older than T is unsafe. Candidates persist their term before they ask for
  votes. So once every other voter has reported its term after this start, T is at most the highest
  of these, which is ours by then. Mute nodes do not answer. On completion, this term's possibly
  lost vote is set to the term's leader, so no other node can be elected in it.

Cost: a node under repair counts for commits but not for elections. A mute node stays mute while any
other voter is down; two mute nodes need an operator. With a majority damaged at once, no leader is
elected, nothing is discarded, and an operator decides (``quorate cluster recover``).

The leader must reset the node's match index, or it would never resend the lost entries. The damaged
files are handled by ``storage/repair.py``.
"""

from __future__ import annotations

from typing import Any

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Damage
from quorate.consensus.raft.follower_state import Repair
from quorate.consensus.raft.messages import RepairAnswer, RepairQuery
from quorate.consensus.raft.state import RaftState, Role
from quorate.errors import CorruptData


def begin(state: RaftState, damage: Damage) -> None:
    """Enter repair mode at start-up.

    Raises:
        CorruptData: this is the only voter, so no other node has the lost data.
    """
    if state.configuration.is_voter(state.node_id) and not _others(state):
        raise CorruptData(
            "log",
            0,
            f"{damage.reason}. This is the only voter, so no other node has the lost data: restore "
            "a backup (quorate snapshot restore), or accept the loss (quorate cluster recover)",
        )
    state.repair = Repair(state.draw(1 << 62), damage.is_hard_state_known)


def may_hear(state: RaftState, kind: type[Any]) -> bool:
    """Whether to process this kind of message; a mute node ignores almost all."""
    repair = state.repair
    assert repair is not None, "only a damaged node is asked"
    return repair.is_term_known or kind is RepairAnswer


# ---- the damaged node ----------------------------------------------------------------------------


def on_tick(state: RaftState) -> None:
    """Send the repair query, once per heartbeat interval."""
    repair = state.repair
    assert repair is not None, "only a damaged node asks"
    if state.now_ms < repair.ask_at_ms:
        return
    repair.ask_at_ms = state.now_ms + state.settings.heartbeat_ms
    _ask(state)


def _ask(state: RaftState) -> None:
    repair = state.repair
    assert repair is not None, "only a damaged node asks"
    query = RepairQuery(state.term, repair.number, state.disk.durable_index)
    if not repair.is_term_known:
        for voter in sorted(_others(state) - repair.heard):
            state.send(voter, query)
    elif state.leader != NO_LEADER:
        state.send(state.leader, query)


def _others(state: RaftState) -> set[int]:
    """The other voters of every configuration that may be in force."""
    voters: set[int] = set()
    for _, configuration in state.configurations:
        voters.update(configuration.voters, configuration.outgoing)
    return voters - {state.node_id}


def on_answer(state: RaftState, sender: int, message: RepairAnswer) -> None:
    """Record a peer's term and, from a leader, the index to catch up to."""
    assert message.term == state.term, "terms are settled before"
    repair = state.repair
    if repair is None or message.number != repair.number:
        state.ignore("answer to a question about damage that is not ours any more")
        return
    repair.heard.add(sender)
    if not repair.is_term_known:
        if not _others(state) <= repair.heard:
            return
        repair.is_term_known = True
        repair.ask_at_ms = state.now_ms
    if message.end_index and repair.goal_term != state.term:
        repair.goal_term = state.term
        repair.goal_leader = sender
        repair.goal_index = message.end_index


def advance(state: RaftState) -> None:
    """Once per turn: end the repair if the goal index is verified and durable."""
    repair = state.repair
    assert repair is not None, "only a damaged node is repaired"
    if not repair.is_term_known or repair.goal_term != state.term or state.installing is not None:
        return
    if min(state.following.verified_index, state.disk.durable_index) < repair.goal_index:
        return
    assert state.role is Role.FOLLOWER, "a damaged node never campaigns"
    if state.voted_for == 0:
        state.set_vote(state.term, repair.goal_leader)
    state.repair = None
    state.disk.is_repair_done = True
    state.reset_election_timer()


# ---- other nodes ---------------------------------------------------------------------------------


def on_query(state: RaftState, sender: int, message: RepairQuery) -> None:
    """Report our term to a damaged node; a leader also resets that node's match index."""
    end_index = 0
    leading = state.leading
    if leading is not None:
        end_index = state.log.last_index
        peer = leading.progress.get(sender)
        if peer is not None and message.last_index < peer.match_index:
            peer.lost(message.last_index)
            leading.matches[sender] = 0
    state.send(sender, RepairAnswer(state.term, message.number, end_index))
