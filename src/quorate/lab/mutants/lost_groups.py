"""Mutants of the checks between groups, and of reconciling.

See docs/internals/groups-protocol.md#losses.
"""

from typing import Any, Final

from quorate.client.core.groups import reconciling as coordinator
from quorate.lab.mutants.mutant import Group
from quorate.service.groups import member
from quorate.tree.groups import loss_guards, reconciling

GROUP = Group("lost groups", workload="lost-groups", faults=("none",))
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(reconciling, "doubt_founding", _SOURCE)
def empty_group_serves(*_: Any) -> None:
    """A group that begins empty serves only when the others have known no earlier one."""


@GROUP.mutant(reconciling, "doubt_recovery", _SOURCE)
def recovered_group_serves(*_: Any) -> None:
    """A recovered group serves only when its map is reconciled."""


@GROUP.mutant(member, "describe_suspicion", _SOURCE)
def written_off_group_serves(*_: Any) -> str:
    """A node that has heard of a newer map at its start serves no client."""
    return ""


@GROUP.mutant(loss_guards, "require_memory", _SOURCE)
def empty_group_settles(*_: Any) -> None:
    """A group in doubt tells no outcome, and acknowledges no finish."""


@GROUP.mutant(coordinator, "witness_in", _SOURCE)
def oldest_map_wins(reports: coordinator.Reports) -> Any:
    """A reconciliation keeps the newest map of the sound groups."""
    return min(reports.values(), key=lambda each: each.rank)


@GROUP.mutant(reconciling, "raise_fences", _SOURCE)
def heir_keeps_its_zxid(*_: Any) -> None:
    """A group that takes over lost paths gives out higher fences than their former owner."""


@GROUP.mutant(loss_guards, "keeps_shards", _SOURCE)
def shard_escapes_the_wait(*_: Any) -> bool:
    """No shard leaves a recovered group while that waits for the old leases."""
    return False
