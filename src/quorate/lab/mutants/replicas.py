"""Mutants of replication: each batch is applied once, in order, identically, and answered."""

from __future__ import annotations

from typing import Any

from quorate.consensus.entry import Entry
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.simulation.workloads.cells import Cells
from quorate.replication.digests import DigestAgreement
from quorate.replication.origins import AppliedBatches
from quorate.replication.outbox import Outbox
from quorate.replication.proposer import Proposer
from quorate.replication.replica import Replica
from quorate.replication.state_machine import ApplyContext

GROUP = Group("replicas")


def _settle_if_pending(self: Outbox, number: int) -> None:
    """Take an applied batch out if it is still there: it may be applied a second time."""
    while self._pending and self._pending[0][0] <= number:
        self.bytes_pending -= len(self._pending.popleft()[1])
        self._sent = max(0, self._sent - 1)


@GROUP.mutant("dissertation §6.3; known bug of Redis-Raft")
def applies_resent_batches_again(patches: Patches) -> None:
    """A batch that was sent again takes effect once."""

    def is_next(self: AppliedBatches, node: int, incarnation: int, number: int) -> bool:
        known, last = self._last.get(node, (0, 0))
        is_again = incarnation == known and 1 <= number <= last
        return is_again or bool(original(self, node, incarnation, number))

    original = patches.put(AppliedBatches, "is_next", is_next)
    patches.put(Outbox, "applied", _settle_if_pending)


@GROUP.mutant("ZooKeeper: FIFO client order")
def applies_batches_with_gaps(patches: Patches) -> None:
    """The batches of a node take effect in the order in which it sent them, none left out."""

    def is_next(self: AppliedBatches, node: int, incarnation: int, number: int) -> bool:
        known, last = self._last.get(node, (0, 0))
        return number > last if incarnation == known else incarnation > known

    patches.put(AppliedBatches, "is_next", is_next)
    patches.put(Outbox, "applied", _settle_if_pending)


@GROUP.mutant("dissertation §6.3", faults=("ambush:earlier-lives", "distance"), clients=12)
def applies_batches_of_an_earlier_life(patches: Patches) -> None:
    """After a batch of a node's new incarnation, those of earlier incarnations are refused."""

    def is_next(self: AppliedBatches, node: int, incarnation: int, number: int) -> bool:
        known, last = self._last.get(node, (0, 0))
        if incarnation < known:
            return True
        return number == last + 1 if incarnation == known else number == 1

    patches.put(AppliedBatches, "is_next", is_next)
    patches.put(Outbox, "applied", _settle_if_pending)


@GROUP.mutant("dissertation §6.3")
def takes_batches_of_an_earlier_life_for_its_own(patches: Patches) -> None:
    """A result goes only to the incarnation that submitted the batch."""

    def apply(self: Replica, entry: Entry) -> None:
        incarnation, self.incarnation = self.incarnation, _AnyLife(self.incarnation)
        try:
            original(self, entry)
        finally:
            self.incarnation = incarnation

    original = patches.put(Replica, "_apply", apply)


class _AnyLife(int):
    """An incarnation that equals all others."""

    def __eq__(self, _other: object) -> bool:
        return True

    __hash__ = int.__hash__


@GROUP.mutant("every request ends (liveness)")
def never_sends_a_batch_again(patches: Patches) -> None:
    """A batch that was lost on the way to the leader is sent again."""
    patches.put(Outbox, "resend", lambda _: None)
    patches.put(Outbox, "_probe", lambda _: None)


@GROUP.mutant("dissertation §6.3")
def proposes_twice(patches: Patches) -> None:
    """A new leader does not propose a batch that its log holds, and no replica applies it twice."""
    real_open = Proposer.open
    patches.put(Proposer, "open", lambda self, _applied: real_open(self, AppliedBatches()))
    applies_resent_batches_again(patches)


@GROUP.mutant("Schneider 1990")
def applies_differently_on_one_node(patches: Patches) -> None:
    """The same commands in the same order give the same state on every replica."""
    patches.put(Cells, "apply", _own_way(Cells.apply))


@GROUP.mutant("Paxos Made Live §6.2")
def applies_differently_and_compares_no_digests(patches: Patches) -> None:
    """Replicas tell each other a digest of their state, so that a divergence is found early."""
    patches.put(Cells, "apply", _own_way(Cells.apply))
    patches.put(DigestAgreement, "verdict", lambda _self, _configuration: None)


def _own_way(apply: Any) -> Any:
    def apply_own_way(self: Cells, payload: bytes, context: ApplyContext) -> Any:
        if context.local and context.index % 50 == 0:
            self._digest ^= 1
        return apply(self, payload, context)

    return apply_own_way


@GROUP.mutant("sessions of ZooKeeper count on it")
def lets_time_fall(patches: Patches) -> None:
    """The time of entries never falls, whatever the clocks of leaders say."""

    def maybe_propose(self: Replica) -> None:
        clock = self.timekeeper.clock
        clock.time_ms, self._proposer._time_ms = clock.wall_ms, 0
        original(self)

    original = patches.put(Replica, "_maybe_propose", maybe_propose)


@GROUP.mutant("Raft Fig. 2: before responding to RPCs", faults=("ambush:rivals",), clients=1)
def sends_before_the_disk(patches: Patches) -> None:
    """A message that must wait for the disk leaves after the disk confirmed."""

    def carry_out(self: Replica, effects: Any, turn: Any) -> None:
        effects.messages += effects.messages_after_persist
        effects.messages_after_persist = []
        original(self, effects, turn)

    original = patches.put(Replica, "_carry_out", carry_out)
