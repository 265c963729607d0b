"""The target's side of a move: it stages the slices of ``transfer_out.py`` as strays.

Invariants:
    * only the newest move of a source is staged, and only paths of its shard
    * the zxid is above the source's as of the last slice, so fences rise across the move
    * TTLs and objects' clocks stand still while their slice is under way, so nothing ends early
"""

from struct import error as struct_error
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import Reader, encode_buffer
from quorate.protocol.moves import (
    CANCEL,
    DATA_HEAD,
    LAST_PIECE,
    OPEN,
    Move,
    read_move,
    split_restored,
)
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_RECONCILING
from quorate.tree.groups import adoption, hand_over, strays
from quorate.tree.groups.group import Group, require_supervisor
from quorate.tree.groups.moves import Shard
from quorate.tree.groups.transfer_out import Immovable, describe_class
from quorate.tree.paths import is_valid_name, parent_of
from quorate.tree.refused import Refused
from quorate.tree.state import State, Transaction
from quorate.tree.store.restore import Damaged, read_znode
from quorate.tree.store.znode import (
    OBJECT_OWNER,
    ObjectZnode,
    Stored,
    Znode,
    acl_of,
    czxid_of,
    encode_record,
    has_ttl,
    is_plain,
    unpack,
)

PIECES_BYTES_MAX: Final = 128 << 20
_TIME_MS_END: Final = 1 << 48


def stage(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Open an import, add a piece to it, or cancel it. The reply says why the shard cannot come."""
    require_supervisor(txn.session)
    move, piece, data = read_move(reader), reader.int32(), reader.string()
    moves, refusal = group.moves, ""
    if piece == OPEN:
        is_open = _open(state, group, txn, move, Reader(data).int64())
        strays.publish(state)
        takes_restored = b"\1" if state.level >= LEVEL_WITH_RECONCILING else b""
        return True, encode_buffer(b"") + bytes([is_open]) + takes_restored
    shard = staged(group, move)
    moves.staged_ms = state.time_ms
    moves.pieces.append(data)
    if sum([len(each) for each in moves.pieces]) > PIECES_BYTES_MAX:
        refusal = "a znode is too large to be moved"
    elif piece == LAST_PIECE:
        data, moves.pieces = b"".join(moves.pieces), []
        try:
            _import(state, group, txn, shard, data)
        except Immovable as error:
            refusal = str(error)
        except (Damaged, RemoteProtocolError, struct_error, UnicodeDecodeError) as error:
            refusal = f"group {group.number} got a malformed slice: {error}"
    if refusal or piece == CANCEL:
        strays.give_up_import(state, group, txn)
    strays.publish(state)
    return True, encode_buffer(refusal.encode()) + b"\1"


def staged(group: Group, move: Move) -> Shard:
    """The shard that is being staged; refuses with BAD_VERSION if that is another move's."""
    shard = group.moves.incoming
    if shard is None or not hand_over.is_same(shard.move, move):
        raise Refused(ErrorCode.BAD_VERSION)
    return shard


def _open(state: State, group: Group, txn: Transaction, move: Move, map_version: int) -> bool:
    """False while another import, or what is left of one, is in the way."""
    moves, shards = group.moves, group.shards
    if map_version != shards.version:
        return False
    hand_over.require_valid_move(group, move)
    if move.target != group.number:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if is_fenced(group, move):
        raise Refused(ErrorCode.BAD_VERSION)
    moves.fences[move.source] = move.number
    if moves.incoming is not None and moves.incoming.move.source == move.source:
        strays.give_up_import(state, group, txn)
    if moves.incoming is not None or moves.is_sweeping(move.path):
        return False
    group.is_moving = True
    for path in shards.spread:
        if is_within(move.path, path):  # while counting is cheap
            strays.count_listed(state, group, path, hand_over.existing(state, path))
    moves.incoming, moves.staged_ms = Shard(move, shards), state.time_ms
    return True


def is_fenced(group: Group, move: Move) -> bool:
    """Whether a later mover of the same source has been here."""
    return move.number < group.moves.fences.get(move.source, 0)


def _import(state: State, group: Group, txn: Transaction, shard: Shard, data: bytes) -> None:
    zxid, time_ms = DATA_HEAD.unpack_from(data)
    if state.level >= LEVEL_WITH_RECONCILING:
        restored_zxid, data = split_restored(data)
        group.trust.take_in(txn.zxid, zxid, restored_zxid)
    hand_over.raise_zxid(txn, zxid)
    _add_ancestors(state, group, txn, shard.top if shard.move.ranges else parent_of(shard.top))
    reader = Reader(data, DATA_HEAD.size)
    while reader.at < len(data):
        path, record, more = reader.string(), reader.string(), reader.string()
        if not shard.has(path) or not is_valid_name(path[path.rfind(b"/") + 1 :]):
            raise RemoteProtocolError("a path is not of the shard")
        if not record:
            _remove(state, group, path)
            continue
        if int.from_bytes(record[72:80], signed=True) == OBJECT_OWNER:
            _require_class(state, group, path, more)
        named, znode, end = read_znode(state, record, 0)
        zxids = (znode.czxid, znode.mzxid, znode.pzxid)
        if named != path or end != len(record) or min(zxids) < 0 or max(zxids) > zxid:
            raise RemoteProtocolError("a record does not fit its path or its slice")
        if znode.ephemeral_owner > 0:
            znode.ephemeral_owner = adoption.import_owner(
                state, group, txn, shard.move.number, more
            )
        elif has_ttl(znode.ephemeral_owner):
            age_ms = min(max(0, time_ms - znode.since_ms), _TIME_MS_END)
            znode.since_ms = state.time_ms - age_ms
        elif isinstance(znode, ObjectZnode):
            offset_ms: int = znode.instance.clock_offset_ms + time_ms - state.time_ms
            if abs(offset_ms) >= _TIME_MS_END:
                raise RemoteProtocolError("an object's time is impossible")
            znode.instance.clock_offset_ms = offset_ms
        _put(state, group, path, encode_record(path, znode) if is_plain(znode) else znode)


def _add_ancestors(state: State, group: Group, txn: Transaction, path: bytes) -> None:
    if path not in state.znodes:
        _add_ancestors(state, group, txn, parent_of(path))
        strays.blank(state, group, txn, path)


def _require_class(state: State, group: Group, path: bytes, wanted: bytes) -> None:
    name = Reader(wanted).string()
    active, where = state.classes.get(name), f"{path.decode()} is a {name.decode()}"
    if active is None or not active.lineage or describe_class(active) != wanted:
        has = "lacks that class" if active is None else "runs another version of that class"
        remedy = "give all groups the same code and behaviour"
        raise Immovable(f"{where}, and group {group.number} {has}; {remedy}")


def _remove(state: State, group: Group, path: bytes) -> None:
    if state.children_of(path) or path in group.shells:
        raise RemoteProtocolError("a znode is removed before its children")
    if path in state.znodes:
        state.drop_znode(path)


def _put(state: State, group: Group, path: bytes, znode: Stored) -> None:
    old, parent = state.znodes.get(path), state.znodes.get(parent_of(path))
    is_bare = path not in group.shells and not state.children_of(path)
    is_ephemeral = isinstance(znode, Znode) and znode.ephemeral_owner > 0
    is_orphan = parent is None or (isinstance(parent, Znode) and parent.ephemeral_owner > 0)
    if is_orphan or (is_ephemeral and not is_bare):
        raise RemoteProtocolError("a znode has no parent that can have children")
    if old is None or (is_bare and czxid_of(old) != czxid_of(znode)):
        _remove(state, group, path)
        strays.add(state, path, znode)
        return
    new = unpack(znode, acl_of(znode, state.acls)) if isinstance(znode, bytes) else znode
    if path in group.shards.spread:
        strays.keep_own_part(new, hand_over.existing(state, path))
    strays.replace(state, path, new)
