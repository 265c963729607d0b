"""Mutants of merging values: numbered deltas, the relay, thresholds and the seal."""

from __future__ import annotations

from typing import Any

from quorate.client.core.merging.ledger import Ledger
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.merging.replicas import Replicas
from quorate.lab.mutants.mutant import Group, Patches
from quorate.merging.lattices import Max
from quorate.protocol import merging_rows
from quorate.protocol.merging import Answer
from quorate.tree import merging

GROUP = Group("merging", workload="merging", faults=("none",))

_SOURCE = "documentation: merging values"


@GROUP.mutant(_SOURCE)
def applies_a_delta_again(patches: Patches) -> None:
    """The log ignores a delta at or below its replica's number."""
    patches.put(merging, "is_new", lambda record, delta: bool(record and delta.lines))


@GROUP.mutant(_SOURCE)
def adds_to_a_delta_that_was_sent(patches: Patches) -> None:
    """A delta never changes once it was sent to the log."""

    def delta_for(self: Ledger, key: bytes) -> Any:
        return self.pending[-1] if self.pending else original(self, key)

    original = patches.put(Ledger, "_delta_for", delta_for)


@GROUP.mutant(_SOURCE)
def counts_committed_deltas_again(patches: Patches) -> None:
    """A relayed delta counts only until a committed version covers it."""
    patches.put(Ledger, "_is_covered", lambda _self, _delta: False)


@GROUP.mutant(_SOURCE)
def takes_an_older_version(patches: Patches) -> None:
    """A replica ignores the rows of a node that is behind it."""

    def learn(self: Ledger, answer: Answer, **_: bool) -> Any:
        return original(self, answer, is_current=True)

    def read(self: ReplicaCore, opcode: int, _since: int, rest: bytes) -> Any:
        return original_read(self, opcode, 0, rest)  # or that node would send none

    original = patches.put(Ledger, "learn", learn)
    original_read = patches.put(ReplicaCore, "read", read)


@GROUP.mutant(_SOURCE)
def takes_a_relay_for_a_commit(patches: Patches) -> None:
    """A relay acknowledges nothing."""

    def on_answer(self: Replicas, replica: ReplicaCore, *rest: Any) -> None:
        replica.ledger.pending = [d for d in replica.ledger.pending if not d.relayed_revision]
        original(self, replica, *rest)

    original = patches.put(Replicas, "_on_answer", on_answer)


@GROUP.mutant(_SOURCE)
def forgets_relayed_deltas_with_a_quorum(patches: Patches) -> None:
    """A replica keeps a relayed delta until a committed version covers it."""

    def commit(self: Ledger, answer: Answer) -> Any:
        self.relayed.clear()
        return original(self, answer)

    original = patches.put(Ledger, "_commit", commit)


@GROUP.mutant(_SOURCE)
def takes_a_threshold_back(patches: Patches) -> None:
    """An update never makes a lattice smaller."""
    patches.put(Max, "_join", lambda _self, value: value)


@GROUP.mutant(_SOURCE)
def merges_by_arrival(patches: Patches) -> None:
    """A merge is commutative."""

    def join(key: bytes, first: bytes, second: bytes) -> Any:
        return (second or first) if key.startswith(b"max ") else original(key, first, second)

    original = patches.put(merging_rows, "join", join)


@GROUP.mutant(_SOURCE)
def seals_without_waiting(patches: Patches) -> None:
    """A seal waits for every open replica."""
    patches.put(merging, "_with_session", lambda _state, _path: {})


@GROUP.mutant(_SOURCE)
def drops_updates_in_silence(patches: Patches) -> None:
    """A replica reports the updates that it gives up."""
    patches.put(Ledger, "give_up", lambda _self, _lost: None)
