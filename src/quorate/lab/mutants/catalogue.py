"""Registry of mutants by name.

Rules whose removal costs time but never correctness have no mutant; the engine's trace tests cover
them: check-quorum, leader stickiness, not adopting a pre-vote's term, and no proposals during a
leadership transfer.
"""

from importlib import import_module

from quorate.errors import SettingsError
from quorate.lab.mutants.mutant import Group, Mutant

_MODULES = (
    "elections",
    "logs",
    "commits",
    "reads",
    "leases",
    "snapshots",
    "replicas",
    "disks",
    "sessions",
    "znodes",
    "once",
    "membership",
    "load",
    "identity",
    "reverts",
    "member_requests",
    "start_up",
    "locks",
    "lock_grants",
    "guards",
    "jobs",
    "caches",
    "restores",
    "objects",
    "actors",
    "actor_drivers",
    "actor_requests",
    "merging",
    "feeds",
    "recipes",
    "groups",
    "following",
    "moves",
    "regrouping",
    "lost_groups",
    "views",
    "cutter",
    "transactions",
    "paxos",
    "zab",
)
GROUPS: tuple[Group, ...] = tuple(
    value
    for name in _MODULES
    for value in vars(import_module(f"quorate.lab.mutants.{name}")).values()
    if isinstance(value, Group)
)
_MUTANTS = {mutant.name: mutant for group in GROUPS for mutant in group.mutants}
assert len(_MUTANTS) == sum(len(group.mutants) for group in GROUPS), "two mutants share a name"


def mutants() -> list[Mutant]:
    """All mutants, group by group."""
    return list(_MUTANTS.values())


def mutant_named(name: str) -> Mutant:
    """The mutant called ``name``.

    Raises:
        SettingsError: no mutant has this name.
    """
    if name not in _MUTANTS:
        raise SettingsError(f"unknown mutant {name!r}; known: {', '.join(_MUTANTS)}")
    return _MUTANTS[name]
