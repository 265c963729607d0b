"""Replica statistics for status pages and metrics.

Counters are updated per batch, entry or snapshot, never per request. They are local to this process
and only increase. They are not replicated, and no decision depends on them.
"""

from typing import NamedTuple

from quorate.consensus.engine import NO_LEADER, EngineStatistics


class ReplicaStatistics(NamedTuple):
    """Numbers for status pages, metrics and tests.

    Attributes:
        batches_submitted: of this node's clients.
        batches_applied: of all nodes' clients, since this start.
        bytes_applied: payload of the entries that were applied, since this start.
        leader_changes: how often this node saw a different node become leader.
    """

    engine: EngineStatistics
    applied_index: int
    time_ms: int
    batches_pending: int
    bytes_pending: int
    batches_dropped: int
    duplicates_refused: int
    digest_agreed_index: int
    snapshot_running: bool
    batches_submitted: int
    batches_applied: int
    bytes_applied: int
    leader_changes: int
    snapshots_saved: int
    snapshots_installed: int
    snapshot_last_bytes: int
    log_bytes_since_snapshot: int
    snapshot_threshold_bytes: int


class ReplicaCounters:
    """The mutable counters behind ``ReplicaStatistics``."""

    def __init__(self) -> None:
        self.batches_applied = 0
        self.bytes_applied = 0
        self.duplicates_refused = 0
        self.leader_changes = 0
        self.snapshots_installed = 0
        self.snapshots_saved = 0
        self._last_leader = NO_LEADER

    def leads(self, leader: int) -> None:
        """Record the current leader; a period without a leader does not count as a change."""
        if leader not in (NO_LEADER, self._last_leader):
            self.leader_changes += 1
            self._last_leader = leader
