"""An engine's behaviour when the local disk is full.

The driver reports low space (``DiskSpace``) before it runs out. From then on

    a leader     proposes nothing and offers leadership to each voter in turn; full voters decline
    a follower   stores no batches and no snapshots, as if these messages had been lost

Votes, no-ops and configurations are small and are still stored, so elections work with full disks.
Entries are never reordered, so a batch that does not fit blocks later entries. It does not block
votes: the driver writes them ahead of it and reports ``HardStatePersisted``.

Invariants:
    * a full disk never retracts an acknowledgement
    * a batch is stored whole or not at all, and before any later entry
    * nothing here is needed for safety: a full follower is one whose messages get lost
"""

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.progress import Progress
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState

REJECT_TIMEOUTS = 4
"""Election timeouts between a full follower's rejections, each of which triggers a resend."""

NEXT_TIMEOUTS = 2
"""Election timeouts that a full leader waits before it asks the next voter to take over."""


def on_disk_space(state: RaftState, *, is_full: bool) -> None:
    """Record whether the disk is full."""
    state.disk.is_full = is_full
    if state.leading is not None:
        state.leading.transfer.declined.clear()


def storable_count(state: RaftState, entries: list[Entry]) -> int:
    """How many of these entries a full node may store: those up to the first new batch."""
    assert state.disk.is_full, "all entries fit elsewhere"
    log = state.log
    for position, entry in enumerate(entries):
        is_new = log.epoch_at(entry.index) != entry.epoch
        if is_new and entry.kind == EntryKind.BATCH:
            state.ignore("entries for which the disk has no space")
            return position
    return len(entries)


def may_ask_for_more(state: RaftState) -> bool:
    """Whether to tell the leader that entries are missing here."""
    if not state.disk.is_full:
        return True
    if state.now_ms < state.disk.reject_not_before_ms:
        state.ignore("entries for which the disk has no space")
        return False
    state.disk.reject_not_before_ms = (
        state.now_ms + REJECT_TIMEOUTS * state.settings.election_timeout_ms
    )
    return True


def successor(state: RaftState, leading: LeaderState, able: list[Progress]) -> int:
    """The next transfer target of a leader with a full disk; 0 if there is none now."""
    declined = leading.transfer.declined
    active_since = state.now_ms - state.settings.election_timeout_ms
    left = [
        (peer.match_index, state.configuration.priority(peer.node_id), -peer.node_id)
        for peer in able
        if peer.node_id not in declined and leading.actives[peer.node_id] > active_since
    ]
    if left:
        return -max(left)[2]
    declined.clear()  # all are full or unreachable: start over after a delay
    return NO_LEADER
