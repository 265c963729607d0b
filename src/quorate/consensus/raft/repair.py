"""Protocol-aware recovery of a node whose disk lost entries.

Storage reports the loss (``Damage``). From then on, across restarts, the node follows and
acknowledges, but neither votes nor campaigns, until it holds the leader's log up to where that
ended at some moment after this start. A node that may have lost its vote does not start at all,
unless it was reverted (``forgetting.py``).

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

Cost: a node under repair counts for commits but not for elections. With a majority damaged at once,
no leader is elected, nothing is discarded, and an operator decides (``quorate cluster recover``).

The leader must reset the node's match index, or it would never resend the lost entries. The damaged
files are handled by ``storage/repair.py``.
"""

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Damage
from quorate.consensus.raft import forgetting, sending
from quorate.consensus.raft.follower_state import Repair
from quorate.consensus.raft.messages import RepairAnswer, RepairQuery
from quorate.consensus.raft.state import RaftState, Role
from quorate.errors import CorruptData


def begin(state: RaftState, damage: Damage) -> None:
    """Enter repair mode at start-up.

    Raises:
        CorruptData: this is the only voter, so no other node has the lost data.
    """
    voters = {node for _, each in state.configurations for node in each.voters + each.outgoing}
    if state.configuration.is_voter(state.node_id) and len(voters) == 1:
        if damage.is_reverted:  # a peer has found that out, so the cluster has grown since
            advice = "remove this node from its cluster, and let it join with a new id and no data"
            raise CorruptData("log", 0, f"{damage.reason}. It knows no other voter: {advice}")
        raise CorruptData(
            "log",
            0,
            f"{damage.reason}. This is the only voter, so no other node has the lost data: restore "
            "a backup (quorate snapshot restore), or accept the loss (quorate cluster recover)",
        )
    state.repair = Repair(state.draw(1 << 62), is_term_lost=damage.is_reverted)


# ---- the damaged node ----------------------------------------------------------------------------


def on_tick(state: RaftState) -> None:
    """Send the repair query, once per heartbeat interval."""
    assert state.repair is not None, "only a damaged node asks"
    ask(state, state.repair)


def ask(state: RaftState, repair: Repair) -> None:
    """Ask the leader where its log ends, unless that was asked within a heartbeat interval."""
    if state.now_ms < repair.ask_at_ms:
        return
    repair.ask_at_ms = state.now_ms + state.settings.heartbeat_ms
    if state.leader != NO_LEADER:
        state.send(state.leader, RepairQuery(state.term, repair.number, state.disk.durable_index))


def on_answer(state: RaftState, _sender: int, message: RepairAnswer) -> None:
    """Record the index to catch up to, if a leader answered."""
    assert message.term == state.term, "terms are settled before"
    repair = state.repair if state.doubt is None else state.doubt.repair
    if repair is None or message.number != repair.number:
        state.ignore("answer to a question about damage that is not ours any more")
        return
    if message.end_index and repair.goal_term != state.term:
        repair.goal_term = state.term
        repair.goal_index = message.end_index


def advance(state: RaftState) -> None:
    """Once per turn: end the repair if the goal index is verified and durable."""
    repair = state.repair
    assert repair is not None, "only a damaged node is repaired"
    if not is_caught_up(state, repair):
        return
    assert state.role is Role.FOLLOWER, "a damaged node never campaigns"
    state.repair = None
    state.disk.is_repair_done = True
    state.reset_election_timer()


def is_caught_up(state: RaftState, repair: Repair) -> bool:
    """Whether the log is verified and durable up to where this term's leader said that it ends."""
    if not repair.goal_index or repair.goal_term != state.term or state.installing is not None:
        return False
    return min(state.following.verified_index, state.disk.durable_index) >= repair.goal_index


# ---- other nodes ---------------------------------------------------------------------------------


def on_query(state: RaftState, sender: int, message: RepairQuery) -> None:
    """Answer a damaged node; a leader also resets that node's match index."""
    end_index = 0
    leading = state.leading
    if leading is not None:
        end_index = state.log.last_index
        peer = leading.progress.get(sender)
        if peer is not None:
            forgetting.remind(state, leading, peer)  # it may have lost more than it knows
            peer.is_repairing = True
        if peer is not None and message.last_index < peer.match_index:
            sending.forget_match(leading, peer, message.last_index)
    state.send(sender, RepairAnswer(state.term, message.number, end_index))
