"""Mutants of adding and removing groups (docs/groups-protocol.md).

The last three are not registered. An operator's command checks the same first, or they take a
second cluster with one number, so no seed shows them; scripted tests do.
"""

from __future__ import annotations

from typing import Final

from quorate.lab.mutants.mutant import Group, Patches
from quorate.tree.group import roster

GROUP = Group("regrouping", workload="regrouping", faults=("none",))
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(_SOURCE)
def joins_with_old_roster(patches: Patches) -> None:
    """Every member confirms the map and the ACLs that a change of the groups carries."""
    patches.put(roster, "agrees", lambda *_: True)


@GROUP.mutant(_SOURCE)
def acl_misses_new_group(patches: Patches) -> None:
    """The ACL of a spread path changes only in all groups, and not while one joins."""
    patches.put(roster, "admit_acls", lambda *_: None)


@GROUP.mutant(_SOURCE)
def needed_group_leaves(patches: Patches) -> None:
    """A group leaves only when no open transaction has to ask or tell it."""
    patches.put(roster, "is_needed", lambda *_: False)


@GROUP.mutant(_SOURCE)
def commit_with_leaving_group(patches: Patches) -> None:
    """No transaction begins with a group that has left, or is about to."""
    patches.put(roster, "admit_groups", lambda *_: None)


def founder_joins(patches: Patches) -> None:
    """Only a group that has never been a member joins."""
    patches.put(roster, "is_new", lambda *_: True)


def owner_leaves(patches: Patches) -> None:
    """Only a group that owns nothing leaves."""
    patches.put(roster, "is_possible", lambda *_: True)


def later_claim_wins(patches: Patches) -> None:
    """Of two clusters that are offered with one number, the first keeps it."""
    patches.put(roster, "is_taken", lambda *_: False)
