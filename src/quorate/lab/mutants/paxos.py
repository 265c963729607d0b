"""Mutants of the Multi-Paxos engine.

The rules that it shares with Raft (``consensus/raft/``) have their mutants in the other groups.
"""

from collections.abc import Sequence
from typing import Any

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.follower_state import FollowerState
from quorate.consensus.raft.state import Role
from quorate.consensus.study.engine import Adoption, StudyEngine
from quorate.consensus.study.paxos import recovery, synod
from quorate.consensus.study.paxos.engine import PaxosEngine
from quorate.consensus.study.paxos.messages import Accept, Accepted, Promise
from quorate.lab.mutants.mutant import Group, Patches, replacing

GROUP = Group("paxos", engine="paxos", faults=("ambush", "unrest", "distance"))
LATE = ("clogging", "ambush:behind-its-back")
OVERWRITTEN = ("ambush:overwritten",)


def own_log(self: StudyEngine) -> Adoption:
    """In place of ``select``: continue the candidate's own log."""
    return Adoption(self.state.node_id, self.report().history, self.state.log.last_index)


def break_promise(engine: StudyEngine, epoch: int) -> None:
    """Let a follower go back to an older epoch."""
    state = engine.state
    if state.role is Role.FOLLOWER and epoch < state.term:
        state.term, state.voted_for = epoch, 0
        state.set_leader(NO_LEADER)
        state.following = FollowerState()


@GROUP.mutant(synod, "next_ballot", "Paxos Made Simple §2.5", faults=("ambush:rivals",))
def paxos_shares_ballots(above: int, *_: Any) -> int:
    """Proposers take their ballots from disjoint sets."""
    return above + 1


@GROUP.mutant(PaxosEngine, "is_majority", "Paxos Made Simple §2.2")
def paxos_prepares_without_a_majority(*_: Any) -> bool:
    """Phase 2 begins only with promises from a majority."""
    return True


@GROUP.mutant(PaxosEngine, "select", "Paxos Made Simple §2.2, P2c")
def paxos_ignores_accepted_values(self: PaxosEngine) -> Adoption:
    """A new leader proposes the values that the promises report."""
    self.last_used = self.state.log.last_index
    return own_log(self)


@GROUP.mutant(synod, "binding_proposal", "Paxos Made Simple §2.2, P2c")
def paxos_takes_the_lowest_ballot(accepted: Any) -> Any:
    """Of several values for a slot, that of the highest ballot is proposed."""
    return min(accepted, default=None)


@GROUP.mutant(PaxosEngine, "on_accept", "Paxos Made Simple §2.2, P1a", faults=LATE)
def paxos_accepts_below_its_promise(
    original: Any, self: PaxosEngine, sender: int, message: Accept
) -> None:
    """An acceptor accepts nothing in a ballot below the one that it promised."""
    break_promise(self, message.ballot)
    original(self, sender, message)


@GROUP.mutant(
    PaxosEngine,
    "on_accept",
    "Paxos Made Simple §2.5",
    also=[
        replacing(
            PaxosEngine,
            "acknowledgement",
            lambda self: Accepted(self.state.term, self.state.following.verified_index),
        )
    ],
)
def paxos_answers_before_its_disk(
    original: Any, self: PaxosEngine, sender: int, message: Accept
) -> None:
    """An accepted value is on disk before the acceptor acknowledges it."""
    original(self, sender, message)
    self.state.following.is_ack_due = True


@GROUP.mutant(PaxosEngine, "report", "Paxos Made Simple §2.2; Raft Fig. 8", faults=OVERWRITTEN)
def paxos_reports_the_first_ballot(original: Any, self: PaxosEngine) -> Promise:
    """A value that is accepted again is reported with the new ballot."""
    history = original(self).history
    return Promise(self.state.term, history, ((history.last_epoch, history.last_index),))


class _Seen:
    """What the leaders of a run proposed and recovered; it spares the next mutant a Fetch."""

    proposed: dict[tuple[int, int | None], Entry]
    recovered: dict[int, list[recovery.Found | None]]


def _record_recoveries(patches: Patches) -> None:
    _Seen.proposed, _Seen.recovered = {}, {}
    found: list[recovery.Found | None] = []

    def without_orphans(prev_epoch: int | None, values: Sequence[recovery.Found | None]) -> Any:
        found[:] = values
        return original_filter(prev_epoch, values)

    def select(self: PaxosEngine) -> Adoption | None:
        adoption: Adoption | None = original_select(self)
        _Seen.recovered[self.state.term] = list(found)
        return adoption

    original_filter = patches.put(recovery, "without_orphans", without_orphans)
    original_select = patches.put(PaxosEngine, "select", select)


@GROUP.mutant(PaxosEngine, "append", "ZAB Fig. 1", faults=OVERWRITTEN, also=[_record_recoveries])
def paxos_keeps_orphans(original: Any, self: PaxosEngine, kind: int, payload: bytes = b"") -> None:
    """A value whose predecessor was not kept is replaced by a no-op."""
    state = self.state
    slot = state.log.last_index + 1
    if slot <= self.last_used and (value := _Seen.recovered[state.term][slot - self.last_used - 1]):
        orphan = _Seen.proposed[slot, value.epoch]
        kind, payload = orphan.kind, orphan.payload
    original(self, EntryKind(kind), payload)
    _Seen.proposed[slot, state.term] = state.log.entries[-1]


@GROUP.mutant(PaxosEngine, "on_adopted", "ZAB §II, primary integrity")
def paxos_proposes_during_recovery(original: Any, self: PaxosEngine) -> None:
    """Nothing new is proposed before the recovered slots and a no-op after them are chosen."""
    original(self)
    self.leading.is_term_committed, self.leading.term_start_index = True, 0


@GROUP.mutant(PaxosEngine, "may_follow", "Paxos Made Live §5.1", faults=("repair",))
def paxos_promises_with_a_damaged_disk(
    original: Any, self: PaxosEngine, candidate: int, *, is_forced: bool = False
) -> bool:
    """A node that lost data promises nothing until it has caught up."""
    return self.state.repair is not None or original(self, candidate, is_forced=is_forced)


LEASES = Group("paxos leases", engine="paxos", faults=("partition", "one-way"), leases=True)


@LEASES.mutant(PaxosEngine, "may_follow", "Paxos Made Live §5.2")
def paxos_promises_during_a_lease(self: PaxosEngine, *_: Any, **__: Any) -> bool:
    """While the leader's lease may run, an acceptor promises no other ballot."""
    return self.state.repair is None
