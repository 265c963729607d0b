"""Mutants of moves (docs/groups-protocol.md)."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final

from quorate.client.core.routing import listing
from quorate.client.core.routing.mover import Mover
from quorate.lab.mutants.mutant import Group, Patches
from quorate.tree.group import hand_over, transfer_in, transfer_out

GROUP = Group("moves", workload="moves")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(_SOURCE)
def import_not_fenced(patches: Patches) -> None:
    """The target stages only the slices of the newest move."""
    patches.put(transfer_in, "is_fenced", lambda _group, _move: False)
    patches.put(hand_over, "is_same", lambda one, other: one._replace(number=other.number) == other)


@GROUP.mutant(_SOURCE, faults=("none",))
def seal_ignores_prepared(patches: Patches) -> None:
    """The tail is read when the transactions that were prepared before the seal are over."""
    patches.put(transfer_out, "is_quiet", lambda _group, _shard: True)


@GROUP.mutant(_SOURCE, faults=("none",))
def no_tail(patches: Patches) -> None:
    """What has changed between the last round and the seal is copied before the decide."""

    def skip(self: Mover) -> Generator[Any, Any, Any]:
        return (yield from self._export())

    patches.put(Mover, "_copy_tail", skip)


@GROUP.mutant("Chubby §2.4: sequencers", faults=("none",))
def zxid_not_raised(patches: Patches) -> None:
    """The target's zxid rises above the source's, so that fences go on rising."""
    patches.put(hand_over, "raise_zxid", lambda _txn, _zxid: None)


@GROUP.mutant("RAMCloud: enumeration while tablets move", faults=("none",))
def ranges_not_checked(patches: Patches) -> None:
    """A listing asks until the answers cover each range once."""
    patches.put(listing, "covers_each_range_once", lambda _ranges: True)
