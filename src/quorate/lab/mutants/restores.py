"""Mutants of the gap after a restore or a recovery: the wait, the floor, old sessions and jobs."""

from __future__ import annotations

from typing import Any

from quorate.client.core.agenda import Agenda
from quorate.lab.mutants.mutant import Group
from quorate.replication.log_state import LogState
from quorate.service.restore_gap import RestoreGap

_SOURCE = "documentation: backups"

GROUP = Group("restores", workload="locks", faults=("disaster",))
OF_JOBS = Group("restored-jobs", workload="jobs", faults=("disaster",))


@GROUP.mutant(RestoreGap, "lease_ms_max", _SOURCE)
def grants_holds_right_after_a_restore(_self: RestoreGap) -> int:
    """A restored cluster grants no hold until the leases of the old one are over."""
    return 0


@GROUP.mutant(LogState, "decode", _SOURCE, faults=("disaster", "blackout"))
def forgets_the_wait_in_a_snapshot(original: Any, self: LogState, data: bytes) -> None:
    """The wait after a restore is part of snapshots, so it outlasts restarts."""
    original(self, data)
    self.wait_ms = 0


@GROUP.mutant(RestoreGap, "disown_sessions", _SOURCE)
def resumes_sessions_after_a_restore(_self: RestoreGap) -> None:
    """No session of the old cluster can be resumed, or its waiters would become holders."""


@OF_JOBS.mutant(Agenda, "_pass_gap", _SOURCE)
def runs_the_occurrences_of_the_gap(_self: Agenda, _until_ms: int) -> None:
    """A job does not run what the cluster before a restore may have run."""
