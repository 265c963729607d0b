"""Registry of mutants by name.

Rules whose removal costs time but never correctness have no mutant; the engine's trace tests cover
them: check-quorum, leader stickiness, not adopting a pre-vote's term, and no proposals during a
leadership transfer.
"""

from __future__ import annotations

from quorate.errors import SettingsError
from quorate.lab.mutants import (
    actor_drivers,
    actors,
    caches,
    commits,
    cutter,
    disks,
    elections,
    following,
    groups,
    identity,
    jobs,
    leases,
    load,
    locks,
    logs,
    member_requests,
    membership,
    merging,
    moves,
    objects,
    once,
    paxos,
    reads,
    recipes,
    regrouping,
    replicas,
    sessions,
    snapshots,
    start_up,
    transactions,
    views,
    zab,
    znodes,
)
from quorate.lab.mutants.mutant import Group, Mutant

GROUPS: tuple[Group, ...] = (
    elections.GROUP,
    logs.GROUP,
    commits.GROUP,
    reads.GROUP,
    leases.GROUP,
    snapshots.GROUP,
    replicas.GROUP,
    disks.GROUP,
    sessions.GROUP,
    znodes.GROUP,
    once.GROUP,
    membership.GROUP,
    load.GROUP,
    identity.GROUP,
    member_requests.GROUP,
    start_up.GROUP,
    locks.GROUP,
    jobs.GROUP,
    caches.GROUP,
    objects.GROUP,
    actors.GROUP,
    actor_drivers.GROUP,
    merging.GROUP,
    recipes.LOCKS,
    recipes.JOBS,
    recipes.VALUES,
    recipes.MERGING,
    groups.GROUP,
    following.GROUP,
    moves.GROUP,
    regrouping.GROUP,
    views.GROUP,
    cutter.GROUP,
    transactions.GROUP,
    transactions.SNAPSHOTS,
    paxos.GROUP,
    paxos.LEASES,
    zab.GROUP,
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
