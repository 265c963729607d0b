"""Keeps the leader during long work: a turn or a transmission, as of a multi of a megabyte.

A busy node reads no messages and gets no ticks. So it sends *pulses*, lest its peers time it out,
and afterwards does not count that time as their silence. A pulse is a heartbeat, or the answer to
one, without a round or a commit index: it confirms no read and renews no lease.

Between long turns the node does read. So a silence is no longer excused once it has lasted for
``EXCUSED_TURNS`` of them, and for an election timeout after the first. For each silence,
``state.excuses`` has the timer as it was left, the end of that first turn, and the number of turns.

On a slow link, heartbeats wait behind the leader's entries, and answers behind a follower's
batches. So the data that arrives counts as a pulse. Its sender may have given up its role since;
then it names the receiver in ``Effects.silent_peers``, and its driver discards the rest.
"""

from typing import Final

from quorate.consensus.engine import NO_LEADER, Arriving, WasBusy
from quorate.consensus.raft import follower
from quorate.consensus.raft.messages import Heartbeat, HeartbeatReply, RaftMessage
from quorate.consensus.raft.state import RaftState, Role

EXCUSED_TURNS: Final = 3
"""A heartbeat falls due in one turn, leaves after the second, and is answered during the third."""

_DISK: Final = -1


def pulses(state: RaftState) -> list[tuple[int, RaftMessage]]:
    """The messages that may leave in the middle of a turn; the state does not change."""
    leading = state.leading
    if state.leader == NO_LEADER or not state.disk.is_hard_durable:
        return []
    if leading is None:
        return [(state.leader, HeartbeatReply(state.term, 0))]
    if leading.transfer.is_resigned:
        return []
    return [(peer.node_id, Heartbeat(state.term, 0, 0)) for peer in leading.peers]


def on_was_busy(state: RaftState, event: WasBusy) -> None:
    """Put off the timers that would blame a peer or the disk for this node's own work."""
    leading, busy_ms = state.leading, event.duration_ms
    earlier, state.excuses = state.excuses, {}

    def excused_ms(who: int, heard_ms: int) -> int:
        shifted_ms, since_ms, turns = earlier.get(who, (0, 0, 0))
        if not turns or shifted_ms != heard_ms:  # a new silence
            since_ms, turns = state.now_ms + busy_ms, 0
        is_long = state.now_ms - since_ms >= state.settings.election_timeout_ms
        shift_ms = 0 if is_long and turns >= EXCUSED_TURNS else busy_ms
        state.excuses[who] = (heard_ms + shift_ms, since_ms, turns + 1)
        return shift_ms

    if leading is not None:
        for node in leading.actives:
            leading.actives[node] += excused_ms(node, leading.actives[node])
        index, mark_ms = leading.transfer.durable_mark
        leading.transfer.durable_mark = (index, mark_ms + excused_ms(_DISK, mark_ms))
    elif state.leader != NO_LEADER and not state.timer.is_leader_gone:
        delay_ms = excused_ms(state.leader, state.timer.heard_leader_ms)
        state.timer.heard_leader_ms += delay_ms
        state.timer.deadline_ms += delay_ms


def on_arriving(state: RaftState, event: Arriving) -> None:
    """Count the peer as heard; a follower answers at most once per heartbeat."""
    leading, timer = state.leading, state.timer
    if leading is not None:
        if event.peer in leading.progress:
            leading.actives[event.peer] = state.now_ms
    elif (
        state.role is Role.FOLLOWER
        and event.peer == state.leader
        and not timer.is_leader_gone
        and state.now_ms - timer.heard_leader_ms >= state.settings.heartbeat_ms
    ):
        follower.hear_leader(state, event.peer)
        state.send(event.peer, HeartbeatReply(state.term, 0))
