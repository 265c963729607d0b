"""Mutants of log replication: what a follower appends, truncates and acknowledges."""

from dataclasses import replace
from typing import Any

from quorate.consensus.entry import Entry
from quorate.consensus.raft import engine, follower, leader
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import Append, AppendReply, Heartbeat
from quorate.consensus.raft.state import RaftState, Role
from quorate.lab.mutants.mutant import Group, replacing

GROUP = Group("logs")


@GROUP.mutant(follower, "store", "Raft §5.3; known bug of PySyncObj")
def truncates_without_a_conflict(original: Any, state: RaftState, entries: list[Entry]) -> None:
    """Entries are removed only because of a real conflict: a late, short Append removes nothing."""
    if state.commit_index < entries[0].index <= state.log.last_index:
        state.truncate(entries[0].index)
    original(state, entries)


@GROUP.mutant(follower, "store", "Raft §5.3")
def keeps_conflicting_entries(state: RaftState, entries: list[Entry]) -> None:
    """An entry that conflicts with the leader's is deleted, with all that follow it."""
    for entry in entries:
        if entry.index == state.log.last_index + 1:
            state.append_entry(entry)


@GROUP.mutant(engine._ON_MESSAGE, Append, "Raft §5.3")
def accepts_entries_without_the_consistency_check(
    original: Any, state: RaftState, sender: int, message: Append
) -> None:
    """Entries are accepted only if the entry before them is the leader's too."""
    known = state.log.epoch_at(message.prev_index)
    if known is not None:
        message = replace(message, prev_term=known)
    original(state, sender, message)


def _always_due(original: Any, state: RaftState, sender: int, message: Append) -> None:
    original(state, sender, message)
    state.following.is_ack_due = True


@GROUP.mutant(
    follower,
    "flush",
    "Raft Fig. 2; known bug of PySyncObj",
    also=[replacing(engine._ON_MESSAGE, Append, _always_due)],
)
def acknowledges_before_the_disk(state: RaftState) -> None:
    """An acknowledgement promises that the entries are on this node's disk."""
    state.following.is_ack_due = False
    if state.leader and state.role is Role.FOLLOWER:
        state.send(state.leader, AppendReply(state.term, state.following.verified_index))


def _on_heartbeat(original: Any, state: RaftState, sender: int, message: Heartbeat) -> None:
    original(state, sender, message)
    state.following.is_ack_due = True


@GROUP.mutant(
    follower, "flush", "Raft §5.3", also=[replacing(engine._ON_MESSAGE, Heartbeat, _on_heartbeat)]
)
def acknowledges_what_no_leader_verified(state: RaftState) -> None:
    """An acknowledgement covers only entries known to match the leader's log."""
    state.following.is_ack_due = False
    if state.leader:
        state.send(state.leader, AppendReply(state.term, state.disk.durable_index))


@GROUP.mutant(leader, "advance_commit", "dissertation §10.2.1")
def leader_counts_itself_before_its_disk(
    original: Any, state: RaftState, leading: LeaderState
) -> None:
    """A leader counts only its durable entries toward the quorum."""
    leading.matches[state.node_id] = state.log.last_index
    original(state, leading)


@GROUP.mutant(RaftState, "truncate", "known bug of ra")
def trusts_confirmations_of_truncated_entries(original: Any, self: RaftState, index: int) -> None:
    """A write that the disk confirms late says nothing about entries that were truncated since."""
    steps = [list(step) for step in self.disk.unconfirmed]
    durable = self.disk.durable_index
    original(self, index)
    self.disk.durable_index = durable
    for step, before in zip(self.disk.unconfirmed, steps, strict=True):
        step[:] = before
