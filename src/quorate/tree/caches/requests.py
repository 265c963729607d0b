"""Which caches get a mark, and how marks end (``protocol/cache_marks.py`` has the frames).

Only a znode that nothing but a client's write can change gets a mark. So the end of a session, the
expiry of a TTL, the timers of objects, the deltas of merging values and the upkeep of
``/zookeeper`` never wait for a cache.

None of these requests takes a zxid.
"""

import re
from typing import Final

from quorate.protocol.cache_marks import (
    DATA_BYTES_MAX,
    DROP,
    LEASE_MS_MAX,
    MISSING,
    NOTE_BYTES_MAX,
    RECALL,
    STEP,
    TAKE,
    TAKEN,
)
from quorate.protocol.integers import int32_at
from quorate.protocol.jute import encode_buffer
from quorate.protocol.merging_rows import HEAD
from quorate.protocol.shards import is_within
from quorate.protocol.zookeeper import ErrorCode, encode_reply
from quorate.replication.levels import LEVEL_WITH_CACHE_MARKS
from quorate.tree.access.acl import CREATE, DELETE, READ, WRITE
from quorate.tree.paths import ROOT, SYSTEM, is_valid_path, parent_of
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State, Transaction
from quorate.tree.store.znode import Znode, encode_stat
from quorate.tree.writes import require

_PATH_AT: Final = 16  # behind frame length, xid, opcode and length of the path
_PARKED_CALL: Final = re.compile(rb"/call-[0-9a-f]+-[^/]*\Z")


def apply_mark(
    state: State, txn: Transaction, frames: bytes, at: int, stop: int, xid: int, with_reply: bool
) -> bytes:
    """``path, step, token, note -> what the step answers``."""
    if state.level < LEVEL_WITH_CACHE_MARKS:
        raise Refused(ErrorCode.UNIMPLEMENTED)
    size = int32_at(frames, at + 12) if at + _PATH_AT <= stop else -1
    step_at = at + _PATH_AT + size
    note_at = step_at + STEP.size
    if size < 0 or note_at > stop:
        raise Refused(ErrorCode.MARSHALLING_ERROR)
    step, token = STEP.unpack_from(frames, step_at)
    path, session, body = frames[at + _PATH_AT : step_at], txn.session, b""
    if step == DROP:  # also by a client that has lost its rights
        state.cache_marks.drop(path, (session.session_id, token))
    else:
        state.gate.require(session, path, WRITE)  # a read-only grant must not delay writes
        if step not in (TAKE, RECALL) or not (path in state.znodes or is_valid_path(path)):
            raise Refused(ErrorCode.BAD_ARGUMENTS)
        if state.group is not None and not state.group.is_handed_over(path):
            state.group.require_owned(session, path)
        if step == TAKE:
            note = frames[note_at:stop][:NOTE_BYTES_MAX]
            lease_ms = _take(state, session, path, token, note)
            body = _encode_taken(state, path, lease_ms) if with_reply else b""
        else:
            body = _recall(state, session, path)
    if state.has_marks == state.cache_marks.is_empty:
        state.update_accounting()
    txn.zxid = state.zxid
    return encode_reply(xid, txn.zxid, 0, body) if with_reply else b""


def _take(state: State, session: Session, path: bytes, token: int, note: bytes) -> int:
    znode, holder = state.znodes.shown(path), (session.session_id, token)
    if znode is not None:
        require(znode.acl, READ, session)
    if _changes_by_itself(state, path, znode):
        raise Refused(ErrorCode.BAD_ARGUMENTS)
    marks, lease_ms = state.cache_marks.marks, 0
    until_ms = marks.by_path.get(path, {}).get(holder, (0, b""))[0]
    has_room = until_ms > 0 or marks.has_room(session.session_id, path)
    if has_room and not _is_awaited(state, path):
        lease_ms = min(session.timeout_ms, LEASE_MS_MAX)
        marks.put(path, holder, max(until_ms, state.time_ms + lease_ms), note)
    return lease_ms


def _encode_taken(state: State, path: bytes, lease_ms: int) -> bytes:
    """The read of a locked path must wait, so it is left to a request that can."""
    znode, is_read = state.znodes.shown(path), not state.is_locked(path)
    if znode is None:
        return TAKEN.pack(lease_ms, MISSING[0], MISSING[1], is_read)
    is_read = is_read and len(znode.data or b"") <= DATA_BYTES_MAX
    head = TAKEN.pack(lease_ms, znode.mzxid, znode.aversion, is_read)
    return head + encode_buffer(znode.data) + encode_stat(znode) if is_read else head


def _changes_by_itself(state: State, path: bytes, znode: Znode | None) -> bool:
    if is_within(path, SYSTEM) or (state.group is not None and path in state.group.shards.spread):
        return True
    if znode is None:
        return _PARKED_CALL.search(path) is not None
    return znode.ephemeral_owner != 0 or (znode.data or b"").startswith(HEAD)


def _is_awaited(state: State, path: bytes) -> bool:
    """Whether a mark would starve a write or a move, or meet one that cannot wait any more."""
    if path in state.parking.waits or state.is_locked(path):
        return True
    moving = None if state.group is None else state.group.moves.outgoing
    if moving is not None and moving.seals(path):
        return True
    return state.cache_marks.claims.lasts(path, state.time_ms)


def _recall(state: State, session: Session, path: bytes) -> bytes:
    if _may_write(state, session, path) and state.recall_copies(session.session_id, path):
        note = next(iter(state.cache_marks.marks.by_path[path].values()))[1]
        return b"\1" + encode_buffer(note)
    return b"\0" + encode_buffer(b"")


def _may_write(state: State, session: Session, path: bytes) -> bool:
    """If not, the write that follows is refused, and needs no copy dropped."""
    znode = state.znodes.shown(path)
    if znode is not None and znode.acl.permits(WRITE, session.identities):
        return True
    above = None
    while above is None and path != ROOT:
        above = state.znodes.shown(path := parent_of(path))
    needed = CREATE if znode is None else DELETE
    return above is not None and above.acl.permits(needed, session.identities)


def drop_all(state: State, session_id: int) -> None:
    """End the marks of a session that its client has closed, or left by hanging up."""
    for path, holder in state.cache_marks.of_session(session_id):
        state.cache_marks.drop(path, holder)
    state.update_accounting()


def drop_own(state: State, session_id: int, path: bytes) -> bool:
    """End a session's marks on a path before its write is parked there; False if it has none.

    Its client could not drop them, since that request would be parked behind the write. The recall
    precedes the write's reply.
    """
    own = [each for each in state.cache_marks.marks.by_path.get(path, ()) if each[0] == session_id]
    for holder in own:
        state.cache_marks.tell(path, holder)
        state.cache_marks.drop(path, holder)
    return bool(own)


def overdue(state: State, time_ms: int, *, is_thorough: bool) -> list[bytes]:
    """The paths with rows for the leader to reap: all, or those at which a write is parked."""
    marks, claims = state.cache_marks.marks, state.cache_marks.claims
    paths = [*marks.by_path, *claims.by_path] if is_thorough else list(state.parking.waits)
    return [path for path in paths if marks.ended(path, time_ms) or claims.ended(path, time_ms)]
