"""Mutants of replication: each batch is applied once, in order, identically, and answered."""

from typing import Any

from quorate.consensus.entry import Entry
from quorate.consensus.raft.engine import RaftEngine
from quorate.lab.mutants.mutant import Group, overriding, replacing
from quorate.lab.simulation.workloads.cells import Cells
from quorate.replication.digests import DigestAgreement
from quorate.replication.log_clock import LogClock
from quorate.replication.origins import AppliedBatches
from quorate.replication.outbox import Outbox
from quorate.replication.proposer import Proposer
from quorate.replication.replica import Replica
from quorate.replication.state_machine import ApplyContext
from quorate.replication.timekeeper import Timekeeper

GROUP = Group("replicas")


def _settle_if_pending(self: Outbox, number: int) -> None:
    """Take an applied batch out if it is still there: it may be applied a second time."""
    while self._pending and self._pending[0][0] <= number:
        self.bytes_pending -= len(self._pending.popleft()[1])
        self._sent = max(0, self._sent - 1)


@GROUP.mutant(
    AppliedBatches,
    "is_next",
    "dissertation §6.3; known bug of Redis-Raft",
    also=[replacing(Outbox, "applied", _settle_if_pending)],
)
def applies_resent_batches_again(
    original: Any, self: AppliedBatches, node: int, incarnation: int, number: int
) -> bool:
    """A batch that was sent again takes effect once."""
    known, last = self._last.get(node, (0, 0))
    is_again = incarnation == known and 1 <= number <= last
    return is_again or bool(original(self, node, incarnation, number))


@GROUP.mutant(
    AppliedBatches,
    "is_next",
    "ZooKeeper: FIFO client order",
    also=[replacing(Outbox, "applied", _settle_if_pending)],
)
def applies_batches_with_gaps(
    self: AppliedBatches, node: int, incarnation: int, number: int
) -> bool:
    """The batches of a node take effect in the order in which it sent them, none left out."""
    known, last = self._last.get(node, (0, 0))
    return number > last if incarnation == known else incarnation > known


@GROUP.mutant(
    AppliedBatches,
    "is_next",
    "dissertation §6.3",
    faults=("ambush:earlier-lives", "distance"),
    clients=12,
    also=[replacing(Outbox, "applied", _settle_if_pending)],
)
def applies_batches_of_an_earlier_life(
    self: AppliedBatches, node: int, incarnation: int, number: int
) -> bool:
    """After a batch of a node's new incarnation, those of earlier incarnations are refused."""
    known, last = self._last.get(node, (0, 0))
    if incarnation < known:
        return True
    return number == last + 1 if incarnation == known else number == 1


@GROUP.mutant(Replica, "_apply", "dissertation §6.3")
def takes_batches_of_an_earlier_life_for_its_own(
    original: Any, self: Replica, entry: Entry
) -> None:
    """A result goes only to the incarnation that submitted the batch."""
    with overriding(self, "incarnation", _AnyLife(self.incarnation)):
        original(self, entry)


class _AnyLife(int):
    """An incarnation that is no later than any other."""

    def __le__(self, _other: int) -> bool:
        return True


@GROUP.mutant(
    Outbox,
    "resend",
    "every request ends (liveness)",
    also=[replacing(Outbox, "_probe", lambda _: None)],
)
def never_sends_a_batch_again(_: Outbox) -> None:
    """A batch that was lost on the way to the leader is sent again."""


@GROUP.mutant(Proposer, "open", "dissertation §6.3", also=[applies_resent_batches_again])
def proposes_twice(original: Any, self: Proposer, _applied: AppliedBatches) -> None:
    """A new leader does not propose a batch that its log holds, and no replica applies it twice."""
    original(self, AppliedBatches())


@GROUP.mutant(Cells, "apply", "Schneider 1990")
def applies_differently_on_one_node(
    original: Any, self: Cells, payload: bytes, context: ApplyContext
) -> Any:
    """The same commands in the same order give the same state on every replica."""
    if context.local and context.index % 50 == 0:
        self._digest ^= 1
    return original(self, payload, context)


@GROUP.mutant(
    DigestAgreement, "verdict", "Paxos Made Live §6.2", also=[applies_differently_on_one_node]
)
def applies_differently_and_compares_no_digests(*_: Any) -> None:
    """Replicas tell each other a digest of their state, so that a divergence is found early."""


@GROUP.mutant(RaftEngine, "is_established", "dissertation §3.10", faults=("transfer",))
def proposes_as_a_transfer_begins(_: RaftEngine) -> bool:
    """Writes that arrive in the same turn as a request for a transfer wait for its outcome."""
    return True


@GROUP.mutant(Replica, "_propose", "sessions of ZooKeeper count on it")
def lets_time_fall(original: Any, self: Replica) -> None:
    """The time of entries never falls, whatever the clocks of leaders say."""
    clock = self.timekeeper.clock
    clock.time_ms, self._proposer._time_ms = clock.wall_ms, 0
    original(self)


@GROUP.mutant(
    Replica,
    "_carry_out",
    "Raft Fig. 2: before responding to RPCs",
    faults=("ambush:rivals",),
    clients=1,
)
def sends_before_the_disk(original: Any, self: Replica, effects: Any, turn: Any) -> None:
    """A message that must wait for the disk leaves after the disk confirmed."""
    effects.messages += effects.messages_after_persist
    effects.messages_after_persist = []
    original(self, effects, turn)


@GROUP.mutant(LogClock, "observe", "docs/reference/guarantees.md")
def stamps_entries_with_the_last_tick(_self: LogClock, _now_ms: int) -> None:
    """A leader reads its clock when it makes an entry: it may have been paused."""


@GROUP.mutant(LogClock, "follow", "docs/reference/guarantees.md")
def counts_the_leaders_time_from_the_last_tick(self: LogClock, *times_ms: int) -> None:
    """A follower's estimate of the log's time is never ahead of its leader's."""
    self.set(*times_ms)


@GROUP.mutant(Timekeeper, "lead", "docs/reference/guarantees.md")
def keeps_the_time_of_an_earlier_leader(original: Any, *given: Any) -> None:
    """A new leader that has not heard its predecessor's time continues from the last entry."""
    original(*given[:-1], 0)


@GROUP.mutant(Proposer, "open", "docs/reference/guarantees.md")
def keeps_the_time_of_a_lost_entry(original: Any, self: Proposer, applied: Any) -> None:
    """A node that leads again continues from the log's time, not from its last proposal's."""
    time_ms = self._time_ms
    original(self, applied)
    self._time_ms = time_ms
