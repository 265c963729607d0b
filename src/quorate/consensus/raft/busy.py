"""Keeps the leader while a node is in a long turn, such as that of a multi of a megabyte.

A busy node reads no messages and gets no ticks. So it sends *pulses*, lest its peers time it out,
and afterwards does not count that time as their silence. A pulse is a heartbeat, or the answer to
one, without a round or a commit index: it confirms no read and renews no lease.
"""

from __future__ import annotations

from quorate.consensus.engine import NO_LEADER, WasBusy
from quorate.consensus.raft.messages import Heartbeat, HeartbeatReply, RaftMessage
from quorate.consensus.raft.state import RaftState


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
    if leading is not None:
        for node in leading.actives:
            leading.actives[node] += busy_ms
        index, since_ms = leading.transfer.durable_mark
        leading.transfer.durable_mark = (index, since_ms + busy_ms)
    elif state.leader != NO_LEADER and not state.timer.is_leader_gone:
        state.timer.heard_leader_ms += busy_ms
        state.timer.deadline_ms += busy_ms
