"""Changes of the shard map: a client's request, the export of the top, and the hand-over.

A hand-over is a transaction over all groups whose home owns the top, which has no children. In the
other groups it touches only shells, and nothing else changes those; so it cannot fail there.

    top   buffer data | ACL | czxid, mzxid, pzxid, ctime, mtime | version, cversion, aversion
          | long sequence
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.groups import SPREAD, WITHDRAW
from quorate.protocol.jute import LONG, Reader, encode_buffer
from quorate.protocol.shards import SHARDS_MAX, TOP_BYTES_MAX, TOP_LEVELS_MAX, ShardMap, is_within
from quorate.protocol.zookeeper import ErrorCode
from quorate.tree.acl import ADMIN, OPEN_ACL, read_acl
from quorate.tree.group.group import Group, across_shards, require_supervisor
from quorate.tree.multi import HandOver
from quorate.tree.paths import SYSTEM, is_valid_path, parent_of
from quorate.tree.refused import Blocked, Refused
from quorate.tree.sessions import Session
from quorate.tree.state import ROOT, State, Transaction
from quorate.tree.writes import require
from quorate.tree.znode import RECIPE_OWNER, Znode

RESHARDS_MAX: Final = 1_000

_ZXID_END: Final = 1 << 52
"""No zxid gets so far (``replication/zxid_floor.py``)."""
_FIELDS: Final = Struct(">qqqqqiiiq")


def reshard(state: State, group: Group, session: Session, path: bytes, target: int) -> None:
    """Record a request for this group's supervisor, unless the map is as asked already."""
    if target == WITHDRAW:
        require_supervisor(session)
        group.reshards.pop(path, None)
        return
    _require_valid(group, path, target)
    if group.is_changing(path):
        raise Blocked(path)
    group.require_owned(session, path)
    znode = existing(state, path)
    require(znode.acl, ADMIN, session)
    if path in group.shards.spread if target == SPREAD else target == group.number:
        group.reshards.pop(path, None)
        return
    _require_movable(state, group, session, path, znode, target)
    if path not in group.reshards and len(group.reshards) >= RESHARDS_MAX:
        raise Refused(ErrorCode.CONFLICT)
    state.keep(path)
    group.reshards[path] = target


def export(state: State, group: Group, session: Session, path: bytes) -> bytes:
    """The map's version and the top; after any error but BAD_VERSION, withdraw the request."""
    require_supervisor(session)
    if path not in group.reshards:  # done, withdrawn, or not yet applied on this node
        raise Refused(ErrorCode.BAD_VERSION)
    znode = existing(state, path)
    _require_movable(state, group, session, path, znode, group.reshards[path])
    return LONG.pack(group.shards.version) + encode_buffer(_encode_top(znode))


def admit(state: State, group: Group, session: Session, part: HandOver, home: int) -> None:
    """Check a hand-over for ``prepare`` or ``decide``. After CONFLICT, export the top again."""
    require_supervisor(session)
    path, shards = part.path, group.shards
    _require_valid(group, path, part.group)
    _read_top(state, part.top)
    if group.ledger.handing or part.map_version != shards.version:
        raise Refused(ErrorCode.CONFLICT)
    has_shards = any(is_within(top, path) for top in group.borders if top != path)
    if has_shards or path in shards.spread or shards.owner_of(path) != home or part.group == home:
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if home == group.number:
        znode = existing(state, path)
        _require_movable(state, group, session, path, znode, part.group)
        is_locked = any(is_within(each, path) for each in group.locks)
        if is_locked or group.reshards.get(path) != part.group or _encode_top(znode) != part.top:
            raise Refused(ErrorCode.CONFLICT)


def hand_over(state: State, group: Group, txn: Transaction, part: HandOver) -> None:
    """Apply a hand-over that was admitted: follow the next map, and make the tree fit it."""
    path, top = part.path, _read_top(state, part.top)
    was_owner, old_shells = group.owns(path), group.shells
    raise_zxid(txn, top)
    top.pzxid = txn.zxid  # so that no listing from before the hand-over is validated after it
    group.reshards.pop(path, None)
    group.adopt(_next_map(group, path, part.group))
    if path in state.znodes:
        _remove(state, path)
    for shell in group.shells:
        if shell != path and shell not in state.znodes:
            _add(state, shell, Znode(b"", OPEN_ACL, txn.zxid, txn.time_ms, 0))
    if group.owns(path):
        _add(state, path, top)
    elif path in group.shells:
        copy = Znode(b"", OPEN_ACL, txn.zxid, txn.time_ms, 0)
        if part.group == SPREAD:
            copy.acl, copy.aversion = top.acl, top.aversion
        _add(state, path, copy)
    for shell in reversed(list(old_shells)):
        if shell != path and shell not in group.shells:
            _remove(state, shell)
    if was_owner:
        txn.watches.fire_moved(path, txn.zxid, top.acl, group.owns)


def raise_zxid(txn: Transaction, top: Znode) -> None:
    """Go above the zxids of the top and of all its former children, so that fences rise."""
    txn.zxid = max(txn.zxid, top.czxid + 1, top.mzxid + 1, top.pzxid + 1)


def _require_valid(group: Group, path: bytes, target: int) -> None:
    if (
        (target != SPREAD and target not in group.shards.groups)
        or len(path) > TOP_BYTES_MAX
        or path.count(b"/") > TOP_LEVELS_MAX
        or not is_valid_path(path)
        or path == ROOT
        or is_within(path, SYSTEM)
    ):
        raise Refused(ErrorCode.BAD_ARGUMENTS)


def _require_movable(
    state: State, group: Group, session: Session, path: bytes, znode: Znode, target: int
) -> None:
    has_quota = state.quotas is not None and state.quotas.overlaps(path)
    if has_quota or znode.ephemeral_owner not in (0, RECIPE_OWNER) or path in group.shards.spread:
        raise across_shards(session)
    if znode.children:
        raise Refused(ErrorCode.NOT_EMPTY)
    shards = _next_map(group, path, target)
    if len(shards.placed) + len(shards.spread) > SHARDS_MAX:
        raise Refused(ErrorCode.QUOTA_EXCEEDED)


def _next_map(group: Group, path: bytes, target: int) -> ShardMap:
    shards = group.shards
    return shards.spreading(path) if target == SPREAD else shards.placing(path, target)


def existing(state: State, path: bytes) -> Znode:
    """The znode at ``path``, for reading only; refuses with NO_NODE if there is none."""
    znode = state.znodes.shown(path)
    if znode is None:
        raise Refused(ErrorCode.NO_NODE)
    return znode


def _encode_top(top: Znode) -> bytes:
    times = (top.czxid, top.mzxid, top.pzxid, top.ctime, top.mtime)
    fields = _FIELDS.pack(*times, top.version, top.cversion, top.aversion, top.sequence)
    return encode_buffer(top.data) + top.acl.wire + fields


def _read_top(state: State, encoded: bytes) -> Znode:
    reader = Reader(encoded)
    data, entries = reader.buffer(), read_acl(reader)
    if not entries or len(encoded) - reader.at != _FIELDS.size:
        raise RemoteProtocolError("the top of a hand-over is malformed")
    top = Znode(data, state.acls.find(entries), 0, 0, 0)
    fields = _FIELDS.unpack_from(encoded, reader.at)
    top.czxid, top.mzxid, top.pzxid, top.ctime, top.mtime = fields[:5]
    top.version, top.cversion, top.aversion, top.sequence = fields[5:]
    if not all(0 <= zxid < _ZXID_END for zxid in fields[:3]) or top.sequence < 0:
        raise RemoteProtocolError("the top of a hand-over has impossible counters")
    return top


def _add(state: State, path: bytes, znode: Znode) -> None:
    state.add_znode(path, znode, _parent(state, path))


def _remove(state: State, path: bytes) -> None:
    state.remove_znode(path, state.znodes[path], _parent(state, path))


def _parent(state: State, path: bytes) -> Znode:
    parent = state.find(parent_of(path))
    assert parent is not None
    state.touch(parent_of(path), parent)
    return parent
