"""Mutants of the Multi-Paxos engine.

The rules that it shares with Raft (``consensus/raft/``) have their mutants in the other groups.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.consensus.engine import NO_LEADER
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.follower_state import FollowerState
from quorate.consensus.raft.state import Role
from quorate.consensus.study.engine import Adoption, StudyEngine
from quorate.consensus.study.paxos import recovery, synod
from quorate.consensus.study.paxos.engine import PaxosEngine
from quorate.consensus.study.paxos.messages import Accept, Accepted, Promise
from quorate.lab.mutants.mutant import Group, Patches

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


@GROUP.mutant("Paxos Made Simple §2.5", faults=("ambush:rivals",))
def paxos_shares_ballots(patches: Patches) -> None:
    """Proposers take their ballots from disjoint sets."""
    patches.put(synod, "next_ballot", lambda above, *_: above + 1)


@GROUP.mutant("Paxos Made Simple §2.2")
def paxos_prepares_without_a_majority(patches: Patches) -> None:
    """Phase 2 begins only with promises from a majority."""
    patches.put(PaxosEngine, "is_majority", lambda *_: True)


@GROUP.mutant("Paxos Made Simple §2.2, P2c")
def paxos_ignores_accepted_values(patches: Patches) -> None:
    """A new leader proposes the values that the promises report."""

    def select(self: PaxosEngine) -> Adoption:
        self.last_used = self.state.log.last_index
        return own_log(self)

    patches.put(PaxosEngine, "select", select)


@GROUP.mutant("Paxos Made Simple §2.2, P2c")
def paxos_takes_the_lowest_ballot(patches: Patches) -> None:
    """Of several values for a slot, that of the highest ballot is proposed."""
    patches.put(synod, "binding_proposal", lambda accepted: min(accepted, default=None))


@GROUP.mutant("Paxos Made Simple §2.2, P1a", faults=LATE)
def paxos_accepts_below_its_promise(patches: Patches) -> None:
    """An acceptor accepts nothing in a ballot below the one that it promised."""

    def on_accept(self: PaxosEngine, sender: int, message: Accept) -> None:
        break_promise(self, message.ballot)
        accept(self, sender, message)

    accept = patches.put(PaxosEngine, "on_accept", on_accept)


@GROUP.mutant("Paxos Made Simple §2.5")
def paxos_answers_before_its_disk(patches: Patches) -> None:
    """An accepted value is on disk before the acceptor acknowledges it."""

    def on_accept(self: PaxosEngine, sender: int, message: Accept) -> None:
        accept(self, sender, message)
        self.state.following.is_ack_due = True

    accept = patches.put(PaxosEngine, "on_accept", on_accept)
    patches.put(
        PaxosEngine,
        "acknowledgement",
        lambda self: Accepted(self.state.term, self.state.following.verified_index),
    )


@GROUP.mutant("Paxos Made Simple §2.2; Raft Fig. 8", faults=OVERWRITTEN)
def paxos_reports_the_first_ballot(patches: Patches) -> None:
    """A value that is accepted again is reported with the new ballot."""

    def report(self: PaxosEngine) -> Promise:
        history = original(self).history
        return Promise(self.state.term, history, ((history.last_epoch, history.last_index),))

    original = patches.put(PaxosEngine, "report", report)


@GROUP.mutant("ZAB Fig. 1", faults=OVERWRITTEN)
def paxos_keeps_orphans(patches: Patches) -> None:
    """A value whose predecessor was not kept is replaced by a no-op."""
    proposed: dict[tuple[int, int | None], Entry] = {}  # spares this mutant a second Fetch
    found: list[recovery.Found | None] = []
    recovered: dict[int, list[recovery.Found | None]] = {}

    def without_orphans(
        prev_epoch: int | None, values: Sequence[recovery.Found | None]
    ) -> list[recovery.Found]:
        found[:] = values
        return list(original_filter(prev_epoch, values))

    def select(self: PaxosEngine) -> Adoption | None:
        adoption: Adoption | None = original_select(self)
        recovered[self.state.term] = list(found)
        return adoption

    def append(self: PaxosEngine, kind: int, payload: bytes = b"") -> None:
        state = self.state
        slot = state.log.last_index + 1
        if slot <= self.last_used and (value := recovered[state.term][slot - self.last_used - 1]):
            orphan = proposed[slot, value.epoch]
            kind, payload = orphan.kind, orphan.payload
        original_append(self, EntryKind(kind), payload)
        proposed[slot, state.term] = state.log.entries[-1]

    original_filter = patches.put(recovery, "without_orphans", without_orphans)
    original_select = patches.put(PaxosEngine, "select", select)
    original_append = patches.put(PaxosEngine, "append", append)


@GROUP.mutant("ZAB §II, primary integrity")
def paxos_proposes_during_recovery(patches: Patches) -> None:
    """Nothing new is proposed before the recovered slots and a no-op after them are chosen."""

    def on_adopted(self: PaxosEngine) -> None:
        original(self)
        self.leading.is_term_committed, self.leading.term_start_index = True, 0

    original = patches.put(PaxosEngine, "on_adopted", on_adopted)


@GROUP.mutant("Paxos Made Live §5.1", faults=("repair",))
def paxos_promises_with_a_damaged_disk(patches: Patches) -> None:
    """A node that lost data promises nothing until it has caught up."""

    def may_follow(self: PaxosEngine, candidate: int, *, is_forced: bool = False) -> bool:
        return self.state.repair is not None or original(self, candidate, is_forced=is_forced)

    original = patches.put(PaxosEngine, "may_follow", may_follow)


LEASES = Group("paxos leases", engine="paxos", faults=("partition", "one-way"), leases=True)


@LEASES.mutant("Paxos Made Live §5.2")
def paxos_promises_during_a_lease(patches: Patches) -> None:
    """While the leader's lease may run, an acceptor promises no other ballot."""
    patches.put(PaxosEngine, "may_follow", lambda self, *_, **__: self.state.repair is None)
