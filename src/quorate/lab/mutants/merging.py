"""Mutants of merging values: numbered deltas, the relay, thresholds and the seal."""

from typing import Any

from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.merging.replica_data import ReplicaData
from quorate.client.core.merging.replicas import Replicas
from quorate.client.recipes import merging as handles
from quorate.lab.mutants.mutant import Group, replacing
from quorate.merging.lattices import Max
from quorate.merging.state import State
from quorate.protocol import merging_rows
from quorate.protocol.merging import LEAVE, Answer, Delta
from quorate.tree.merging import exchanges, open_values

GROUP = Group("merging", workload="merging", faults=("none",))

_SOURCE = "documentation: merging values"


@GROUP.mutant(exchanges, "is_new", _SOURCE)
def applies_a_delta_again(record: bytes, delta: Any) -> bool:
    """The log ignores a delta at or below its replica's number."""
    return bool(record and delta.lines)


@GROUP.mutant(ReplicaData, "_delta_for", _SOURCE)
def adds_to_a_delta_that_was_sent(original: Any, self: ReplicaData, key: bytes) -> Any:
    """A delta never changes once it was sent to the log."""
    return self.pending[-1] if self.pending else original(self, key)


@GROUP.mutant(ReplicaData, "_is_covered", _SOURCE)
def counts_committed_deltas_again(_self: ReplicaData, _delta: Any) -> bool:
    """A relayed delta counts only until a committed version covers it."""
    return False


def _read(original: Any, self: ReplicaCore, opcode: int, _since: int, rest: bytes) -> Any:
    # Read from version 0, because a node that lags sends no rows for a newer version.
    return original(self, opcode, 0, rest)


@GROUP.mutant(ReplicaData, "learn", _SOURCE, also=[replacing(ReplicaCore, "read", _read)])
def takes_an_older_version(original: Any, self: ReplicaData, answer: Answer, **_: bool) -> Any:
    """A replica ignores the rows of a node that is behind it."""
    return original(self, answer, is_current=True)


@GROUP.mutant(Replicas, "_on_answer", _SOURCE)
def takes_a_relay_for_a_commit(
    original: Any, self: Replicas, replica: ReplicaCore, *rest: Any
) -> None:
    """A relay acknowledges nothing."""
    replica.data.pending = [d for d in replica.data.pending if not d.relayed_revision]
    original(self, replica, *rest)


@GROUP.mutant(ReplicaData, "_commit", _SOURCE)
def forgets_relayed_deltas_with_a_quorum(original: Any, self: ReplicaData, answer: Answer) -> Any:
    """A replica keeps a relayed delta until a committed version covers it."""
    self.relayed.clear()
    return original(self, answer)


@GROUP.mutant(Max, "_join", _SOURCE)
def takes_a_threshold_back(_self: Max[Any], value: Any) -> Any:
    """An update never makes a lattice smaller."""
    return value


@GROUP.mutant(merging_rows, "join", _SOURCE)
def merges_by_arrival(original: Any, key: bytes, first: bytes, second: bytes) -> Any:
    """A merge is commutative."""
    return (second or first) if key.startswith(b"max ") else original(key, first, second)


@GROUP.mutant(exchanges, "_with_session", _SOURCE)
def seals_without_waiting(_state: Any, _path: bytes) -> dict[bytes, None]:
    """A seal waits for every open replica."""
    return {}


@GROUP.mutant(ReplicaData, "give_up", _SOURCE)
def drops_updates_in_silence(self: ReplicaData, _lost: Any) -> None:
    """A replica reports the updates that it gives up."""
    self.has_lost = True


@GROUP.mutant(handles, "_why_incomplete", _SOURCE)
def seals_over_a_lost_replica(*_given: Any, **_named: Any) -> str:
    """A seal raises if a replica has ended without closing."""
    return ""


@GROUP.mutant(handles.Replica, "_absent", _SOURCE)
async def settles_without_absent_replicas(*_given: Any) -> set[bytes]:
    """A settled value raises if a replica has its row and no znode."""
    return set()


@GROUP.mutant(ReplicaCore, "_farewell", _SOURCE)
def leaves_after_a_loss(self: ReplicaCore) -> Any:
    """A replica removes its row only if it has lost no update."""
    return self.exchange(LEAVE, Delta(self.data.replica))


@GROUP.mutant(ReplicaCore, "_settle_account", _SOURCE)
def keeps_its_row_after_the_seal(_self: ReplicaCore) -> Any:
    """A replica that has missed the seal tells the value whether it has lost updates."""
    return iter(())


@GROUP.mutant(ReplicaCore, "_leave", _SOURCE)
def drops_its_znode_before_its_row(original: Any, self: ReplicaCore) -> Any:
    """A replica that closes never has its row without its znode."""
    yield from self._drop_znode()
    yield from original(self)


@GROUP.mutant(ReplicaData, "learn", _SOURCE)
def goes_back_in_silence(original: Any, self: ReplicaData, answer: Answer, **named: bool) -> Any:
    """A replica that sees the value go back records a loss in it."""
    is_replaced, self.has_lost = original(self, answer, **named), False
    return is_replaced


@GROUP.mutant(exchanges, "_note_loss", _SOURCE)
def forgets_a_replica_without_a_trace(*_given: Any) -> None:
    """A node that forgets a replica records a loss."""


@GROUP.mutant(exchanges, "_would_miss_losses", _SOURCE)
def seals_for_a_client_that_misses_losses(*_given: Any) -> bool:
    """A node confirms an incomplete seal only to a client that looks for losses."""
    return False


@GROUP.mutant(open_values, "refuse_overwrite", _SOURCE)
def overwrites_an_open_value(*_given: Any) -> None:
    """A plain write to a merging value is refused while a replica is open."""


@GROUP.mutant(State, "_refuse_rename", _SOURCE)
def reads_a_renamed_field_as_empty(*_given: Any) -> None:
    """A class that both loses and gains a field needs ``drops``."""
