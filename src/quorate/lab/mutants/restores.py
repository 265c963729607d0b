"""Mutants of the gap after a restore or a recovery: the wait, and the occurrences of jobs.

The rules that no seed reaches have their mutants in ``tests/simulation/client/test_restores.py``.
"""

from quorate.client.core.jobs.agenda import Agenda
from quorate.lab.mutants.mutant import Group
from quorate.service.restore_gap import RestoreGap
from quorate.service.server import CoordinationServer

_SOURCE = "documentation: backups"

GROUP = Group("restores", workload="locks", faults=("disaster",))
OF_JOBS = Group("restored-jobs", workload="jobs", faults=("disaster",))
OF_CACHES = Group("restored-caches", workload="caches", faults=("disaster",))


@GROUP.mutant(RestoreGap, "lease_ms_max", _SOURCE)
def grants_holds_right_after_a_restore(_self: RestoreGap) -> int:
    """A restored cluster grants no hold until the leases of the old one are over."""
    return 0


@OF_CACHES.mutant(CoordinationServer, "_awaits_copies", _SOURCE)
def serves_right_after_a_restore(_self: CoordinationServer) -> bool:
    """A restored cluster serves no client while a cache may have a copy from the old one."""
    return False


@OF_JOBS.mutant(Agenda, "_pass_gap", _SOURCE)
def runs_the_occurrences_of_the_gap(_self: Agenda, _until_ms: int, _who: str) -> None:
    """A job does not run what the cluster before a restore may have run."""
