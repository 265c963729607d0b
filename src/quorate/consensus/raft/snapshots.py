"""Snapshot transfer: sending to a lagging member, and installing on a follower (§7, Fig. 13).

The leader sends one chunk at a time and reads the next once the receiver has stored it, so memory
use does not depend on the snapshot's size. Each chunk resets the receiver's election timer and
carries its offset and the snapshot's identity. The receiver answers an unexpected chunk with its
own offset, so after a restart or a leader change it resumes a byte-identical snapshot and starts
over otherwise. One rate limit covers all of a leader's transfers; ``catch_up.py`` makes sure that
they outrun the writes.

While the last chunk is being persisted, the receiver ignores Appends and does not campaign. Then
the snapshot replaces state and log together; later entries are kept only if the log agrees with the
snapshot (Fig. 13 rules 6 and 7).

Invariants:
    * a snapshot that covers less than what is committed here changes nothing
    * the log on disk is dropped only by the step that makes the snapshot durable
    * at most one snapshot is received at a time, and at most one chunk per turn
    * chunks of two snapshots are never mixed, even at the same index
"""

from quorate.consensus.engine import ReadSnapshot, SnapshotRead, SnapshotSaved
from quorate.consensus.entry import WITHHELD_BODY, SnapshotChunk, SnapshotMeta
from quorate.consensus.progress import SNAPSHOT, Progress
from quorate.consensus.raft import catch_up, follower
from quorate.consensus.raft.configurations import forget_before
from quorate.consensus.raft.follower_state import IncomingSnapshot, Installing
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import InstallChunk, InstallReply
from quorate.consensus.raft.state import RaftState, Role

BUDGET_MS_MAX = 100
"""Maximum burst of the rate limiter, in milliseconds of sending."""

# ---- our own snapshots -------------------------------------------------------------------------


def meta_at(state: RaftState, index: int) -> SnapshotMeta:
    """Describe a snapshot of the state at the applied ``index``."""
    assert state.log.base_index <= index <= state.delivered_index, "only what was delivered"
    epoch = state.log.epoch_at(index)
    assert epoch is not None, "delivered entries are in the log or its base"
    return SnapshotMeta(index, epoch, state.configuration_at(index).encode())


def on_saved(state: RaftState, event: SnapshotSaved) -> None:
    """Compact the log covered by our new durable snapshot, keeping a short tail."""
    meta = event.meta
    if state.snapshot is not None and meta.index <= state.snapshot.index:
        state.ignore("snapshot saved that is not newer")
        return
    assert meta.index <= state.delivered_index, "a snapshot holds delivered entries only"
    state.snapshot = meta
    if meta.index <= state.compacted_index or state.installing is not None:
        return
    settings, to = state.settings, meta.index
    if to > state.log.base_index:
        to = state.log.compactable_to(
            to, keep_entries=settings.log_keep_entries, keep_bytes=settings.log_keep_bytes
        )
    hidden = min(event.keep_from - 1, meta.index)
    if hidden > state.compacted_index:  # no member may be sent these entries
        state.compact(hidden)
    catch_up.compact(state, to, event.size_bytes)


# ---- sending (leader) --------------------------------------------------------------------------


def begin_sending(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """The entries this member needs are compacted: send our newest snapshot."""
    meta = state.snapshot
    assert meta is not None, "a compacted log has a snapshot"
    assert meta.index >= state.compacted_index, "the snapshot covers what is compacted"
    peer.become_snapshot(meta)
    read_next(state, leading, peer)


def read_next(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Request the next chunk, now or when the rate limit allows."""
    assert peer.snapshot is not None, "a snapshot is being sent"
    if peer.is_witness:  # it keeps no data: the position and the configuration are all it needs
        peer.snapshot_sent_ms = state.now_ms
        chunk = InstallChunk(state.term, peer.snapshot, 0, WITHHELD_BODY, is_last=True)
        state.out.messages.append((peer.node_id, chunk))
        return
    size_bytes = catch_up.chunk_size(leading, peer, state.settings.snapshot_chunk_bytes)
    if may_send(state, leading, peer, size_bytes):
        request = ReadSnapshot(peer.node_id, peer.snapshot, peer.snapshot_offset, size_bytes)
        state.out.read_snapshot.append(request)


def may_send(state: RaftState, leading: LeaderState, peer: Progress, size_bytes: int) -> bool:
    """Charge a chunk to the rate limit; if no budget is left, queue the member and return False."""
    peer.snapshot_sent_ms = state.now_ms
    if state.settings.snapshot_send_bytes_per_second:
        if state.snapshot_budget_millibytes <= 0:
            leading.snapshots_waiting[peer.node_id] = None
            return False
        state.snapshot_budget_millibytes -= size_bytes * 1000
    peer.is_reading = True
    return True


def refill_budget(state: RaftState, leading: LeaderState) -> None:
    """Refill the rate limiter's budget for the elapsed time, and for the growth of the log."""
    rate = state.settings.snapshot_send_bytes_per_second
    elapsed_ms = state.now_ms - state.snapshot_budget_ms
    state.snapshot_budget_ms = state.now_ms
    # Capped, so that an idle or paused leader does not send a burst.
    earned = rate * min(elapsed_ms, BUDGET_MS_MAX)
    budget_max = rate * BUDGET_MS_MAX
    if leading.stragglers:
        earned += 1000 * catch_up.on_tick(state, leading)
        budget_max += 1000 * state.settings.inflight_bytes_max  # writes come in bursts
    state.snapshot_budget_millibytes = min(state.snapshot_budget_millibytes + earned, budget_max)


def on_read(state: RaftState, event: SnapshotRead) -> None:
    """Send a member the snapshot chunk that was read for it."""
    leading = state.leading
    peer = leading.progress.get(event.peer) if leading is not None else None
    if (
        leading is None
        or peer is None
        or not peer.is_reading
        or peer.snapshot != event.meta
        or peer.snapshot_offset != event.offset
    ):
        state.ignore("piece of a snapshot that nobody waits for")
        return
    if event.data is None:
        if state.snapshot is not None and state.snapshot != event.meta:
            begin_sending(state, leading, peer)  # replaced by a newer one: start over with that
        else:
            # Retried from offset 0 after a timeout.
            state.ignore("our newest snapshot cannot be read")
            peer.snapshot_offset = 0
        return
    peer.is_reading = False
    peer.snapshot_sent_ms, peer.chunk_round = state.now_ms, state.round
    chunk = InstallChunk(
        state.term, event.meta, event.offset, event.data, event.last, event.identity
    )
    state.out.messages.append((peer.node_id, chunk))


def stored_up_to(
    state: RaftState, leading: LeaderState, peer: Progress, index: int, next_offset: int
) -> None:
    """Continue the snapshot at ``index`` from the offset that the member reports."""
    if peer.state is not SNAPSHOT or peer.snapshot is None or index != peer.snapshot.index:
        state.ignore("answer about a snapshot that is not being sent")
        return
    if next_offset > peer.snapshot_offset:
        catch_up.on_progress(state, leading, peer, state.settings.snapshot_chunk_bytes)
    if next_offset != peer.snapshot_offset:
        peer.snapshot_offset = next_offset
        read_next(state, leading, peer)


def resend_if_silent(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Once per heartbeat: repeat a chunk that was not answered for an election timeout."""
    if not catch_up.is_chunk_overdue(state, leading, peer):
        return
    # A pause of the member does not cost what it has, as long as the log can follow that.
    is_resumable = peer.snapshot_offset > 0 and peer.snapshot_end[0] >= state.compacted_index
    is_lost = catch_up.is_chunk_lost(state, leading, peer)
    is_gone = state.now_ms - leading.actives[peer.node_id] >= state.settings.election_timeout_ms
    is_replaced = state.snapshot is not None and state.snapshot != peer.snapshot
    if is_replaced and not is_resumable and (is_lost or is_gone):
        begin_sending(state, leading, peer)
    elif is_lost:
        read_next(state, leading, peer)


# ---- installing (follower) ---------------------------------------------------------------------


def on_chunk(state: RaftState, sender: int, message: InstallChunk) -> None:
    """Handle a chunk of the leader's snapshot (InstallSnapshot)."""
    assert message.term == state.term, "terms are settled before"
    follower.hear_leader(state, sender)
    meta = message.meta
    if state.installing is not None or state.disk.pending_chunk is not None:
        state.ignore("piece of a snapshot while another is being stored")
        return
    if meta.index <= state.commit_index:
        # Everything it covers is committed here, so our log agrees with the leader's so far.
        state.following.verified_index = max(state.following.verified_index, meta.index)
        # Committed does not imply durable here; if it is not, Persisted triggers the reply.
        if meta.index <= state.disk.durable_index:
            state.send(sender, InstallReply(state.term, meta.index, 0, is_done=True))
        return
    if state.disk.is_full:
        state.ignore("piece of a snapshot for which the disk has no space")
        return
    incoming = _same_snapshot(state, message)
    if incoming is None:
        incoming = IncomingSnapshot(meta, message.identity, state.term, sender)
        state.incoming = incoming
    incoming.term = state.term
    incoming.sender = sender
    if message.offset != incoming.next_offset:
        state.ignore("piece of a snapshot that does not follow")
        state.send(
            sender, InstallReply(state.term, meta.index, incoming.next_offset, is_done=False)
        )
        return
    _store_chunk(state, incoming, message)


def _same_snapshot(state: RaftState, message: InstallChunk) -> IncomingSnapshot | None:
    """The partly received snapshot that this chunk belongs to, if any."""
    incoming = state.incoming
    if incoming is None or (incoming.meta, incoming.identity) != (message.meta, message.identity):
        return None
    # Without an identity, only chunks from the same term are known to match.
    return incoming if message.identity or incoming.term == state.term else None


def _store_chunk(state: RaftState, incoming: IncomingSnapshot, message: InstallChunk) -> None:
    meta = message.meta
    incoming.next_offset += len(message.data)
    discard_log = state.log.epoch_at(meta.index) != meta.epoch
    state.disk.pending_chunk = SnapshotChunk(
        meta, message.offset, message.data, message.is_last, discard_log, message.identity
    )
    if message.is_last:
        state.incoming = None
        sequence = state.disk.sequence + 1  # the step of this turn carries the chunk
        state.installing = Installing(meta, sequence, discard_log, incoming.sender)
    else:
        reply = InstallReply(state.term, meta.index, incoming.next_offset, is_done=False)
        state.out.messages_after_persist.append((incoming.sender, reply))


def on_durable(state: RaftState) -> None:
    """Install the snapshot in place of state and log, once its last chunk is durable."""
    installing = state.installing
    assert installing is not None, "a snapshot is being stored"
    if state.disk.persisted_sequence < installing.sequence:
        return
    state.installing = None
    meta = installing.meta
    assert meta.index > state.commit_index, "a snapshot never takes back what is committed"
    if installing.discard_log:
        _replace_log(state, meta)
    else:
        state.log.compact(meta.index)
        state.compacted_index = meta.index
        forget_before(state.configurations, meta.index)
        state.disk.durable_index = max(state.disk.durable_index, meta.index)
    state.snapshot = meta
    state.commit_index = state.delivered_index = meta.index
    state.out.install = meta
    if state.role is Role.FOLLOWER and state.leader == installing.sender:
        state.following.verified_index = max(state.following.verified_index, meta.index)
        state.send(state.leader, InstallReply(state.term, meta.index, 0, is_done=True))


def _replace_log(state: RaftState, meta: SnapshotMeta) -> None:
    assert state.disk.submitted_index == state.log.last_index, "the log is frozen during an install"
    state.log.reset(meta.index, meta.epoch)
    state.compacted_index = meta.index
    state.disk.submitted_index = state.disk.durable_index = meta.index
    for step in state.disk.unconfirmed:
        step[1] = meta.index
    state.restart_configurations(meta)
