"""Witnesses: voters without a state machine, which keep an entry until other disks have it.

An entry is *safe* once voters with data that form a majority have stored it, or all of them. The
leader sends a witness safe entries without their payloads, and all others whole. It tells the
witness of no commit beyond the safe index, so the witness neither applies nor compacts what it
keeps. So a committed entry is on a majority of disks, as it is without witnesses.

A witness refuses its vote to a candidate that lacks what it keeps. It then campaigns itself, and
leads as a *stand-in*: it sends its log, and transfers leadership to the first voter that has it.

Invariants:
    * a stand-in commits nothing, so it takes no proposal, read or change of membership
    * no member with data is sent a withheld entry, or the snapshot of a witness
"""

from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.state import RaftState


def is_witness(state: RaftState) -> bool:
    """Whether this node is one."""
    return any(state.node_id in each.witnesses for each in state.possible_configurations())


def safe_index(state: RaftState, leading: LeaderState) -> int:
    """The last entry that no witness needs to keep.

    Voters that are being removed do not count: their removal must let writes go on.
    """
    voters, witnesses = state.configuration.voters, state.configuration.witnesses
    stored = [leading.matches.get(node, 0) for node in voters if node not in witnesses]
    stored.sort(reverse=True)
    return stored[min(len(voters) // 2, len(stored) - 1)]


def commit_told(state: RaftState, leading: LeaderState, node: int) -> int:
    """The commit index for a witness. One that has been removed must learn of that."""
    if node not in state.configuration.witnesses:
        return state.commit_index
    return min(state.commit_index, safe_index(state, leading))


def withheld(entries: list[Entry], safe_index: int) -> list[Entry]:
    """These entries as a witness is sent them: safe batches lose their payload."""
    return [
        Entry(entry.index, entry.epoch, EntryKind.WITHHELD, b"")
        if entry.kind == EntryKind.BATCH and entry.index <= safe_index
        else entry
        for entry in entries
    ]


def on_tick(state: RaftState) -> None:
    """Move the mark from which the bytes that witnesses keep are counted."""
    leading = state.leading
    if leading is not None:
        is_passed = safe_index(state, leading) >= state.unsafe_from[0]
    else:  # a leader with data counts for itself
        is_passed = state.configuration.may_lead(state.leader)
    if is_passed:
        state.unsafe_from = (state.log.last_index, state.log.end_bytes)


def is_full(state: RaftState) -> bool:
    """Whether this leader must take no more batches, because witnesses keep all that they should.

    A witness cannot refuse them itself: the entry that removes the absent voter would wait behind.
    """
    unsafe_bytes = state.log.end_bytes - state.unsafe_from[1]
    return state.leading is not None and unsafe_bytes > state.settings.log_memory_bytes


def kept_after(state: RaftState) -> int:
    """The index after which this node has all entries whole and in memory."""
    for entry in reversed(state.log.entries):
        if entry.kind == EntryKind.WITHHELD:
            return entry.index
    return state.log.base_index


def can_supply(state: RaftState, last_index: int) -> bool:
    """Whether this node is a witness that can complete a log with this end."""
    return is_witness(state) and kept_after(state) <= last_index
