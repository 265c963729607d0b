"""Amendments: hand-overs that change the map, and give no path another owner.

They copy nothing, and their home is the path's owner. A group below ``LEVEL_WITH_AMENDMENTS``
refuses to prepare one, so all groups make it or none.

A *pin* is a placed path in the group that lists it. It has no stub, so any client can delete it;
the pin is then *void*, and the group removes it before its next move.

Invariants:
    * no hand-over separates a void pin from its parent, which would list a stub of nothing
    * the counters of a spread path's copies keep their sums, so no sequence number repeats
"""

from typing import Final

from quorate.protocol.extensions import COUNTER_MAX
from quorate.protocol.moves import COLLECT, PIN, UNPIN, UNSPREAD, Move, Reshard, encode_counters
from quorate.protocol.shards import RANGES, is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_AMENDMENTS
from quorate.tree.groups import strays
from quorate.tree.groups.group import Group
from quorate.tree.paths import parent_of
from quorate.tree.refused import Refused
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import VERSION_MIN, Znode

_WITH_COUNTERS: Final = (UNSPREAD, COLLECT)


def is_due(state: State, group: Group, path: bytes, request: Reshard) -> bool:
    """Whether this group can make the amendment, and has not made it yet."""
    if not (group.owns(path) and _fits(group, path, request.group)):
        return False
    if request.group == UNPIN:
        return request.is_forced or not _is_lasting(state, path)
    return _is_lasting(state, path)


def _fits(group: Group, path: bytes, amendment: int) -> bool:
    shards = group.shards
    if amendment == PIN:
        return path not in shards.placed
    if amendment == UNPIN:
        return shards.is_pin(path)
    if amendment == UNSPREAD:
        return shards.spread.get(path) == bytes([shards.owner_of(path)]) * RANGES
    return amendment == COLLECT and path in shards.spread


def _is_lasting(state: State, path: bytes) -> bool:
    znode = state.znodes.shown(path)
    return znode is not None and not znode.ephemeral_owner


def void_pins(state: State, group: Group) -> list[bytes]:
    """This group's pins whose znodes were deleted, and not created again as persistent ones."""
    return [path for path in group.pins if not _is_lasting(state, path)]


def awaited_pins(group: Group, top: bytes) -> list[bytes]:
    """The paths at or below ``top`` that are to be pinned before it moves."""
    requests = group.moves.requests
    return [path for path in requests if requests[path].group == PIN and is_within(path, top)]


def require_sound_pins(state: State, group: Group, top: bytes) -> None:
    """Refuse to seal a shard with a pin that is awaited, is void, or may yet be deleted."""
    if state.level < LEVEL_WITH_AMENDMENTS:
        return
    if awaited_pins(group, top):
        raise Refused(ErrorCode.BAD_VERSION)
    for path in group.pins:
        if path != top and is_within(path, top):
            if not _is_lasting(state, path):
                raise Refused(ErrorCode.BAD_VERSION)
            if group.is_changing(path) and group.is_changing(parent_of(path)):
                raise Refused(ErrorCode.CONFLICT)


def admit(state: State, group: Group, move: Move) -> None:
    """Check an amendment for ``prepare`` or ``decide``."""
    path = move.path
    if not _fits(group, path, move.amendment):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if group.number == move.source and not is_due(state, group, path, group.moves.requests[path]):
        raise Refused(ErrorCode.BAD_VERSION)
    if move.amendment == UNSPREAD and is_in_use(group, path):
        raise Refused(ErrorCode.CONFLICT)


def is_in_use(group: Group, path: bytes) -> bool:
    """Whether a prepared transaction or a sweep still needs this group's copy of a spread path."""
    return path in group.locks or group.moves.is_sweeping(path)


def _gives_counters(group: Group, move: Move) -> bool:
    """Without ranges a copy has no children, so its counters stand still."""
    is_idle = group.number not in group.shards.spread.get(move.path, b"")
    return move.amendment in _WITH_COUNTERS and group.number != move.source and is_idle


def counters_given(state: State, group: Group, move: Move) -> bytes:
    """The result of a prepare: what this group's copy passes to the owner; empty if nothing."""
    copy = state.znodes.shown(move.path)
    if copy is None or not _gives_counters(group, move):
        return b""
    return encode_counters(copy.cversion, copy.sequence)


def move_counters(state: State, group: Group, txn: Transaction, move: Move, given: Znode) -> None:
    """Under the new map, add the given counters to the owner's, and take them from the copies."""
    path = move.path
    copy = state.find(path) if move.amendment in _WITH_COUNTERS else None
    if copy is None:
        return
    state.touch(path, copy)
    copy.pzxid = txn.zxid  # so that no listing from before is validated after it
    if group.number == move.source:
        copy.cversion = (copy.cversion + given.cversion - VERSION_MIN) % (1 << 32) + VERSION_MIN
        copy.sequence = max(copy.sequence, min(copy.sequence + given.sequence, COUNTER_MAX))
    elif move.amendment == UNSPREAD:  # it remains as a stub or an ancestor
        strays.blank(state, group, txn, path)
    elif _gives_counters(group, move):
        copy.cversion = copy.sequence = 0
