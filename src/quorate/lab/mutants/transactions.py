"""Mutants of ``Client.transact`` and ``Client.snapshot``."""

from contextlib import suppress
from typing import Any, Final

from quorate.client.errors import Conflict, ConnectionLost, ExpiredMeanwhile
from quorate.client.snapshot import _SnapshotEngine
from quorate.client.transaction import _Run
from quorate.lab.mutants.mutant import Group

GROUP = Group("transactions", workload="groups")
SNAPSHOTS = Group("snapshot reads", workload="snapshots")
_SOURCE: Final = "documentation: client"


@GROUP.mutant(_Run, "run", _SOURCE)
async def conflict_reported_as_success(original: Any, *arguments: Any) -> Any:
    """`transact` returns only when a run of its function has committed."""
    with suppress(Conflict):
        return await original(*arguments)


@GROUP.mutant(_Run, "run", _SOURCE)
async def rerun_after_unknown_outcome(original: Any, *arguments: Any) -> Any:
    """`transact` runs its function again only if the last commit is known not to have happened."""
    try:
        return await original(*arguments)
    except (ConnectionLost, ExpiredMeanwhile) as error:
        raise Conflict(str(error)) from error


@SNAPSHOTS.mutant(_SnapshotEngine, "_in_view", _SOURCE)
def snapshot_reads_the_live_tree(_self: Any, request: Any) -> Any:
    """Each read of a snapshot names its cut, and so sees no later write."""
    return request
