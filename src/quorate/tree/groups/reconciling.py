"""A group's part in the checks between groups, and in a reconciliation after a loss.

Invariants:
    * a group is found to be behind in its own log, so a report that is late accuses no sound group
    * between its promise and the install of that or a higher ballot, its map does not change
    * an install makes no stray visible, and no prepared transaction impossible
"""

from typing import Final

from quorate.protocol.directory import merged, read_directory
from quorate.protocol.groups import TransactionId, name_of
from quorate.protocol.jute import Reader
from quorate.protocol.moves import map_after
from quorate.protocol.reconciling import (
    Acls,
    Details,
    Doubt,
    GroupReport,
    Loss,
    Rank,
    Step,
    has_missed,
    rank_of,
    read_acls,
    read_rank,
)
from quorate.protocol.shards import ShardMap, read_map
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_RECONCILING
from quorate.replication.zxid_floor import FLOOR_MAX
from quorate.tree.groups import hand_over, quota_holds, remapping, roster, strays
from quorate.tree.groups.backup import NO_SESSION, awaits_others
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.groups.ledger import Prepared
from quorate.tree.multi import ALL_PARTS, Regroup, read_multi
from quorate.tree.refused import Refused
from quorate.tree.state import State, Transaction

_PATHS_LISTED_MAX: Final = 20
_PATH_BYTES_LISTED_MAX: Final = 500
_BALLOT_MAX: Final = 1 << 62

# ---- reports -------------------------------------------------------------------------------------


def report(state: State, group: Group, *, is_whole: bool) -> GroupReport:
    """What this group says of itself; the ACLs only if ``is_whole``."""
    trust, (next_shards, home) = group.trust, _prepared_change(group)
    acls: Acls = remapping.known_acls(state, group) if is_whole else {}
    return GroupReport(
        trust.doubt,
        group.namespace,
        rank_of(group.shards),
        _reach_of(group),
        trust.ballot,
        trust.groups_heard,
        awaits_others(group.ledger),
        state.withholds,
        group.is_moving,
        Details(group.shards, next_shards, home, acls, trust.losses),
        policy_version=state.gate.policy.version,
    )


def _reach_of(group: Group) -> Rank:
    """The highest rank that any map can have, unless this group has lost data."""
    last_group, version = rank_of(_prepared_change(group)[0])
    return last_group, max(version, group.trust.ballot)


def _prepared_change(group: Group) -> tuple[ShardMap, int]:
    """The map after the prepared change, and its home; without one, the present map and 0."""
    if group.ledger.handing:
        for txn, prepared in group.ledger.prepared.items():
            if prepared.is_hand_over and group.moves.sealed is not None:
                return map_after(group.shards, group.moves.sealed.move), txn.home
            if prepared.is_hand_over:
                part = read_multi(Reader(prepared.parts), ALL_PARTS)[0]
                assert isinstance(part, Regroup)
                return roster.map_after(part), txn.home
    return group.shards, 0


# ---- doubts --------------------------------------------------------------------------------------


def doubt_founding(state: State, group: Group, doubt: int = Doubt.NEW) -> None:
    """A first group that begins empty may have lost its disks."""
    if state.level >= LEVEL_WITH_RECONCILING and not state.zxid and not group.shards.is_blank:
        group.trust.reset(doubt)


def doubt_recovery(group: Group) -> None:
    """It has lost its latest writes. Groups that are restored together have pledges instead."""
    if not awaits_others(group.ledger):
        trust = group.trust
        heard = trust.groups_heard if trust.doubt == Doubt.RECOVERED else 0  # since its restore
        trust.reset(Doubt.RECOVERED)
        trust.groups_heard = heard


def doubt_restore_alone(group: Group) -> None:
    """The operator says that there are other groups. If its map has none, they must find it."""
    doubt_recovery(group)
    if len(group.shards.groups) == 1:
        group.trust.groups_heard = group.shards.last_group + 1


def apply(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Apply a ``reconcile`` request. BAD_VERSION says that a higher ballot has come between."""
    if state.level < LEVEL_WITH_RECONCILING:
        raise Refused(ErrorCode.UNIMPLEMENTED)
    require_supervisor(txn.session)
    step = reader.int32()
    if step == Step.CONFIRM:
        if group.trust.doubt == Doubt.NEW and not group.trust.ballot:
            group.trust.reset(Doubt.NONE)
    elif step == Step.ACCUSE:
        _accuse(state, group, reader.int32(), read_rank(reader))
    elif step == Step.PROMISE:
        _promise(state, group, txn, reader)
    elif step == Step.INSTALL:
        _install(state, group, txn, reader)
    else:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    return step in (Step.PROMISE, Step.INSTALL), b""


def _accuse(state: State, group: Group, doubt: int, rank: Rank) -> None:
    """Stop serving clients: a sound group has a map of this rank, or another namespace."""
    trust = group.trust
    if doubt == Doubt.FOREIGN:
        if trust.doubt in (Doubt.NONE, Doubt.NEW):
            trust.doubt = doubt
    elif doubt not in (Doubt.BEHIND, Doubt.WRITTEN_OFF):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    elif has_missed(report(state, group, is_whole=False), rank):
        if doubt == Doubt.WRITTEN_OFF or trust.doubt not in (Doubt.RECOVERED, Doubt.LOST):
            trust.doubt = doubt
        trust.groups_heard = max(trust.groups_heard, rank[0])


# ---- a reconciliation ----------------------------------------------------------------------------


def _promise(state: State, group: Group, txn: Transaction, reader: Reader) -> None:
    ballot, former = reader.int64(), reader.int64()
    namespace, harmed = reader.string(), reader.string()
    if not _reach_of(group)[1] < ballot < _BALLOT_MAX:
        raise Refused(ErrorCode.BAD_VERSION)
    trust = group.trust
    if trust.ballot != former or bool(trust.doubt) != (group.number in harmed):
        raise Refused(ErrorCode.BAD_VERSION)  # the coordinator's view is outdated
    trust.ballot = ballot
    if trust.doubt:
        group.namespace = namespace
    trust.note(_affected_transactions(group, harmed, txn.time_ms))
    strays.give_up_import(state, group, txn)
    strays.publish(state)


def _affected_transactions(group: Group, harmed: bytes, date_ms: int) -> list[Loss]:
    losses: list[Loss] = []
    own = group.number
    for txn, prepared in group.ledger.prepared.items():
        if _is_ordinary(prepared) and (txn.home in harmed or own in harmed):
            text = f"transaction {name_of(txn)} may lack its part in group {own}"
            paths = [each[:_PATH_BYTES_LISTED_MAX] for each in prepared.exclusive]
            losses.append(Loss(date_ms, text, paths[:_PATHS_LISTED_MAX]))
    for txn, done in group.ledger.committed.items():
        for other in done.others:
            if txn.session != NO_SESSION and other in harmed:
                text = f"transaction {name_of(txn)} may lack its part in group {other}"
                losses.append(Loss(date_ms, text, []))
    return losses


def _is_ordinary(prepared: Prepared) -> bool:
    return not prepared.is_hand_over and prepared.session_id != NO_SESSION


def _install(state: State, group: Group, txn: Transaction, reader: Reader) -> None:
    shards, directory, acls = read_map(reader), read_directory(reader), read_acls(reader)
    trust, ledger, moves = group.trust, group.ledger, group.moves
    if shards.version != trust.ballot or not trust.ballot or group.number not in shards.groups:
        raise Refused(ErrorCode.BAD_VERSION)
    roster.require_possible(shards)
    parsed = remapping.parse_acls(acls)
    void = [
        key
        for key, each in ledger.prepared.items()
        if not _is_ordinary(each) or key.home not in shards.groups
    ]
    if moves.sweeps or _is_locked_in(group, shards, void):
        raise Refused(ErrorCode.CONFLICT)
    # Another group may have given out fences for the paths that this one gains or unseals.
    floor = min(max(txn.time_ms, 0) * 1000, FLOOR_MAX)
    losses = remapping.affected_shards(group, shards, txn.time_ms)
    is_source = moves.sealed is not None and moves.sealed.move.source == group.number
    is_outdated = trust.doubt != Doubt.NONE or is_source
    trust.restored_zxid = 0 if is_outdated else trust.restored_zxid or txn.zxid
    if is_outdated or losses:
        raise_fences(txn, floor)
    _end_transactions(state, group, shards, void)
    moves.outgoing = None
    moves.fences.clear()  # a source that has lost data uses its numbers again
    if trust.doubt:
        moves.requests.clear()  # they may have been cancelled since
        moves.progress.clear()
        moves.number, trust.rejoined_floor = max(moves.number, floor), state.floor
    remapping.remap(state, group, txn, shards, parsed)
    group.directory = merged(group.directory, directory)
    trust.note(losses)
    trust.reset(Doubt.NONE)


def raise_fences(txn: Transaction, floor: int) -> None:
    """Go above the zxids of all groups, none of which overtakes the clock."""
    hand_over.raise_zxid(txn, floor)


def _is_locked_in(group: Group, shards: ShardMap, void: list[TransactionId]) -> bool:
    """Whether a transaction must be finished under the old map."""
    old, ended = group.shards, set(void)
    for txn, prepared in group.ledger.prepared.items():
        paths = prepared.exclusive + prepared.shared
        is_moved = any(
            old.owner_of(each) == group.number != shards.owner_of(each) for each in paths
        )
        if txn not in ended and (group.trust.doubt or is_moved):
            return True
    return False


def _end_transactions(
    state: State, group: Group, shards: ShardMap, void: list[TransactionId]
) -> None:
    """The new map stands for the outcome of a prepared change, and for pledges."""
    ledger = group.ledger
    for txn in void:
        ledger.release(txn)
        quota_holds.release(state, txn)
    hand_over.set_seal(group, None)
    group.is_freed = True
    for txn, done in list(ledger.committed.items()):
        if others := bytes([each for each in done.others if each in shards.groups]):
            ledger.committed[txn] = done._replace(others=others)
        else:
            del ledger.committed[txn]
