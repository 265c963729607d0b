"""Which groups there are and where: the directory, and the transaction that adds or removes one.

That transaction involves the groups of both maps, and the root group is its home. It locks
``roster_path(group)`` as a hand-over locks its top, so no other change of the map overlaps it.

    roster   shard map | buffer namespace | int aversion and ACL of each spread path, in order

Invariants:
    * of the clusters that claim one number at once, only the first gets into the directory
    * a group joins with the map that all others have, and with the current ACLs of spread paths
    * a group leaves only if it owns nothing, and no transaction can need it any more
"""

from quorate.errors import RemoteProtocolError
from quorate.protocol.directory import GROUP_NUMBER_MAX, NOWHERE, Directory, Servers, is_fit, merged
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.reconciling import Doubt
from quorate.protocol.shards import (
    GROUPS_MAX,
    ROOT_GROUP,
    ROSTER_PREFIX,
    TOP_BYTES_MAX,
    ShardMap,
    encode_map,
    is_within,
    read_map,
    roster_path,
)
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_RECONCILING
from quorate.tree.access.acl import OPEN_ACL, Entry, read_acl
from quorate.tree.groups import strays
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.multi import Part, Regroup, SetAcl
from quorate.tree.paths import ROOT, SYSTEM, is_valid_path
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import Znode


def publish(group: Group, session: Session, directory: Directory, claimed: int) -> None:
    """Keep the addresses that are newer than this group's, unless a claim among them is late."""
    require_supervisor(session)
    if not all(each.version and is_fit(each.hosts) for each in directory.values()):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if is_taken(group, claimed, directory.get(claimed, NOWHERE)):
        return
    if (newer := merged(group.directory, directory)) != group.directory:
        group.directory = newer


def is_taken(group: Group, number: int, servers: Servers) -> bool:
    """Whether another claim of this number came first; a merge would let the later one win."""
    return number in group.directory and group.directory[number].version >= servers.version


def export(state: State, group: Group, session: Session) -> bytes:
    """All that a new group has to know."""
    require_supervisor(session)
    acls = []
    for path in sorted(group.shards.spread):
        znode = state.znodes.shown(path)
        assert znode is not None
        acls.append(INT.pack(znode.aversion) + znode.acl.wire)
    return encode_map(group.shards) + encode_buffer(group.namespace) + b"".join(acls)


def admit(state: State, group: Group, session: Session, part: Regroup, home: int) -> list[int]:
    """Check a change for ``prepare`` or ``decide``; return the groups that it involves."""
    require_supervisor(session)
    shards, number = _read(part.roster)[0], part.group
    if home != ROOT_GROUP or part.path != roster_path(number) or not is_possible(shards, number):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if number == group.number and number not in shards.groups:
        if not is_new(group):
            raise Refused(ErrorCode.BAD_ARGUMENTS)
    elif not agrees(state, group, session, part.roster):
        raise Refused(ErrorCode.CONFLICT)
    if group.ledger.handing or is_needed(group, number):
        raise Refused(ErrorCode.CONFLICT)
    return sorted({*shards.groups, number})


def is_possible(shards: ShardMap, number: int) -> bool:
    """Whether this map lets a member leave, or another group join."""
    if number in shards.groups:
        return number not in shards.groups_within(ROOT)
    return shards.last_group < number <= GROUP_NUMBER_MAX and len(shards.groups) < GROUPS_MAX


def is_new(group: Group) -> bool:
    """Whether it has never been a member."""
    return group.shards.is_blank


def agrees(state: State, group: Group, session: Session, roster: bytes) -> bool:
    """Whether it has this roster, and no prepared transaction may change an ACL of it."""
    is_changing = any(group.is_changing(path) for path in group.shards.spread)
    return not is_changing and export(state, group, session) == roster


def is_needed(group: Group, number: int) -> bool:
    """Whether a transaction that is open here may still have to ask or tell that group."""
    ledger = group.ledger
    if number == group.number:
        return bool(ledger.prepared or ledger.committed)
    return any(txn.home == number for txn in ledger.prepared) or any(
        number in each.others for each in ledger.committed.values()
    )


def admit_groups(group: Group, numbers: list[int]) -> None:
    """Refuse a transaction with a group that is no member, or is about to leave."""
    shards, handing = group.shards, group.ledger.handing
    for number in numbers:
        if number not in shards.groups or (handing and handing == roster_path(number)):
            raise Refused(ErrorCode.CONFLICT)


def admit_acls(group: Group, parts: list[Part], others: int) -> None:
    """Let a home change the ACL of a spread path only in all groups that there will be."""
    is_regrouping = group.ledger.handing.startswith(ROSTER_PREFIX)
    is_partial = is_regrouping or others != len(group.shards.groups) - 1
    if is_partial and any(isinstance(part, SetAcl) for part in parts):
        raise Refused(ErrorCode.CONFLICT)


def map_after(part: Regroup) -> ShardMap:
    """The map once this change is applied."""
    shards = read_map(Reader(part.roster))
    return shards.with_groups(sorted({*shards.groups} ^ {part.group}))


def regroup(state: State, group: Group, txn: Transaction, part: Regroup) -> None:
    """Apply a change that was admitted. Only a group that joins lacks any shell."""
    _, namespace, acls = _read(part.roster)
    if is_new(group):  # after a restore, the namespace no longer follows from the secret
        group.namespace = namespace
        group.trust.reset(Doubt.NONE)
    elif state.withholds and state.level >= LEVEL_WITH_RECONCILING:
        group.trust.rejoined_floor = state.floor  # a new group does not wait for the old leases
    group.adopt(map_after(part))
    for path in group.shells:
        if path not in state.znodes:
            shell = Znode(b"", OPEN_ACL, txn.zxid, txn.time_ms, 0)
            if path in acls:
                shell.aversion, shell.acl = acls[path][0], state.acls.find(acls[path][1])
            strays.add(state, path, shell)


def _read(roster: bytes) -> tuple[ShardMap, bytes, dict[bytes, tuple[int, tuple[Entry, ...]]]]:
    reader = Reader(roster)
    shards, namespace = read_map(reader), reader.string()
    acls: dict[bytes, tuple[int, tuple[Entry, ...]]] = {}
    for path in sorted(shards.spread):
        aversion, entries = reader.int32(), read_acl(reader)
        if not entries:
            raise RemoteProtocolError("a roster has a spread path without an ACL")
        acls[path] = (aversion, entries)
    require_possible(shards)
    return shards, namespace, acls


def require_possible(shards: ShardMap) -> None:
    """Raise ``RemoteProtocolError`` for a map that no change could have made."""
    if shards.is_blank or not all(_is_top(path) for path in [*shards.placed, *shards.spread]):
        raise RemoteProtocolError("a roster has an impossible map")


def _is_top(path: bytes) -> bool:
    is_short = len(path) <= TOP_BYTES_MAX
    return is_short and is_valid_path(path) and path != ROOT and not is_within(path, SYSTEM)
