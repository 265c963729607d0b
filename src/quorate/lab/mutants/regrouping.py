"""Mutants of adding and removing groups (docs/internals/groups-protocol.md)."""

from typing import Any, Final

from quorate.lab.mutants.mutant import Group
from quorate.tree.groups import roster

GROUP = Group("regrouping", workload="regrouping", faults=("none",))
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(roster, "agrees", _SOURCE)
def joins_with_old_roster(*_: Any) -> bool:
    """Every member confirms the map and the ACLs that a change of the groups carries."""
    return True


@GROUP.mutant(roster, "admit_acls", _SOURCE)
def acl_misses_new_group(*_: Any) -> None:
    """The ACL of a spread path changes only in all groups, and not while one joins."""


@GROUP.mutant(roster, "is_needed", _SOURCE)
def needed_group_leaves(*_: Any) -> bool:
    """A group leaves only when no open transaction has to ask or tell it."""
    return False


@GROUP.mutant(roster, "admit_groups", _SOURCE)
def commit_with_leaving_group(*_: Any) -> None:
    """No transaction begins with a group that has left, or is about to."""
