"""Mutants of leases: the rules that let a leader serve reads without a quorum round.

Their runs answer reads by leases, with clocks that drift within the bound.
"""

from typing import Any

from quorate.consensus.entry import Recovered
from quorate.consensus.raft import election, follower, reads, state
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.leases import Lease, Promise
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, replacing

GROUP = Group("leases", leases=True)


def _released(raft: RaftState) -> Promise:
    """An expired promise."""
    return Promise(raft.promise.length_ms, raft.now_ms)


@GROUP.mutant(state, "lease_ms", "dissertation §6.4.1", faults=("ambush:clocks-apart",))
def leases_without_a_drift_bound(election_timeout_ms: int, _: int) -> int:
    """A lease is shorter than the voters' promise by the clock drift bound."""
    return election_timeout_ms


@GROUP.mutant(reads, "renew_lease", "dissertation §6.4.1", faults=("ambush:late-echoes",))
def leases_from_the_echo(original: Any, raft: RaftState, leading: LeaderState) -> None:
    """A lease counts from when its round was sent, not from when a quorum had echoed it."""
    before = leading.lease._from_ms
    original(raft, leading)
    if leading.lease._from_ms != before:
        leading.lease._from_ms = raft.now_ms


@GROUP.mutant(
    Lease,
    "bar",
    "dissertation §6.4.1; known bugs of etcd and braft",
    faults=("ambush:behind-its-back",),
)
def keeps_leases_across_a_hand_over(_: Lease) -> None:
    """A leader gives its lease up before it tells another node to campaign."""


@GROUP.mutant(
    election,
    "on_leader_closed",
    "dissertation §6.4.1: voters keep their promises",
    faults=("pause", "partition", "unrest", "clocks", "transfer"),
)
def hints_end_promises(original: Any, raft: RaftState) -> None:
    """A closed connection says nothing about a lease: voters keep what they promised."""
    raft.promise = _released(raft)
    original(raft)


@GROUP.mutant(
    RaftState,
    "_recover",
    "dissertation §6.4.1: restarts respect leases",
    faults=("crash", "unrest", "partition"),
)
def voters_start_without_a_promise(original: Any, self: RaftState, recovered: Recovered) -> None:
    """A restarted voter does not vote until any promise from before the restart has expired."""
    original(self, recovered)
    self.promise = _Silent(self.promise.length_ms, self.now_ms)


class _Silent(Promise):
    """A promise that ignores the first ``give``, the one at start-up."""

    __slots__ = ("_has_started",)

    def __init__(self, length_ms: int, now_ms: int) -> None:
        super().__init__(length_ms, now_ms)
        self._has_started = False

    def give(self) -> None:
        """Promise, but not at the start."""
        if self._has_started:
            super().give()
        self._has_started = True


@GROUP.mutant(
    state,
    "may_have_promised",
    "dissertation §6.4.1: restarts respect leases",
    faults=("ambush:left-alone",),
)
def the_only_voter_starts_without_a_promise(*_: Any) -> bool:
    """A sole voter also keeps a promise at start-up: the others may have just been removed."""
    return False


@GROUP.mutant(
    reads, "answer_by_lease", "known bug of etcd: a paused leader", faults=("pause", "unrest")
)
def judges_leases_by_the_last_tick(
    original: Any, raft: RaftState, leading: LeaderState, _clock_ms: int
) -> None:
    """A lease is checked against a clock that is read after the read came in."""
    original(raft, leading, raft.now_ms)


@GROUP.mutant(
    follower,
    "_echo",
    "a resumed process replies with a stale clock",
    faults=("ambush:stood-still",),
)
def promises_from_the_last_tick(original: Any, raft: RaftState, sender: int, round_: int) -> None:
    """A promise counts from a time that is surely after it was given."""
    original(raft, sender, round_)
    raft.promise.tick(raft.now_ms)


def _without_promise(original: Any, raft: RaftState) -> None:
    promise, raft.promise = raft.promise, Promise(0, raft.now_ms)
    original(raft)
    raft.promise = promise


@GROUP.mutant(
    election,
    "on_election_timeout",
    "dissertation §6.4.1: all voters, the candidate too",
    faults=("ambush:stood-still",),
    also=[replacing(election, "_tally", _without_promise)],
)
def candidates_are_not_bound(original: Any, raft: RaftState) -> None:
    """A promise also binds a node's vote for itself: it does not campaign until it expires."""
    _without_promise(original, raft)
