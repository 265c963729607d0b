"""Log paging: evict old entries from memory; read them back for lagging members.

The log in memory is bounded in bytes. Delivered, locally durable entries may be evicted long before
a snapshot covers them; they stay on disk until then. A member that needs them is in state DISK and
gets one chunk at a time, each read after the previous one is acknowledged, so memory use does not
depend on its lag. Once it reaches the in-memory log, pipelining resumes.

Only committed entries are evicted, so what is read back can never be truncated meanwhile. It can
be compacted: then nothing is read, and the member gets a snapshot. Entries inconsistent with the
log (wrong index, decreasing epochs, a different epoch where the in-memory log begins) are not sent.

Invariants:
    * nothing is evicted that is not both delivered and durable here
    * a chunk is sent only to a member that waits for exactly this one
"""

from collections.abc import Sequence

from quorate.consensus.engine import LogRead, ReadLog
from quorate.consensus.entry import Entry
from quorate.consensus.progress import DISK, Progress
from quorate.consensus.raft import catch_up, snapshots
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import Append
from quorate.consensus.raft.state import RaftState

NOT_AWAITED = "entries from the disk that nobody waits for"

SPARE_PARTS = 4
"""Entries that no member is known to lack get this part of the bound, for a new leader's use."""


def evict(state: RaftState) -> None:
    """Once per tick: keep the log in memory within its bound, if it can be."""
    log, bytes_max = state.log, state.settings.log_memory_bytes
    if log.size_bytes <= bytes_max // SPARE_PARTS or state.installing is not None:
        return
    safe = sent = min(state.delivered_index, state.disk.durable_index)
    if state.leading is not None:
        for peer in state.leading.progress.values():
            sent = min(sent, peer.match_index)
    _shrink(state, bytes_max // SPARE_PARTS, sent)
    _shrink(state, bytes_max, safe)


def _shrink(state: RaftState, bytes_max: int, to_max: int) -> None:
    """Evict an extra quarter, so that eviction does not run for every entry."""
    log = state.log
    if log.size_bytes > bytes_max:
        log.compact(log.oldest_beyond(bytes_max - bytes_max // 4, to_max))


def begin_sending(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Start sending this member entries that are only on disk."""
    peer.become_disk()
    read_next(state, leading, peer)


def read_next(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Request the next chunk, now or when the rate limit allows."""
    size_bytes = catch_up.chunk_size(leading, peer, state.settings.append_bytes_max)
    if not snapshots.may_send(state, leading, peer, size_bytes):
        return
    previous = peer.next_index - 1
    first = previous if _epoch_of(state, peer, previous) is None else previous + 1
    request = ReadLog(peer.node_id, first, state.log.base_index, size_bytes)
    state.out.read_log += (request,)


def _epoch_of(state: RaftState, peer: Progress, index: int) -> int | None:
    """The epoch of an evicted entry; None if unknown."""
    for known, epoch in (peer.awaited, peer.snapshot_end, (0, 0)):  # epoch 0 precedes the log
        if index == known:
            return epoch
    meta = state.snapshot
    return meta.epoch if meta is not None and meta.index == index else None


def on_read(state: RaftState, leading: LeaderState, event: LogRead) -> Append | None:
    """Build the Append for entries read from disk; None if there is nothing to send."""
    peer = leading.progress.get(event.peer)
    previous = peer.next_index - 1 if peer is not None else 0
    is_next = event.first in (previous, previous + 1)
    if peer is None or peer.state is not DISK or not peer.is_reading or not is_next:
        state.ignore(NOT_AWAITED)
        return None
    epoch, entries = _epoch_of(state, peer, previous), event.entries
    if event.first == previous and entries and entries[0].index == previous:
        epoch, entries = entries[0].epoch, entries[1:]
        if not entries:  # only that entry fit; its epoch is now known, so read what follows
            peer.awaited = (previous, epoch)
            read_next(state, leading, peer)
            return None
    if epoch is None or not entries:
        _fall_back_to_snapshot(state, leading, peer)
        return None
    if not _continue_log(state, previous, epoch, entries):
        state.ignore("entries from the disk that are not those of our log")
        _fall_back_to_snapshot(state, leading, peer)
        return None
    if state.settings.snapshot_send_bytes_per_second:  # whole entries seldom fill what was charged
        charged = catch_up.chunk_size(leading, peer, state.settings.append_bytes_max)
        unused = charged - sum(len(entry.payload) for entry in entries)
        state.snapshot_budget_millibytes += 1000 * max(0, unused)
    peer.is_reading = False
    peer.snapshot_sent_ms, peer.chunk_round = state.now_ms, state.round
    peer.awaited = (entries[-1].index, entries[-1].epoch)
    return Append(state.term, previous, epoch, state.commit_index, list(entries))


def _continue_log(state: RaftState, previous: int, epoch: int, entries: Sequence[Entry]) -> bool:
    """Whether these entries follow ``previous`` and are consistent with the in-memory log."""
    for index, entry in enumerate(entries, previous + 1):
        if entry.index != index or entry.epoch < epoch:
            return False
        epoch = entry.epoch
    known = state.log.epoch_at(entries[-1].index)
    return epoch <= state.log.last_epoch if known is None else epoch == known


def _fall_back_to_snapshot(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Fall back on a snapshot, if one covers the entries that could not be read."""
    peer.awaited = (0, 0)
    if state.snapshot is not None and state.snapshot.index >= peer.next_index:
        snapshots.begin_sending(state, leading, peer)
    else:
        state.ignore("entries cannot be read from the disk")  # tried again after a timeout


def on_acknowledged(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Continue after an acknowledgement, from disk or from memory."""
    if peer.match_index >= peer.awaited[0]:
        catch_up.on_progress(state, leading, peer, state.settings.append_bytes_max)
    if peer.match_index >= state.log.base_index:
        peer.become_replicate()
    elif peer.match_index >= peer.awaited[0]:
        read_next(state, leading, peer)


def resend_if_silent(state: RaftState, leading: LeaderState, peer: Progress) -> None:
    """Once per heartbeat: repeat a chunk that was not answered for an election timeout."""
    is_overdue = catch_up.is_chunk_overdue(state, leading, peer)
    if is_overdue and catch_up.is_chunk_lost(state, leading, peer):
        read_next(state, leading, peer)
