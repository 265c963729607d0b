"""The settings with which a simulated process runs the start-up tasks of ``cluster/``.

The counterpart of ``node/process.py``, which takes them from the command line.
"""

from typing import Protocol

from quorate.cluster.addresses import addresses_of, cluster_text
from quorate.cluster.auto_id import found_or_join
from quorate.cluster.backfill import Timeouts, backfill_log
from quorate.cluster.founding import check_peer_cluster, found
from quorate.cluster.joining import JOINED, JoinSettings, ask_permission
from quorate.cluster.steps import Task, random_bytes, sleep
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import EntryKind, Recovered
from quorate.consensus.member_change import MemberRole
from quorate.errors import CorruptData, NoQuorum
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.replication.log_state import LEVEL_MAX
from quorate.storage.identity import Identity, prepare_founder
from quorate.storage.notes import load_members

BACKFILL_TIMEOUTS = (None, Timeouts(0.3, 0.6), Timeouts())
"""Drawn at each start. None skips the backfill: seeds must also test the repair by the leader."""

_RESTART_SECONDS = 1.0


class Installation(Protocol):
    """A data directory and a command line; ``Host`` describes the attributes."""

    disk: VirtualDisk
    node_id: int
    address: str
    listed: dict[int, str]
    is_id_auto: bool
    joins: bool
    joins_as: MemberRole | None


def join_settings(host: Installation) -> JoinSettings:
    """How a node asks to join."""
    seeds = tuple(address for address in host.listed.values() if address != host.address)
    role = host.joins_as or MemberRole.VOTER
    return JoinSettings(seeds, role.value, LEVEL_MAX, host.is_id_auto)


def initialise(host: Installation, identity: Identity | None) -> Task[Identity]:
    """Found or join a cluster, with a directory that belongs to none."""
    disk, node_id, address = host.disk, host.node_id, host.address
    if host.is_id_auto:
        return (yield from found_or_join(disk, address, dict(host.listed), join_settings(host)))
    while host.joins and (identity is None or not identity.is_restored):
        try:
            return (yield from ask_permission(disk, node_id, address, join_settings(host)))
        except NoQuorum:  # a node exits, and its supervisor starts it again
            yield from sleep(_RESTART_SECONDS)
    founders, new_id = dict(sorted(host.listed.items())), (yield from random_bytes(16))
    identity = prepare_founder(disk, identity, node_id, cluster_text(founders), new_id)
    return (yield from found(disk, identity, founders, address, address))


def backfill(
    host: Installation, identity: Identity, damage: CorruptData, timeouts: Timeouts
) -> Task[None]:
    """Try to fill the gaps of a damaged log."""
    known = dict(first_configuration(identity).addresses) if identity.founding else host.listed
    if noted := load_members(host.disk):
        members = addresses_of(Configuration.decode(noted))
        known = known | {node: str(address) for node, address in members.items()}
    return backfill_log(
        host.disk,
        identity,
        damage,
        address=host.address,
        known=known,
        listed=host.listed,
        timeouts=timeouts,
    )


def check_listed_peers(host: Installation, identity: Identity, recovered: Recovered) -> Task[None]:
    """If the directory's node is the only voter, check whose nodes the settings name.

    Raises:
        WrongDirectory: those of another cluster.
    """
    logged = [recovered.snapshot.configuration] if recovered.snapshot is not None else []
    logged += [each.payload for each in recovered.entries if each.kind == EntryKind.CONFIGURATION]
    newest = Configuration.decode(logged[-1]) if logged else first_configuration(identity)
    if newest.voters == (host.node_id,) and recovered.damage is None:
        others = [address for node, address in host.listed.items() if node != host.node_id]
        yield from check_peer_cluster(identity, host.address, others)


def first_configuration(identity: Identity) -> Configuration:
    """The members that a directory began with; none for a node that joined."""
    if identity.founding == JOINED:
        return Configuration(())
    parts = [part.partition("=") for part in identity.founding.split(",")]
    addresses = {int(node): address for node, _, address in parts}
    return Configuration.of(addresses, addresses=addresses)
