"""Reads in a group: which must wait, which belong elsewhere, and those that only groups answer."""

from typing import Any, Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.groups import STAT_CURSOR, Page, Pending, encode_page, encode_pending
from quorate.protocol.integers import header_at, int32_at
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer
from quorate.protocol.reconciling import encode_losses, encode_report, shard_of
from quorate.protocol.shards import RANGES, ROOT_GROUP, is_within, range_of
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode, encode_reply
from quorate.replication.old_levels import LEVEL_WITH_RECONCILING
from quorate.tree import reads
from quorate.tree.access import cache_locks
from quorate.tree.access.acl import READ
from quorate.tree.access.gate import Gate
from quorate.tree.access.rights import ACTORS_SECRET, LOOK_UP
from quorate.tree.groups import reconciling, roster, strays
from quorate.tree.groups.group import Group, moved, require_supervisor
from quorate.tree.groups.hand_over import encode_moves, existing
from quorate.tree.groups.transfer_out import export
from quorate.tree.limits.work import NAME_WORK, REQUEST_WORK
from quorate.tree.paths import ROOT, SYSTEM
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State
from quorate.tree.store.znode import encode_stat
from quorate.tree.watching.watch_events import Watches
from quorate.tree.writes import require

_BODY_AT: Final = 12
_PATH_AT: Final = 16
_GET_DATA: Final = INT.pack(OpCode.GET_DATA)
_CHILDREN_FIELD: Final = 9  # of a Stat
_OF_CHILDREN: Final = frozenset({OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2, OpCode.MAY_HOLD})
_OF_SUBTREE: Final = frozenset({OpCode.GET_ALL_CHILDREN_NUMBER, OpCode.COUNT, OpCode.FEED})
_OF_MOVES: Final = frozenset({OpCode.EXPORT, OpCode.STRAYS, OpCode.MOVES})
_WITH_STAT: Final = frozenset({OpCode.GET_DATA, OpCode.EXISTS})
_ABOVE_GRANTS: Final = frozenset({OpCode.EXISTS, OpCode.LIST, OpCode.GET_ACCESS})
_OF_GROUPS: Final = _OF_MOVES | {OpCode.ROSTER, OpCode.LIST, OpCode.COUNT, OpCode.PENDING}
_WITHOUT_ZNODE: Final = frozenset(
    {OpCode.GET_EPHEMERALS, OpCode.WHO_AM_I, OpCode.ROSTER, OpCode.PENDING}
)


def asked_in(frame: bytes, opcode: int) -> list[tuple[int, bytes]]:
    """Opcode and path of a read, or of each of its parts; nothing if it is malformed."""
    if opcode in _WITHOUT_ZNODE or opcode in _OF_MOVES or opcode == OpCode.IN_VIEW:
        return []
    reader = Reader(frame, _BODY_AT)
    asked: list[tuple[int, bytes]] = []
    try:
        if opcode != OpCode.MULTI_READ:
            return [(opcode, reader.string())]
        while True:
            opcode, is_end, _ = reader.int32(), reader.boolean(), reader.int32()
            if is_end:
                return asked
            asked.append((opcode, reader.string()))
            reader.boolean()
    except RemoteProtocolError:
        return []


def granted_in(gate: Gate, session: Session, frame: bytes, opcode: int) -> list[tuple[int, bytes]]:
    """``asked_in``, less what the gate will refuse: a wait or MOVED would tell of those paths."""
    asked = asked_in(frame, opcode)
    if not gate.policy.is_enabled:
        return asked
    return [
        (kind, path)
        for kind, path in asked
        if gate.permits(session, path, LOOK_UP if kind in _ABOVE_GRANTS else READ)
    ]


def must_wait(gate: Gate, group: Group, session: Session, frame: bytes) -> bool:
    """Whether a prepared transaction may change the answer to this read."""
    if not group.locks or len(frame) < _BODY_AT:
        return False
    opcode = header_at(frame, 0)[2]
    if opcode == OpCode.GET_EPHEMERALS:
        return any(group.is_changing(path) for path in session.ephemerals)
    for _, path in granted_in(gate, session, frame, opcode):
        if opcode == OpCode.GET_ACCESS and path.endswith(ACTORS_SECRET):
            continue  # or a lock would keep the workers from learning that its holder has left
        if group.is_changing(path):
            return True
        if opcode in _OF_SUBTREE:
            return group.is_sealed_near(path) or any(
                is_within(each, path) and group.is_changing(each) for each in group.locks
            )
    return False


def read(state: State, watches: Watches, session: Session, frame: bytes, watcher: Any) -> bytes:
    """Answer a read as ``reads.read`` does. The caller has waited for locks."""
    group = state.group
    assert group is not None
    if len(frame) > _PATH_AT and frame[8:_BODY_AT] == _GET_DATA and not group.is_moving:  # hottest
        path = frame[_PATH_AT : _PATH_AT + int32_at(frame, _BODY_AT)]
        if path not in group.shells and (path in state.znodes.loose or group.owns(path)):
            return reads.read(state, watches, session, frame, watcher)
    if len(frame) >= _BODY_AT:
        _, xid, opcode = header_at(frame, 0)
        try:
            if opcode in _OF_GROUPS:
                return encode_reply(xid, state.zxid, 0, _answer(state, group, session, frame))
            for kind, path in granted_in(state.gate, session, frame, opcode):
                state.work.pulse()
                if not _is_whole(state, group, kind, path):
                    raise moved(session)
                if group.is_moving and opcode in _WITH_STAT and path in group.shards.spread:
                    reply = reads.read(state, watches, session, frame, watcher)
                    return _without_strays(state, group, path, reply)
        except Refused as refused:
            return encode_reply(xid, state.zxid, refused.code)
    return reads.read(state, watches, session, frame, watcher)


def _without_strays(state: State, group: Group, path: bytes, reply: bytes) -> bytes:
    """Correct the number of children in a reply that ends with the Stat of a spread path."""
    if len(reply) < STAT.size:
        return reply
    count = strays.count_listed(state, group, path, existing(state, path))
    return reply[:-12] + INT.pack(count + len(group.unlisted.get(path, []))) + reply[-8:]


def _is_whole(state: State, group: Group, opcode: int, path: bytes) -> bool:
    """Whether this group can give the whole answer."""
    if opcode in _OF_SUBTREE:
        return group.owns_subtree(path)
    if path in group.borders:
        return group.owns(path) and not (opcode in _OF_CHILDREN and path in group.shards.spread)
    return (path in state.znodes.loose and not group.is_moving) or group.owns(path)


def _answer(state: State, group: Group, session: Session, frame: bytes) -> bytes:
    opcode, reader = header_at(frame, 0)[2], Reader(frame, _BODY_AT)
    try:
        if opcode == OpCode.LIST:
            return _list(state, group, session, reader.string(), reader.string())
        if opcode == OpCode.ROSTER:
            return _roster(state, group, session, reader)
        if opcode == OpCode.COUNT:
            count = _count(state, group, session, reader.string())
            return LONG.pack(group.shards.version) + LONG.pack(count)
        if opcode == OpCode.EXPORT:
            return export(state, group, session, reader)
        if opcode == OpCode.STRAYS:
            return strays.find(state, group, session, reader)
        if opcode == OpCode.MOVES:
            return encode_moves(state, group, session)
    except RemoteProtocolError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
    return _pending(state, group, session, with_losses=reader.at < reader.end)


def _roster(state: State, group: Group, session: Session, reader: Reader) -> bytes:
    if reader.at == reader.end or state.level < LEVEL_WITH_RECONCILING:
        return encode_buffer(roster.export(state, group, session))
    require_supervisor(session)
    is_whole = reader.boolean()
    return encode_report(reconciling.report(state, group, is_whole=is_whole), is_whole=is_whole)


def _pending(state: State, group: Group, session: Session, *, with_losses: bool) -> bytes:
    gate, pending, losses = state.gate, group.pending(state.time_ms), group.trust.losses
    if not gate.permits(session, ROOT, READ):
        asked = {
            top: to for top, to in pending.reshards.items() if gate.permits(session, top, READ)
        }
        pending = Pending([], asked)
        losses = [each for each in losses if gate.permits(session, shard_of(each), READ)]
    reply = encode_pending(pending)
    if with_losses:  # any client may ask, so it gets no path that an ACL could hide
        reply += encode_losses([each._replace(paths=[]) for each in losses])
    return reply


def _list(state: State, group: Group, session: Session, path: bytes, cursor: bytes) -> bytes:
    is_stat, owners = cursor == STAT_CURSOR, group.shards.spread.get(path)
    state.gate.require(session, path, LOOK_UP if is_stat else READ)
    if owners is None and not group.owns(path):
        raise moved(session)
    znode = existing(state, path)
    if not is_stat or (state.exists_needs_read and path != SYSTEM):
        require(znode.acl, READ, session)
    names: list[bytes] = []
    if not is_stat:
        names, cursor = group.listings.next_page(state.znodes, session.owner, path, znode, cursor)
        state.work.left -= 2 * len(names) * NAME_WORK
        names = cache_locks.listed(state, session, path, names)
    if owners is not None and (group.is_moving or path in group.unlisted):
        names = [name for name in names if owners[range_of(name)] == group.number]
    ranges = bytes([n for n in range(RANGES) if owners is None or owners[n] == group.number])
    stat = list(STAT.unpack(encode_stat(znode)))
    if owners is not None:
        stat[_CHILDREN_FIELD] = strays.count_listed(state, group, path, znode)
    page = Page(group.shards.version, ranges, names, b"" if is_stat else cursor)
    return encode_page(page) + STAT.pack(*stat)


def _count(state: State, group: Group, session: Session, path: bytes) -> int:
    """The descendants that this group owns. Of all ``/zookeeper``, the root group's counts."""
    state.gate.require(session, path, READ)
    if path not in group.shells and not group.owns(path):
        return 0
    znode = existing(state, path)
    require(znode.acl, READ, session)
    if path in group.shells and path not in group.shards.spread:  # its ACL is in another group
        for top in group.borders:
            if is_within(top, path) and top in state.znodes and top not in group.pins:
                require(existing(state, top).acl, READ, session)
    if group.is_moving:
        count = strays.count_owned(state, group, path)
        state.work.left -= count * REQUEST_WORK
    else:
        count = reads.count_below(state, path)
        count -= len([each for each in group.shells if each != path and is_within(each, path)])
    if path == ROOT and group.number != ROOT_GROUP:
        count -= 1 + reads.count_below(state, SYSTEM)
    return count
