"""Mutants of snapshots: their contents, their index and the log they replace."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from quorate.consensus.entry import SnapshotMeta
from quorate.consensus.raft import catch_up, engine, snapshots
from quorate.consensus.raft.follower_state import IncomingSnapshot
from quorate.consensus.raft.messages import InstallChunk
from quorate.consensus.raft.state import RaftState
from quorate.lab.mutants.mutant import Group, overriding
from quorate.lab.simulation.workloads.cells import Cells
from quorate.replication import replicated
from quorate.replication.log_state import LogState
from quorate.replication.origins import AppliedBatches
from quorate.replication.outbox import Outbox

GROUP = Group("snapshots")


@GROUP.mutant(
    snapshots,
    "_store_chunk",
    "Raft Fig. 13, rules 6 and 7; known bug of hashicorp/raft",
    faults=("ambush:half-installed",),
    clients=12,
)
def keeps_a_log_that_disagrees_with_the_snapshot(
    original: Any, state: RaftState, incoming: IncomingSnapshot, message: InstallChunk
) -> None:
    """A snapshot from the leader replaces a log that conflicts with it."""
    original(state, incoming, message)
    if state.installing is not None and state.log.last_index >= message.meta.index:
        state.installing.discard_log = False
        assert state.disk.pending_chunk is not None
        state.disk.pending_chunk = state.disk.pending_chunk._replace(discard_log=False)


@GROUP.mutant(engine._ON_MESSAGE, InstallChunk, "Raft §7")
def takes_the_state_back_to_an_older_snapshot(
    original: Any, state: RaftState, sender: int, message: InstallChunk
) -> None:
    """A snapshot that covers less than what is committed here changes nothing."""
    with overriding(state, "commit_index", 0):
        original(state, sender, message)


@GROUP.mutant(snapshots, "meta_at", "Raft §7")
def names_snapshots_after_the_next_entry(
    original: Any, state: RaftState, index: int
) -> SnapshotMeta:
    """A snapshot is named after the last entry that was applied to it."""
    named: SnapshotMeta = original(state, index)
    epoch = state.log.epoch_at(index + 1)
    return named if epoch is None else replace(named, index=index + 1, epoch=epoch)


@GROUP.mutant(replicated, "encode_header", "dissertation §6.3")
def leaves_the_applied_table_out_of_snapshots(
    original: Any, state: LogState, _applied: AppliedBatches
) -> bytes:
    """A snapshot carries which batches it holds, so that none of them is applied again."""
    empty: bytes = original(state, AppliedBatches())
    return empty


@GROUP.mutant(Cells, "snapshot", "dissertation §5.1")
def lets_later_writes_into_a_snapshot(self: Cells) -> Iterator[bytes]:
    """A snapshot shows the state at one index, however long it takes to write."""
    yield f"{self._digest}\n".encode()
    for key, value in list(self.values.items()):
        yield f"{key} {value}\n".encode()
    yield b"\n"
    for identity in self.identities:
        yield f"{identity}\n".encode()


@GROUP.mutant(Outbox, "settle", "every request ends (liveness)")
def waits_for_batches_that_a_snapshot_covers(_self: Outbox, _number: int) -> None:
    """A node stops waiting for batches that an installed snapshot covers."""


@GROUP.mutant(catch_up, "_is_needed", "docs/reference/running.md; known bug of hashicorp/raft")
def drops_the_log_behind_a_snapshot_being_sent(*_: Any) -> bool:
    """A leader keeps the entries that a member needs after the snapshot that it is receiving."""
    return False
