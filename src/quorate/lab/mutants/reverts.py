"""Mutants that trust a node whose volume was reverted."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from quorate.consensus.engine import NO_MARK, Mark
from quorate.consensus.entry import Entry
from quorate.consensus.raft import engine, forgetting, start_wait
from quorate.consensus.raft.follower_state import StartWait
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.messages import Reminder, VoteRequest
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group
from quorate.replication import replica
from quorate.storage import store

GROUP = Group("reverted volumes", faults=("revert",))
_SOURCE = "docs/reference/disks.md"


@GROUP.mutant(engine._ON_MESSAGE, VoteRequest, _SOURCE)
def votes_below_its_mark(
    original: Any, state: RaftState, sender: int, message: VoteRequest
) -> None:
    """A node whose log ends before the mark in a candidate's request does not vote."""
    original(state, sender, replace(message, mark=NO_MARK))


@GROUP.mutant(start_wait, "begin", _SOURCE)
def takes_part_at_once(_state: RaftState) -> None:
    """A node that starts again waits until running peers have had time to tell it its mark."""


@GROUP.mutant(start_wait, "on_heard", _SOURCE)
def trusts_the_first_peer(original: Any, state: RaftState, wait: StartWait, peer: int) -> None:
    """The wait after a start ends early only when every other member has been heard."""
    wait.unheard.clear()
    original(state, wait, peer)


@GROUP.mutant(start_wait, "on_message", _SOURCE)
def waits_without_listening(
    original: Any, state: RaftState, wait: StartWait, sender: int, message: Any
) -> None:
    """A node compares its log with each mark that it is told during the wait after its start."""
    is_mark = isinstance(message, Reminder)
    original(state, wait, sender, replace(message, epoch=0, index=0) if is_mark else message)


@GROUP.mutant(start_wait, "on_message", _SOURCE)
def trusts_peers_that_start_too(
    original: Any, state: RaftState, wait: StartWait, sender: int, message: Any
) -> None:
    """Only members that have known a leader, and need no repair, end a wait early."""
    is_mark = isinstance(message, Reminder)
    original(state, wait, sender, replace(message, is_current=True) if is_mark else message)


@GROUP.mutant(forgetting, "mark_of", "etcd #13509")
def believes_a_denial(*_: Any) -> Mark:
    """A leader tells a member that denies an acknowledgement, and sends it nothing."""
    return NO_MARK


@GROUP.mutant(replica, "last_marks_note", _SOURCE)
def knows_only_applied_marks(_entries: Sequence[Entry]) -> bytes:
    """A node that has just started uses the marks in its log, committed or not."""
    return b""


@GROUP.mutant(forgetting, "is_held_back", "Viewstamped Replication Revisited §4.3")
def follows_with_a_lost_term(*_: Any) -> bool:
    """A reverted node follows no leader before it knows that there is no later one."""
    return False


@GROUP.mutant(forgetting, "is_term_latest", "Michael et al. 2017")
def asks_a_majority_for_the_term(state: RaftState, leading: LeaderState, round_: int) -> bool:
    """Every other voter is asked, because any may be a candidate that holds a forgotten vote."""
    return state.quorum.committed(leading.rounds) >= round_


@GROUP.mutant(store, "REVERTED_STARTS", _SOURCE)
def reuses_a_reverted_incarnation() -> int:
    """A reverted directory skips the incarnations that it may have used after the copy."""
    return 0
