"""Registry of workloads by name."""

from __future__ import annotations

from collections.abc import Callable

from quorate.errors import SettingsError
from quorate.simulation.workloads.actors.workload import ActorsInGroupsWorkload, ActorsWorkload
from quorate.simulation.workloads.caches import CachesWorkload
from quorate.simulation.workloads.cells import CellsWorkload
from quorate.simulation.workloads.groups.audits import AuditsWorkload
from quorate.simulation.workloads.groups.moves import MovesWorkload
from quorate.simulation.workloads.groups.moving_locks import MovingLocksWorkload
from quorate.simulation.workloads.groups.regrouping import RegroupingWorkload
from quorate.simulation.workloads.groups.snapshots import SnapshotsWorkload
from quorate.simulation.workloads.groups.workload import GroupsWorkload
from quorate.simulation.workloads.jobs import JobsWorkload
from quorate.simulation.workloads.locks import LocksWorkload
from quorate.simulation.workloads.merging import MergingWorkload
from quorate.simulation.workloads.objects import ObjectsWorkload
from quorate.simulation.workloads.tree import TreeWorkload
from quorate.simulation.workloads.workload import Workload

_WORKLOADS: dict[str, tuple[Callable[[], Workload], str]] = {
    "cells": (CellsWorkload, "registers on bare replicas: write, compare and set, read"),
    "tree": (TreeWorkload, "coordination servers and ZooKeeper clients: znodes, sessions, watches"),
    "locks": (LocksWorkload, "coordination servers and quorate's client: locks and elections"),
    "jobs": (JobsWorkload, "coordination servers and quorate's client: a periodic job"),
    "caches": (CachesWorkload, "coordination servers and quorate's client: a cached znode"),
    "objects": (ObjectsWorkload, "replicated objects: commands, parked calls and an upgrade"),
    "actors": (ActorsWorkload, "workers and callers of actors: a bank, messages and reminders"),
    "merging": (MergingWorkload, "replicas of a merging value: updates, relays and a seal"),
    "groups": (GroupsWorkload, "several clusters and quorate's client: transactions across them"),
    "moves": (MovesWorkload, "the same, while subtrees and ranges move between the groups"),
    "snapshots": (SnapshotsWorkload, "the same, with snapshots of all groups"),
    "audits": (AuditsWorkload, "the same, with both moves and snapshots"),
    "regrouping": (RegroupingWorkload, "moves and snapshots, while groups are added and removed"),
    "moving-locks": (MovingLocksWorkload, "several clusters: locks in a subtree that moves"),
    "actors-in-groups": (ActorsInGroupsWorkload, "several clusters: the bank of actors"),
}


def workload_named(name: str) -> Workload:
    """Make the workload called ``name``.

    Raises:
        SettingsError: no workload has this name.
    """
    if name not in _WORKLOADS:
        raise SettingsError(f"unknown workload {name!r}; known: {', '.join(_WORKLOADS)}")
    return _WORKLOADS[name][0]()


def workload_names() -> dict[str, str]:
    """All workloads, with a description of each."""
    return {name: description for name, (_, description) in _WORKLOADS.items()}
