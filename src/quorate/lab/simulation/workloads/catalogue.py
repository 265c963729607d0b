"""Registry of workloads by name.

A workload is imported when it is first used: the playground runs where msgspec is not installed.
"""

from importlib import import_module

from quorate.errors import SettingsError
from quorate.lab.simulation.properties import Property, catalogue
from quorate.lab.simulation.workloads.workload import Workload

_WORKLOADS: dict[str, tuple[str, str]] = {
    "cells": ("cells:CellsWorkload", "registers on bare replicas: write, compare and set, read"),
    "tree": (
        "tree:TreeWorkload",
        "coordination servers and ZooKeeper clients: znodes, sessions, watches",
    ),
    "locks": (
        "locks:LocksWorkload",
        "coordination servers and quorate's client: locks and elections",
    ),
    "jobs": ("jobs:JobsWorkload", "coordination servers and quorate's client: a periodic job"),
    "operated-jobs": (
        "operated_jobs:OperatedJobsWorkload",
        "the same, with pauses, requests to run now, retries and time limits",
    ),
    "caches": (
        "caches:CachesWorkload",
        "coordination servers and quorate's client: a cache, a counter, settings and members",
    ),
    "objects": (
        "objects:ObjectsWorkload",
        "replicated objects: commands, parked calls and an upgrade",
    ),
    "actors": (
        "actors.workload:ActorsWorkload",
        "workers and callers of actors: a bank, messages and reminders",
    ),
    "idempotency": (
        "actors.workload:IdempotencyWorkload",
        "the same bank: requests with idempotency keys, delayed messages and named reminders",
    ),
    "merging": (
        "merging:MergingWorkload",
        "replicas of a merging value: updates, relays and a seal",
    ),
    "groups": (
        "groups.workload:GroupsWorkload",
        "several clusters and quorate's client: transactions across them",
    ),
    "moves": (
        "groups.moves:MovesWorkload",
        "the same, while subtrees and ranges move between the groups",
    ),
    "snapshots": ("groups.snapshots:SnapshotsWorkload", "the same, with snapshots of all groups"),
    "audits": ("groups.audits:AuditsWorkload", "the same, with both moves and snapshots"),
    "regrouping": (
        "groups.regrouping:RegroupingWorkload",
        "moves and snapshots, while groups are added and removed",
    ),
    "moving-locks": (
        "groups.moving_locks:MovingLocksWorkload",
        "several clusters: locks in a subtree that moves",
    ),
    "actors-in-groups": (
        "actors.workload:ActorsInGroupsWorkload",
        "several clusters: the bank of actors",
    ),
    "idempotency-in-groups": (
        "actors.workload:IdempotencyInGroupsWorkload",
        "several clusters: the same, with idempotency keys",
    ),
    "lost-groups": (
        "groups.lost_groups:LostGroupsWorkload",
        "several clusters, which are wiped, recovered, filled and written off",
    ),
    "feeds": (
        "feeds.workload:FeedsWorkload",
        "mirrors of a subtree, while its znodes and their readers' rights change",
    ),
    "feeds-in-groups": (
        "feeds.workload:FeedsInGroupsWorkload",
        "several clusters: the same, while the subtree moves",
    ),
    "caches-in-groups": (
        "caches:CachesInGroupsWorkload",
        "several clusters: a cache, while its znode moves",
    ),
}


def workload_named(name: str) -> Workload:
    """Make the workload called ``name``.

    Raises:
        SettingsError: no workload has this name.
    """
    if name not in _WORKLOADS:
        raise SettingsError(f"unknown workload {name!r}; known: {', '.join(_WORKLOADS)}")
    module, _, made_by = _WORKLOADS[name][0].partition(":")
    workload: Workload = getattr(import_module(f"{__package__}.{module}"), made_by)()
    return workload


def workload_names() -> dict[str, str]:
    """All workloads, with a description of each."""
    return {name: description for name, (_, description) in _WORKLOADS.items()}


def all_properties() -> list[Property]:
    """Those of every workload, whose checks declare them when they are imported."""
    for name in _WORKLOADS:
        workload_named(name)
    return catalogue()
