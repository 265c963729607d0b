"""Changes of the shard map: a client's request, the moves that it takes, and their hand-over.

A hand-over is a transaction over all groups. Its home is the target, which has staged the shard by
then; for ``SPREAD`` and amendments, which copy nothing, it is the source. Its prepare *seals* the
shard. In the other groups it touches only shells and strays, so it cannot fail there.

    top   long pzxid | int aversion | ACL           for the copies of a path that becomes spread
          | long cversion | long sequence           in a decide, if prepares gave up counters
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.groups import SPREAD
from quorate.protocol.jute import INT, LONG, Reader
from quorate.protocol.moves import (
    CANCELLED,
    COLLECT,
    PIN,
    STOP,
    TOO_MANY,
    UNPIN,
    UNSPREAD,
    WITHDRAWN,
    Move,
    Progress,
    Reshard,
    encode_move,
    encode_progress,
    map_after,
    read_progress,
    read_reshard,
)
from quorate.protocol.shards import (
    RANGES,
    SHARDS_MAX,
    TOP_BYTES_MAX,
    TOP_LEVELS_MAX,
    ShardMap,
    evened,
    is_within,
)
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.old_levels import LEVEL_WITH_AMENDMENTS, LEVEL_WITH_BUSY_MOVES
from quorate.tree.access.acl import ADMIN, OPEN_ACL, READ, read_acl
from quorate.tree.groups import amendments, strays, teams
from quorate.tree.groups.group import Group, across_shards, is_supervisor, moved, require_supervisor
from quorate.tree.groups.moves import Shard, overlap
from quorate.tree.multi import ALL_PARTS, Delete, HandOver, SetAcl, read_multi
from quorate.tree.paths import ROOT, SYSTEM, is_valid_path
from quorate.tree.refused import Blocked, Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import RECIPE_OWNER, Znode

RESHARDS_MAX: Final = 1_000
WITHDRAWN_MAX: Final = 16

SEAL: Final = b"seal"
"""What a prepared hand-over locks in the ledger, and what writes to its shard wait for."""

_ZXID_END: Final = 1 << 52
"""No zxid gets so far (``replication/zxid_floor.py``)."""
_NOT_TOLD: Final = "the reason is shown only with the ADMIN permission on the path"

# ---- requests ------------------------------------------------------------------------------------


def reshard(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Record a request for this group's supervisor. One for this group itself cancels another."""
    (path, request), session, moves = read_reshard(reader), txn.session, group.moves
    state.gate.require(session, path, ADMIN)
    if STOP <= request.group < SPREAD and state.level >= LEVEL_WITH_AMENDMENTS:
        return True, _amend(state, group, session, path, request)
    _require_valid(group, path, request.group, request.ranges)
    if group.is_changing(path) and not _is_only_written(state, group, path):
        raise Blocked(path)
    owners = group.shards.spread.get(path)
    if owners is None or not (request.ranges or request.group == SPREAD):
        group.require_owned(session, path)
    elif any(owners[number] != group.number for number in request.ranges):
        raise moved(session)
    if not _may_move(session, existing(state, path)):
        raise Refused(ErrorCode.NO_AUTH)
    if request.group != group.number:
        _record(state, group, session, path, request)
    elif moves.requests.get(path, request).group >= SPREAD:
        _drop(group, path)
    return True, b""


def _is_only_written(state: State, group: Group, path: bytes) -> bool:
    """Whether what locks a persistent znode changes only its data or children.

    A request need not wait for that, and behind a stream of such transactions it would starve.
    """
    top = state.znodes.shown(path)
    if state.level < LEVEL_WITH_BUSY_MOVES or group.ledger.handing:
        return False
    for prepared in group.ledger.prepared.values():
        if path in prepared.exclusive:
            parts = read_multi(Reader(prepared.parts), ALL_PARTS)
            if any(isinstance(part, (Delete, SetAcl)) and part.path == path for part in parts):
                return False
    return top is not None and not top.ephemeral_owner


def _amend(state: State, group: Group, session: Session, path: bytes, request: Reshard) -> bytes:
    """Record an amendment or obey ``STOP``, and cancel the request that it contradicts."""
    _require_valid(group, path, group.number, request.ranges)
    if group.is_handed_over(path):
        raise Blocked(path)
    if request.group != STOP or path not in group.shards.spread:
        group.require_owned(session, path)
    is_harmless = request.group == UNPIN and not request.is_forced
    if not is_harmless and not _may_move(session, existing(state, path)):
        raise Refused(ErrorCode.NO_AUTH)
    is_cancelling = _contradicts(group, path, request)
    if is_cancelling:
        _cancel(group, path)
    if request.group == STOP:
        return bytes([is_cancelling])
    if amendments.is_due(state, group, path, request):
        _record(state, group, session, path, request)
    return b""


def _contradicts(group: Group, path: bytes, request: Reshard) -> bool:
    other = group.moves.requests.get(path)
    if other is None:
        is_noted = path in group.moves.progress
        return request.group == STOP and is_noted and _is_unfinished(group, path)
    if request.group == PIN:
        return other.group == UNPIN or (other.group > SPREAD and not other.ranges)
    if request.group != STOP or other.group in (PIN, UNSPREAD, COLLECT):
        return False
    is_overlapping = any(number in other.ranges for number in request.ranges)
    return is_overlapping or not request.ranges or other.group == SPREAD


def _cancel(group: Group, path: bytes) -> None:
    """End a request, and leave word for its callers, who would otherwise ask again."""
    _withdraw(group, Progress(path, group.number, WITHDRAWN, 0, 0, CANCELLED))


def _record(state: State, group: Group, session: Session, path: bytes, request: Reshard) -> None:
    moves = group.moves
    if path in moves.requests:
        if moves.requests[path] != request:
            raise Refused(ErrorCode.CONFLICT)
    elif (move := _next_move(state, group, path, request)) is None:
        _drop(group, path)
    elif reason := why_not(state, group, move, RECIPE_OWNER):
        raise Refused(ErrorCode.QUOTA_EXCEEDED) if reason == TOO_MANY else across_shards(session)
    elif not teams.may_shard(state.gate, group, session, path):
        raise Refused(ErrorCode.QUOTA_EXCEEDED)
    elif len(moves.requests) >= RESHARDS_MAX:
        raise Refused(ErrorCode.CONFLICT)
    else:
        moves.requests[path] = request
        if not move.amendment:
            state.keep(path)
            moves.progress[path] = Progress(path, request.group)


def begin(state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Number the next move for a request, which ends any earlier one. Empty: there is none."""
    require_supervisor(txn.session)
    moves, path = group.moves, reader.string()
    if moves.sealed is not None:
        raise Refused(ErrorCode.CONFLICT)
    if path not in moves.requests:
        return False, b""
    path = _first_before(state, group, path)
    request = moves.requests[path]
    move = _next_move(state, group, path, request)
    if move is None:
        _drop(group, path)
        return True, b""
    moves.number, moves.outgoing = move.number, Shard(move, group.shards)
    if not move.amendment:
        moves.progress[path] = Progress(path, request.group)
    return True, encode_move(move)


def _first_before(state: State, group: Group, path: bytes) -> bytes:
    """The path whose request comes first: the map must have the right pins before a move."""
    if state.level >= LEVEL_WITH_AMENDMENTS:
        for void in amendments.void_pins(state, group):
            _drop(group, void)
            group.moves.requests[void] = Reshard(UNPIN)
            return void
    return [*amendments.awaited_pins(group, path), path][0]


def note(_state: State, group: Group, txn: Transaction, reader: Reader) -> tuple[bool, bytes]:
    """Keep the present move's progress for clients, or withdraw its request."""
    require_supervisor(txn.session)
    moves, number, progress = group.moves, reader.int64(), read_progress(reader)
    path = progress.path
    if moves.outgoing is None or (moves.number, moves.outgoing.top) != (number, path):
        raise Refused(ErrorCode.BAD_VERSION)
    progress = progress._replace(group=moves.requests[path].group)
    if moves.outgoing.move.amendment:
        if progress.phase == WITHDRAWN:
            _drop(group, path)
    elif progress.phase != WITHDRAWN:
        moves.progress[path] = progress
    elif group.is_handed_over(path):
        raise Refused(ErrorCode.CONFLICT)
    else:
        _withdraw(group, progress)
    return True, b""


def _withdraw(group: Group, progress: Progress) -> None:
    noted = group.moves.progress
    _drop(group, progress.path)
    for old in [each for each in noted if not _is_unfinished(group, each)][: 1 - WITHDRAWN_MAX]:
        del noted[old]
    noted[progress.path] = progress


def _is_unfinished(group: Group, path: bytes) -> bool:
    """Whether its progress must stay: by that of a half-done spread, the next call resumes it."""
    is_spreading = group.moves.progress[path].group == SPREAD and path in group.shards.spread
    return is_spreading or path in group.moves.requests


def encode_moves(state: State, group: Group, session: Session) -> bytes:
    """Answer ``moves``. A reason may name znodes, so it is for those who may move the path."""
    rows = []
    for path, progress in group.moves.progress.items():
        if not state.gate.permits(session, path, READ):
            continue
        top = state.znodes.shown(path) if group.owns(path) or path in group.shards.spread else None
        if top is None:
            reason = "it has been deleted, or has moved"
        else:
            may_move = state.gate.permits(session, path, ADMIN) and _may_move(session, top)
            reason = progress.reason if may_move else _NOT_TOLD
        rows.append(encode_progress(progress._replace(reason=progress.reason and reason)))
    for path, request in group.moves.requests.items():
        if request.group < SPREAD and state.gate.permits(session, path, READ):
            rows.append(encode_progress(Progress(path, request.group)))
    return INT.pack(len(rows)) + b"".join(rows)


def _may_move(session: Session, top: Znode) -> bool:
    return is_supervisor(session) or top.acl.permits(ADMIN, session.identities)


def _drop(group: Group, path: bytes) -> None:
    """End a request. An amendment has no progress, and leaves that of an earlier request."""
    moves = group.moves
    request = moves.requests.pop(path, None)
    if request is None or request.group >= SPREAD:
        moves.progress.pop(path, None)
    if moves.outgoing is not None and moves.outgoing.top == path:
        moves.outgoing = None


def _next_move(state: State, group: Group, path: bytes, request: Reshard) -> Move | None:
    """What this group has to do next for a request, if anything."""
    shards, own, target = group.shards, group.number, request.group
    if target < SPREAD:
        is_due = amendments.is_due(state, group, path, request)
        return Move(path, own, group.moves.number + 1, SPREAD, b"", target) if is_due else None
    owners, ranges = shards.owners_of_ranges(path), request.ranges
    is_new = target == SPREAD and path not in shards.spread
    if (is_new and _is_bare(state, group, path)) or not (ranges or target == SPREAD):
        return Move(path, own, group.moves.number + 1, target, b"") if group.owns(path) else None
    if target == SPREAD:
        wanted = evened(owners, shards.groups)
        given = [n for n in range(RANGES) if owners[n] == own and wanted[n] != own]
        target = wanted[given[0]] if given else own
        ranges = bytes([n for n in given if wanted[n] == target])
    ranges = bytes([n for n in ranges if owners[n] == own])
    return Move(path, own, group.moves.number + 1, target, ranges) if ranges else None


def _is_bare(state: State, group: Group, path: bytes) -> bool:
    """Whether the path can be spread without copying anything, and without a seal in this group."""
    is_busy = state.level >= LEVEL_WITH_BUSY_MOVES and path in group.locks
    return not (is_busy or state.children_of(path)) or len(group.shards.groups) == 1


def why_not(state: State, group: Group, move: Move, allowed_owner: int = 0) -> str:
    """What the top or the map has against a move from this group; empty if nothing."""
    top, shards = state.znodes.shown(move.path), map_after(group.shards, move)
    too_many = TOO_MANY if len(shards.placed) + len(shards.spread) > SHARDS_MAX else ""
    if move.amendment:
        return too_many
    if top is None:
        return "it has been deleted"
    if top.ephemeral_owner not in (0, allowed_owner):
        return "it must be a persistent znode that is no object; move its parent"
    if state.quotas is not None and state.quotas.overlaps(move.path):
        return "there is a quota above, at or below it; delete the quota, and set it again later"
    if move.target != SPREAD and move.target not in shards.groups:
        return f"group {move.target} has been removed"
    return too_many


def _require_valid(group: Group, path: bytes, target: int, ranges: bytes) -> None:
    if (
        not (target in group.shards.groups or (target == SPREAD and not ranges))
        or len(ranges) > RANGES
        or len(path) > TOP_BYTES_MAX
        or path.count(b"/") > TOP_LEVELS_MAX
        or not is_valid_path(path)
        or path == ROOT
        or is_within(path, SYSTEM)
    ):
        raise Refused(ErrorCode.BAD_ARGUMENTS)


def require_valid_move(group: Group, move: Move) -> None:
    """Refuse a move that does not fit this group's map."""
    path, source, shards = move.path, move.source, group.shards
    _require_valid(group, path, move.target, move.ranges)
    owners = shards.owners_of_ranges(path)
    givers = [owners[number] for number in move.ranges] or [shards.owner_of(path)]
    is_spread_again = move.target == SPREAD and not move.amendment and path in shards.spread
    if is_spread_again or move.target == source or any(each != source for each in givers):
        raise Refused(ErrorCode.BAD_ARGUMENTS)


def is_same(move: Move, other: Move) -> bool:
    """Whether both are the same attempt, number and all."""
    return move == other


# ---- the hand-over -------------------------------------------------------------------------------


def admit(state: State, group: Group, session: Session, part: HandOver, home: int) -> None:
    """Check a hand-over for ``prepare`` or ``decide``. After CONFLICT it may be tried again."""
    require_supervisor(session)
    move, moves = part.move, group.moves
    _read_top(state, part)
    if group.ledger.handing or part.map_version != group.shards.version:
        raise Refused(ErrorCode.CONFLICT)
    require_valid_move(group, move)
    is_too_new = move.amendment != 0 and state.level < LEVEL_WITH_AMENDMENTS
    if is_too_new or home != (move.target or move.source):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    if group.number in (move.source, move.target):
        shard = moves.outgoing if group.number == move.source else moves.incoming
        if shard is None or not is_same(shard.move, move):
            raise Refused(ErrorCode.BAD_VERSION)
    if move.amendment:
        amendments.admit(state, group, move)
        return
    if group.number == move.source:
        amendments.require_sound_pins(state, group, move.path)
        _await_caches(state, Shard(move, group.shards))
    if move.target == SPREAD:
        _admit_spread(state, group, part)


def _await_caches(state: State, shard: Shard) -> None:
    """Marks do not move, so they must end first. None is granted or renewed during the move."""
    paths = [path for path in state.cache_marks.marks.by_path if shard.seals(path)]
    waiting = [path for path in paths if state.recall_copies(0, path)]
    state.update_accounting()
    if waiting:
        raise Refused(ErrorCode.CONFLICT)


def _admit_spread(state: State, group: Group, part: HandOver) -> None:
    move, moves = part.move, group.moves
    if moves.is_sweeping(move.path) or _is_overlapped(moves.incoming, move.path):
        raise Refused(ErrorCode.CONFLICT)  # strays would become owned
    if group.number == move.source:
        if why_not(state, group, move) or not _is_bare(state, group, move.path):
            raise Refused(ErrorCode.BAD_VERSION)
        is_locked = any(is_within(each, move.path) for each in group.locks)
        if is_locked or encode_top(state, move.path) != part.top:
            raise Refused(ErrorCode.CONFLICT)


def set_seal(group: Group, move: Move | None) -> None:
    """Seal the shard of a hand-over that is being prepared, or lift the seal."""
    group.moves.sealed = None if move is None else Shard(move, group.shards)
    group.note_moves()


def hand_over(state: State, group: Group, txn: Transaction, part: HandOver) -> None:
    """Apply a hand-over that was admitted: follow the next map, and make the tree fit it."""
    move, moves, path = part.move, group.moves, part.path
    shard, was_spread = Shard(move, group.shards), path in group.shards.spread
    top = _read_top(state, part)
    old_top = state.znodes.shown(path)
    if move.amendment:
        _apply_amendment(state, group, txn, move, top)
        return
    if move.target == SPREAD:
        raise_zxid(txn, top.pzxid)
    if group.number == move.target:
        strays.end_import(state, group)
        state.exposures.note(path, txn.zxid)  # the source knows who has left since
        for each, znode in state.objects.items():
            if znode.children and shard.has(each):
                state.host.timers.set(each, 0)  # its parked calls are tried again
    _end_moves_near(state, group, txn, path)
    if move.ranges and path not in moves.requests and not _is_cancelled(group, path):
        moves.progress.pop(path, None)  # a resumed spread would undo this move
    follow_map(state, group, txn, map_after(group.shards, move))
    if move.ranges or move.target == SPREAD:
        copy = state.find(path)
        assert copy is not None
        state.touch(path, copy)
        copy.pzxid = txn.zxid  # so that no listing from before the hand-over is validated after it
        if not was_spread and group.number != move.source:
            state.give_acl(path, copy, top.acl)
            copy.aversion = top.aversion
    if group.number == move.source:
        assert old_top is not None
        _disown(state, group, move)
        txn.watches.fire_moved(path, txn.zxid, old_top.acl, group.owns)
    strays.publish(state)
    group.note_moves()


def _apply_amendment(state: State, group: Group, txn: Transaction, move: Move, top: Znode) -> None:
    _end_moves_near(state, group, txn, move.path)
    follow_map(state, group, txn, map_after(group.shards, move))
    amendments.move_counters(state, group, txn, move, top)
    if move.amendment == UNSPREAD:
        _cancel(group, move.path)
    elif group.number == move.source:
        _drop(group, move.path)
    strays.publish(state)
    group.note_moves()


def _end_moves_near(state: State, group: Group, txn: Transaction, path: bytes) -> None:
    if _is_overlapped(group.moves.incoming, path):
        strays.give_up_import(state, group, txn)
    if _is_overlapped(group.moves.outgoing, path):
        group.moves.outgoing = None


def _is_cancelled(group: Group, path: bytes) -> bool:
    return path in group.moves.progress and group.moves.progress[path].group == group.number


def _disown(state: State, group: Group, move: Move) -> None:
    path, moves = move.path, group.moves
    if state.children_of(path):
        moves.add_sweep(path)
    else:
        strays.prune(state, group, path)
    request = moves.requests.get(path)
    if request is None or _next_move(state, group, path, request) is None:
        _drop(group, path)


def follow_map(state: State, group: Group, txn: Transaction, shards: ShardMap) -> None:
    """Adopt a map, and make and remove shells to fit it."""
    old_shells = group.shells
    if (ring := txn.watches.ring) is not None:
        ring.note_shards(txn.zxid, group.shards)
    group.adopt(shards)
    for shell in group.shells:
        if shell not in old_shells:
            strays.blank(state, group, txn, shell)
    for shell in reversed(list(old_shells)):
        strays.prune(state, group, shell)


def _is_overlapped(shard: Shard | None, path: bytes) -> bool:
    return shard is not None and overlap(shard.top, path)


def raise_zxid(txn: Transaction, zxid: int) -> None:
    """Go above a zxid of the source, so that fences rise."""
    if not 0 <= zxid < _ZXID_END:
        raise RemoteProtocolError("the zxid of a move is impossible")
    txn.zxid = max(txn.zxid, zxid + 1)


def existing(state: State, path: bytes) -> Znode:
    """The znode at ``path``, for reading only; refuses with NO_NODE if there is none."""
    znode = state.znodes.shown(path)
    if znode is None:
        raise Refused(ErrorCode.NO_NODE)
    return znode


def encode_top(state: State, path: bytes) -> bytes:
    """What a hand-over carries of its top; a void pin has none."""
    top = state.znodes.shown(path) or Znode(b"", OPEN_ACL, 0, 0, 0)
    return LONG.pack(top.pzxid) + INT.pack(top.aversion) + top.acl.wire


def _read_top(state: State, part: HandOver) -> Znode:
    reader, cversion, sequence = Reader(part.top), 0, 0
    pzxid, aversion, entries = reader.int64(), reader.int32(), read_acl(reader)
    if part.move.amendment and reader.at < len(part.top):
        cversion, sequence = reader.int64(), reader.int64()
    if not entries or reader.at != len(part.top) or not 0 <= pzxid < _ZXID_END:
        raise RemoteProtocolError("the top of a hand-over is malformed")
    top = Znode(b"", state.acls.find(entries), pzxid, 0, 0)
    top.aversion, top.cversion, top.sequence = aversion, cversion, sequence
    return top
