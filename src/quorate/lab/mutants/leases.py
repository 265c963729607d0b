"""Mutants of leases: the rules that let a node serve reads without a quorum round.

Their runs answer reads by leases, with clocks that drift within the bound.
"""

from typing import Any

from quorate.consensus.raft import election, leases, reads, transfer
from quorate.consensus.raft.engine import _ON_MESSAGE
from quorate.consensus.raft.leader_state import LeaderState
from quorate.consensus.raft.lease_state import LeaderLeases, Promise
from quorate.consensus.raft.messages import LeaseGrant, Promised, PromiseRequest
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, overriding, replacing

GROUP = Group("leases", leases=True)
LEADERS = "dissertation §6.4.1"
FOLLOWERS = "Moraru et al. 2014"


def _released(raft: RaftState) -> Promise:
    """An expired promise."""
    return Promise(raft.promise.length_ms, raft.now_ms)


# ---- promises, and the leader's lease ------------------------------------------------------------


@GROUP.mutant(leases, "lease_ms", LEADERS, faults=("ambush:clocks-apart",))
def leases_without_a_drift_bound(promise_ms: int, _: int) -> int:
    """A lease is shorter than the voters' promise by the clock drift bound."""
    return promise_ms


@GROUP.mutant(_ON_MESSAGE, Promised, LEADERS, faults=("ambush:late-echoes",))
def leases_from_the_echo(original: Any, raft: RaftState, sender: int, answer: Promised) -> None:
    """A leader's lease counts from when it asked, not from when a quorum had promised."""
    original(raft, sender, Promised(answer.term, raft.clock_ms, answer.length_ms))


@GROUP.mutant(
    LeaderLeases,
    "bar",
    f"{LEADERS}; known bugs of etcd and braft",
    faults=("ambush:behind-its-back",),
)
def keeps_leases_across_a_hand_over(_: LeaderLeases) -> None:
    """A leader gives its lease up before it tells another node to campaign."""


@GROUP.mutant(
    election,
    "on_leader_closed",
    f"{LEADERS}: voters keep their promises",
    faults=("pause", "partition", "unrest", "clocks", "transfer"),
)
def hints_end_promises(original: Any, raft: RaftState) -> None:
    """A closed connection says nothing about a lease: voters keep what they promised."""
    raft.promise = _released(raft)
    original(raft)


@GROUP.mutant(
    RaftState,
    "may_have_promised",
    f"{LEADERS}: restarts respect leases",
    faults=("crash", "unrest", "partition"),
)
def voters_start_without_a_promise(_: RaftState) -> bool:
    """A restarted voter does not vote until any promise from before the restart has expired."""
    return False


@GROUP.mutant(
    RaftState,
    "may_have_promised",
    f"{LEADERS}: restarts respect leases",
    faults=("ambush:left-alone",),
)
def the_only_voter_starts_without_a_promise(original: Any, raft: RaftState) -> bool:
    """A sole voter also keeps a promise at start-up: a learner's lease may rest on it."""
    return raft.configuration.voters != (raft.node_id,) and original(raft)


@GROUP.mutant(
    leases, "read_as_leader", "known bug of etcd: a paused leader", faults=("pause", "unrest")
)
def judges_leases_by_the_last_tick(original: Any, raft: RaftState, leading: LeaderState) -> None:
    """A leader's lease is checked against a clock that is read after the read came in."""
    with overriding(raft, "clock_ms", raft.now_ms):
        original(raft, leading)


@GROUP.mutant(
    _ON_MESSAGE,
    PromiseRequest,
    "a resumed process replies with a stale clock",
    faults=("ambush:stood-still",),
)
def promises_from_the_last_tick(original: Any, raft: RaftState, *rest: Any) -> None:
    """A promise counts from a time that is surely after it was given."""
    original(raft, *rest)
    raft.promise.tick(raft.now_ms)


def _without_promise(original: Any, raft: RaftState) -> None:
    with overriding(raft, "promise", Promise(0, raft.now_ms)):
        original(raft)


@GROUP.mutant(
    election,
    "on_election_timeout",
    f"{LEADERS}: all voters, the candidate too",
    faults=("ambush:stood-still",),
    also=[replacing(election, "_tally", _without_promise)],
)
def candidates_are_not_bound(original: Any, raft: RaftState) -> None:
    """A promise also binds a node's vote for itself: it does not campaign until it expires."""
    _without_promise(original, raft)


# ---- the leases of followers ---------------------------------------------------------------------


@GROUP.mutant(leases, "acknowledged_by_holders", FOLLOWERS)
def commits_without_the_holder(_: LeaderState, index: int) -> int:
    """Nothing is committed that a follower with a lease has not acknowledged."""
    return index


@GROUP.mutant(leases, "barrier_of", FOLLOWERS)
def holders_read_what_they_know_committed(raft: RaftState) -> int:
    """A holder waits for all that it has acknowledged: the leader may have committed it."""
    return raft.commit_index


@GROUP.mutant(transfer, "must_wait_for_holders", FOLLOWERS, ("transfer", "partition", "links"))
def transfers_while_followers_hold_leases(_: LeaderState) -> bool:
    """A leader orders no campaign until the leases of other followers are over."""
    return False


@GROUP.mutant(leases, "grant", FOLLOWERS, faults=("unrest", "partition", "ambush"))
def grants_without_a_promise(original: Any, raft: RaftState, *rest: Any) -> None:
    """A leader that grants a lease does not vote until it is over."""
    with overriding(raft, "promise", _released(raft)):
        original(raft, *rest)


@GROUP.mutant(_ON_MESSAGE, LeaseGrant, FOLLOWERS, faults=("clogging", "links", "distance"))
def leases_from_the_grant(original: Any, raft: RaftState, sender: int, grant: LeaseGrant) -> None:
    """A follower's lease counts from its request."""
    late = LeaseGrant(grant.term, grant.number, raft.clock_ms, grant.length_ms, grant.floor)
    original(raft, sender, late)


def _index_at_the_last_tick(original: Any, raft: RaftState, _now_ms: int) -> Any:
    return original(raft, raft.now_ms)


@GROUP.mutant(
    leases,
    "read_as_follower",
    FOLLOWERS,
    faults=("pause", "unrest"),
    also=[replacing(leases, "leased_index", _index_at_the_last_tick)],
)
def holders_trust_the_last_tick(original: Any, raft: RaftState) -> None:
    """A follower's lease is checked against a clock that is read after the read came in."""
    with overriding(raft, "clock_ms", raft.now_ms):
        original(raft)


@GROUP.mutant(reads, "is_quorum_with", FOLLOWERS, faults=("partition", "unrest", "ambush"))
def any_two_nodes_are_a_quorum(*_: Any) -> bool:
    """A leader answers a follower at once only if these two are a quorum."""
    return True


@GROUP.mutant(leases, "release", FOLLOWERS, faults=("partition", "unrest", "ambush"))
def releases_uncommitted_barriers(original: Any, raft: RaftState) -> None:
    """A read waits for the commit of its barrier: a shorter log may replace that entry."""
    with overriding(raft, "commit_index", raft.log.last_index):
        original(raft)


@GROUP.mutant(RaftState, "drop_lease", FOLLOWERS, faults=("membership", "ambush:left-alone"))
def holders_keep_leases_across_configurations(_: RaftState) -> None:
    """A holder drops its lease before it acknowledges another configuration."""
