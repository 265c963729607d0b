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

    Voters that are being removed do not count: their removal must free a witness that is full.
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


def is_full(state: RaftState) -> bool:
    """Whether this node is a witness that has no memory for more batches."""
    settings = state.settings
    bytes_max = settings.log_memory_bytes + settings.witness_bytes_max
    return state.log.size_bytes > bytes_max and is_witness(state)


def kept_after(state: RaftState) -> int:
    """The index after which this node has all entries whole and in memory."""
    for entry in reversed(state.log.entries):
        if entry.kind == EntryKind.WITHHELD:
            return entry.index
    return state.log.base_index


def can_supply(state: RaftState, last_index: int) -> bool:
    """Whether this node is a witness that can complete a log with this end."""
    return is_witness(state) and kept_after(state) <= last_index
