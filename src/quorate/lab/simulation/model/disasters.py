"""Disasters: the whole cluster is lost, and made anew from one directory while its clients run.

The new nodes take the places of the old ones, so clients find them as they would behind the same
names. Holders of the old cluster stay sure until their leases end. ``outsiders.py`` has the other
case, in which the old cluster lives on beside its successor.

Invariant: no message of the old cluster reaches the new one, which real nodes refuse by its id.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from quorate.consensus.configuration import Configuration
from quorate.errors import UsageError
from quorate.lab.simulation.checks.checkers import OutsideCheckers
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.host import Host
from quorate.replication.incarnations import before_era_after
from quorate.replication.stored_incarnations import newest_used
from quorate.storage.identity import load_identity, save_identity
from quorate.storage.inspection import inspect_directory
from quorate.storage.survivor import Survivor, read_survivor
from quorate.storage.transplant import NewDirectory, transplant

if TYPE_CHECKING:
    from quorate.lab.simulation.model.cluster import VirtualCluster


def rebuild(cluster: VirtualCluster, node: int, *, is_backup: bool) -> bool:
    """Cut the power of all machines, and give each a directory made from that of ``node``.

    Returns False, and does nothing, if that holds nothing yet.

    Args:
        cluster: one whose members are fixed.
        node: whose directory is the source.
        is_backup: only its newest snapshot is used, if any, as ``quorate snapshot restore`` does.
    """
    survivor = survivor_of(cluster.hosts[node], is_backup=is_backup)
    if survivor is not None:
        abandon(cluster)
        for host in cluster.hosts.values():
            refill(cluster, host, survivor)
    return survivor is not None


def survivor_of(source: Host, *, is_backup: bool) -> Survivor | None:
    """What a node's directory would hold after a loss of power; None if nothing."""
    disk = source.disk.clone()
    disk.crash(source.rng.draw)
    disk.calm()
    try:
        survivor = read_survivor(disk, inspect_directory(disk), f"node {source.number}")
    except UsageError:
        return None
    if is_backup and survivor.snapshot is not None:
        survivor = replace(survivor, entries=(), hard_state=None)
    return survivor


def abandon(cluster: VirtualCluster) -> None:
    """Cut the power of all machines, and forget their history."""
    for number in cluster.hosts:
        cluster.crash(number)
        for other in cluster.hosts:
            cluster.network.break_link(number, other)
    Exemption.RESTORED_ENGINES.excuses()
    old, cluster.checkers = cluster.checkers, OutsideCheckers(cluster.checkers.identity)
    cluster.checkers.signs = cluster.checkers.engine.signs = old.signs
    cluster.checkers.engine.elections = old.engine.elections
    for host in cluster.hosts.values():
        host.checkers = cluster.checkers
        host.retired, host.is_harmed = None, False
    cluster.forget_history()


def refill(cluster: VirtualCluster, host: Host, survivor: Survivor) -> None:
    """What the command does for one member, and the founding that follows."""
    newest = newest_used(survivor.identity.incarnation, survivor.chunks(), survivor.entries)
    host.disk = VirtualDisk()
    new = NewDirectory(host.node_id, host.rng.bytes(16), Configuration.of(cluster.hosts).encode())
    transplant(host.disk, new, survivor.source(before_era_after(newest)))
    identity = load_identity(host.disk)
    assert identity is not None
    save_identity(host.disk, identity.founded(survivor.identity.cluster_id, ()))
