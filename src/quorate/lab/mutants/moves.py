"""Mutants of moves (docs/internals/groups-protocol.md)."""

from collections.abc import Generator
from typing import Any, Final

from quorate.client.core.groups import listing
from quorate.client.core.groups.mover import Mover
from quorate.lab.mutants.mutant import Group, replacing
from quorate.tree.groups import hand_over, transfer_in, transfer_out

GROUP = Group("moves", workload="moves")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(
    transfer_in,
    "is_fenced",
    _SOURCE,
    also=[
        replacing(
            hand_over, "is_same", lambda one, other: one._replace(number=other.number) == other
        )
    ],
)
def import_not_fenced(_group: Any, _move: Any) -> bool:
    """The target stages only the slices of the newest move."""
    return False


@GROUP.mutant(transfer_out, "is_quiet", _SOURCE, faults=("none",))
def seal_ignores_prepared(_group: Any, _shard: Any) -> bool:
    """The tail is read when the transactions that were prepared before the seal are over."""
    return True


@GROUP.mutant(Mover, "_copy_tail", _SOURCE, faults=("none",))
def no_tail(self: Mover) -> Generator[Any, Any, Any]:
    """What has changed between the last round and the seal is copied before the decide."""
    return (yield from self._export())


@GROUP.mutant(hand_over, "raise_zxid", "Chubby §2.4: sequencers", faults=("none",))
def zxid_not_raised(_txn: Any, _zxid: int) -> None:
    """The target's zxid rises above the source's, so that fences go on rising."""


@GROUP.mutant(
    listing, "covers_each_range_once", "RAMCloud: enumeration while tablets move", faults=("none",)
)
def ranges_not_checked(_ranges: Any) -> bool:
    """A listing asks until the answers cover each range once."""
    return True
