"""Lets a member that is far behind catch up while writes go on.

A *straggler* is a member that has stored a chunk of a snapshot, or of the log on disk, and has not
reached the commit index since. Three things would keep it behind for ever, so its leader

* postpones the compaction of entries that it still needs,
* raises the rate limit by twice the rate at which the log grows, and
* makes its chunks larger by twice what the log grows in a round trip, while they are answered soon.

If its disk and link carry the writes, the log then grows by less than one snapshot during the
transfer, and the distance shrinks afterwards.

Invariants:
    * a compaction waits only until the log has grown by ``KEPT_SNAPSHOTS`` times its snapshot plus
      ``log_memory_bytes``, and only for a member that advances
    * none waits on a node that does not lead, or whose disk is full
    * the bound on the log in memory is untouched: what is kept is on disk
"""

from typing import Final

from quorate.consensus.progress import DISK, REPLICATE, SNAPSHOT, Progress
from quorate.consensus.raft.leader_state import LeaderState, Straggler
from quorate.consensus.raft.state import RaftState

KEPT_SNAPSHOTS: Final = 2
"""One for the writes during the transfer, and one for those while the member loads it."""
HEADWAY: Final = 2
"""A straggler may be sent this many bytes more for each byte that the log grows."""


def on_progress(state: RaftState, leading: LeaderState, peer: Progress, chunk_bytes: int) -> None:
    """A member has stored a chunk, whose usual size is given."""
    end_bytes, settings = state.log.end_bytes, state.settings
    straggler = leading.stragglers.get(peer.node_id)
    if straggler is None:
        straggler = leading.stragglers[peer.node_id] = Straggler(end_bytes, end_bytes)
    straggler.advanced_ms = state.now_ms
    if 2 * (state.now_ms - peer.snapshot_sent_ms) > settings.election_timeout_ms:
        straggler.extra_bytes //= 2  # heartbeats wait behind a chunk
    else:
        straggler.extra_bytes = min(
            HEADWAY * (end_bytes - straggler.answered_bytes),
            straggler.extra_bytes + chunk_bytes,
            settings.inflight_bytes_max // 2,
        )
    straggler.answered_bytes = end_bytes


def is_chunk_overdue(state: RaftState, leading: LeaderState, peer: Progress) -> bool:
    """Whether a chunk is unanswered for an election timeout, and not held by the rate limit."""
    is_silent = state.now_ms - peer.snapshot_sent_ms >= state.settings.election_timeout_ms
    return is_silent and peer.node_id not in leading.snapshots_waiting


def is_chunk_lost(state: RaftState, leading: LeaderState, peer: Progress) -> bool:
    """Whether to repeat a chunk that is overdue.

    Until the member echoes a later heartbeat, the chunk may still be on its way over a slow link.
    After that, the member needs time to store it.
    """
    if state.now_ms - peer.unechoed_ms < state.settings.election_timeout_ms:
        return False
    if leading.rounds[peer.node_id] > peer.chunk_round:
        return True
    peer.unechoed_ms = state.now_ms
    return False


def chunk_size(leading: LeaderState, peer: Progress, chunk_bytes: int) -> int:
    """The size of this member's next chunk, given the usual one."""
    straggler = leading.stragglers.get(peer.node_id)
    return chunk_bytes if straggler is None else chunk_bytes + straggler.extra_bytes


def on_tick(state: RaftState, leading: LeaderState) -> int:
    """Forget who has caught up or stands still; returns the bytes to add to the rate limit."""
    end_bytes, earned = state.log.end_bytes, 0
    for node, straggler in list(leading.stragglers.items()):
        peer = leading.progress.get(node)
        if peer is None or (peer.state is REPLICATE and peer.match_index >= state.commit_index):
            del leading.stragglers[node]
            continue
        if peer.match_index > straggler.match_index:
            straggler.advanced_ms = state.now_ms
        straggler.match_index = peer.match_index
        still_ms = state.now_ms - straggler.advanced_ms
        if still_ms >= state.settings.election_timeout_ms:
            straggler.extra_bytes = 0  # its chunk is sent again and again
        if still_ms > state.settings.catch_up_patience_ms:
            del leading.stragglers[node]
        elif peer.state is SNAPSHOT or peer.state is DISK:
            earned += HEADWAY * (end_bytes - straggler.credited_bytes)
        straggler.credited_bytes = end_bytes
    return earned


def compact(state: RaftState, to: int, snapshot_bytes: int) -> None:
    """Compact the log, which a snapshot of this size covers, as soon as nobody needs it."""
    kept_bytes = KEPT_SNAPSHOTS * snapshot_bytes + state.settings.log_memory_bytes
    state.postponed.append((to, state.log.end_bytes + kept_bytes))
    compact_postponed(state)


def compact_postponed(state: RaftState) -> None:
    """Carry out the compactions that have waited long enough."""
    while state.postponed and state.installing is None:
        to, until_bytes = state.postponed[0]
        if to > state.compacted_index:
            if state.log.end_bytes <= until_bytes and _is_needed(state, to):
                return
            state.compact(to)
        del state.postponed[0]


def _is_needed(state: RaftState, to: int) -> bool:
    """Whether a straggler will go on from an entry up to ``to`` that is still there."""
    leading = state.leading
    if leading is None or state.disk.is_full:
        return False
    for peer in leading.peers:
        has = peer.match_index if peer.snapshot is None else peer.snapshot.index
        if peer.node_id in leading.stragglers and state.compacted_index <= has < to:
            return True
    return False
